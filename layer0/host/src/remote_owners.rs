//! Tells the firewall to which teams and apps the addresses of other hosts' jobs belong. Only needed
//! while this host has jobs outside the default team, or if apps are isolated.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use host_api::{Credential, HostClient, JobOwner};
use kit_clock::Mono;
use kit_http::ClientError;
use tokio::sync::Mutex;

use crate::host::Host;
use crate::{credential, members};

/// How often the other hosts are polled. The first connection of a new job that was not announced may wait so long: the
/// sender's kernel retries it.
const INTERVAL: Duration = Duration::from_secs(2);

/// An unresponsive host must not delay the responses of the others for long.
const TIMEOUT: Duration = Duration::from_secs(2);

type Owners = BTreeMap<IpAddr, JobOwner>;

/// The last responses of the other hosts.
#[derive(Debug, Default)]
pub(crate) struct RemoteOwners(Mutex<BTreeMap<Ipv4Addr, Peer>>);

#[derive(Debug, Default)]
struct Peer {
    /// They are kept while the host does not respond, because its jobs keep running.
    owners: Owners,
    /// When `owners` were requested. The response to an earlier request is outdated.
    requested_at: Option<Mono>,
    is_failing: bool,
}

/// Polls the other hosts for as long as the daemon runs.
pub(crate) async fn follow(host: Arc<Host>) {
    loop {
        refresh(&host, &needed_hosts(&host).await).await;
        kit_tasks::tick(INTERVAL).await;
    }
}

/// Exchanges owners with the other hosts now, so that a new job's first connection needs no retry. A host that
/// fails catches up at the next poll.
pub(crate) async fn exchange(host: &Host) {
    let mut peers = needed_hosts(host).await;
    let known = host.remote_owners.0.lock().await;
    peers.retain(|ip| known.get(ip).is_none_or(|peer| !peer.is_failing));
    drop(known);
    if peers.is_empty() {
        return;
    }
    let notifications: Vec<_> = peers.iter().map(|ip| notify(host, *ip)).collect();
    tokio::join!(refresh(host, &peers), join_all(notifications));
}

async fn notify(host: &Host, ip: Ipv4Addr) {
    let own = host.config.external_ip;
    let notified = async { with_timeout(client(host, ip)?.refresh_owners(own)).await };
    if let Err(error) = notified.await {
        tracing::debug!(%ip, %error, "cannot announce a new job to a host");
    }
}

/// Requests the owners of those of `hosts` that the firewall needs, and updates it.
pub(crate) async fn refresh(host: &Host, hosts: &BTreeSet<Ipv4Addr>) {
    let requested_at = Some(host.clock.mono());
    let hosts = hosts & &needed_hosts(host).await;
    let requests: Vec<_> = hosts.iter().map(|ip| request_owners(host, *ip)).collect();
    let responses = join_all(requests).await;
    // The lock is held until the firewall is updated, so that concurrent updates keep their order.
    let mut known = host.remote_owners.0.lock().await;
    for (ip, response) in hosts.into_iter().zip(responses) {
        let peer = known.entry(ip).or_default();
        peer.is_failing = response.is_err();
        match response {
            Ok(owners) if requested_at >= peer.requested_at => {
                (peer.owners, peer.requested_at) = (owners, requested_at);
            }
            Ok(_) => {}
            Err(error) => tracing::debug!(%ip, %error, "cannot get the owners of a host's jobs"),
        }
    }
    let needed = needed_hosts(host).await;
    known.retain(|ip, _| needed.contains(ip));
    let owners = known.values().flat_map(|peer| &peer.owners).filter_map(|(ip, owner)| match ip {
        IpAddr::V4(ip) => Some((*ip, owner.clone())),
        IpAddr::V6(_) => None,
    });
    let owners = owners.collect();
    if let Err(error) = host.network.set_remote_owners(owners).await {
        tracing::warn!(%error, "cannot update the firewall with the owners of jobs on other hosts");
    }
}

async fn request_owners(host: &Host, ip: Ipv4Addr) -> Result<Owners, ClientError> {
    with_timeout(client(host, ip)?.owners()).await
}

async fn needed_hosts(host: &Host) -> BTreeSet<Ipv4Addr> {
    let is_needed = host.network.needs_remote_owners().await;
    if is_needed { members::with_subnets(host) } else { BTreeSet::new() }
}

fn client(host: &Host, ip: Ipv4Addr) -> Result<HostClient, ClientError> {
    let own = host.settings.now().credential;
    credential::client(&members::url(host, ip), own.as_ref().map_or("", Credential::sent))
}

async fn with_timeout<T>(
    request: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let late = |_| ClientError::Timeout { what: "the owners of jobs", within: TIMEOUT };
    tokio::time::timeout(TIMEOUT, request).await.map_err(late)?
}
