//! Tells the firewall to which teams and apps the addresses of other hosts' jobs belong. Only needed
//! while this host has jobs outside the default team, or if apps are isolated.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use host_api::{Credential, JobOwner};
use kit_http::ClientError;

use crate::host::Host;
use crate::{credential, members};

/// How often the other hosts are asked. The first connection of a new job may wait so long: it is
/// tried again by the sender's kernel.
const INTERVAL: Duration = Duration::from_secs(2);

/// An unresponsive host must not delay the responses of the others for long.
const TIMEOUT: Duration = Duration::from_secs(2);

type Owners = BTreeMap<IpAddr, JobOwner>;

/// Asks the other hosts for as long as the daemon runs. The last answer of a host that does not
/// answer is kept, because its jobs run on.
pub(crate) async fn follow(host: Arc<Host>) {
    let mut known: BTreeMap<Ipv4Addr, Owners> = BTreeMap::new();
    loop {
        let is_needed = host.network.needs_remote_owners().await;
        let members = if is_needed { members::with_subnets(&host) } else { BTreeSet::new() };
        known.retain(|ip, _| members.contains(ip));
        let asked = members.into_iter().map(async |ip| (ip, ask(&host, ip).await));
        for (ip, answer) in join_all(asked).await {
            match answer {
                Ok(owners) => drop(known.insert(ip, owners)),
                Err(error) => {
                    tracing::debug!(%ip, %error, "cannot get the owners of a host's jobs")
                }
            }
        }
        let owners = known.values().flatten().filter_map(|(ip, owner)| match ip {
            IpAddr::V4(ip) => Some((*ip, owner.clone())),
            IpAddr::V6(_) => None,
        });
        if let Err(error) = host.network.set_remote_owners(owners.collect()).await {
            tracing::warn!(%error, "cannot update the firewall with the owners of jobs on other hosts");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn ask(host: &Host, ip: Ipv4Addr) -> Result<Owners, ClientError> {
    let own = host.settings.now().credential;
    let key = own.as_ref().map_or("", Credential::sent);
    let client = credential::client(&members::url(host, ip), key)?;
    let late = |_| ClientError::Timeout { what: "the owners of jobs", within: TIMEOUT };
    tokio::time::timeout(TIMEOUT, client.owners()).await.map_err(late)?
}
