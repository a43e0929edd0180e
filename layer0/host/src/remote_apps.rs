//! Tells the firewall to which apps the addresses of other hosts' jobs belong. Only needed if apps are
//! isolated: each host accepts connections to its jobs from jobs of the same app.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use host_api::Credential;
use kit_http::ClientError;
use kit_ids::AppId;

use crate::host::Host;
use crate::{credential, members};

/// How often the other hosts are asked. The first connection of a new job may wait so long: it is
/// tried again by the sender's kernel.
const INTERVAL: Duration = Duration::from_secs(2);

type Apps = BTreeMap<IpAddr, AppId>;

/// Asks the other hosts for as long as the daemon runs. The last answer of a host that does not
/// answer is kept, because its jobs run on.
pub(crate) async fn follow(host: Arc<Host>) {
    let mut known: BTreeMap<Ipv4Addr, Apps> = BTreeMap::new();
    loop {
        let members = members::with_subnets(&host);
        known.retain(|ip, _| members.contains(ip));
        let asked = members.into_iter().map(async |ip| (ip, ask(&host, ip).await));
        for (ip, answer) in join_all(asked).await {
            match answer {
                Ok(apps) => drop(known.insert(ip, apps)),
                Err(error) => tracing::debug!(%ip, %error, "cannot get the apps of a host's jobs"),
            }
        }
        let apps = known.values().flatten().filter_map(|(ip, app)| match ip {
            IpAddr::V4(ip) => Some((*ip, app.clone())),
            IpAddr::V6(_) => None,
        });
        if let Err(error) = host.network.set_remote_apps(apps.collect()).await {
            tracing::warn!(%error, "cannot update the firewall with the apps of jobs on other hosts");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn ask(host: &Host, ip: Ipv4Addr) -> Result<Apps, ClientError> {
    let own = host.settings.now().credential;
    let key = own.as_ref().map_or("", Credential::sent);
    credential::client(&members::url(host, ip), key)?.apps().await
}
