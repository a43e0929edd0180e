//! The other hosts of the cluster: those in the configuration, those an operator admitted, and
//! those that were ever registered in discoverd. They may reach the guarded ports, and this host
//! fetches layers from them.
//!
//! An unresponsive host stays a member. After a power failure of all hosts, discoverd could not get
//! a quorum if its servers had to be registered in it first. Only an operator can remove a member,
//! even one that the configuration still names.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use host_api::{Credential, MemberChange};
use host_network::Block;
use kit_backoff::Backoff;

use crate::credential;
use crate::host::Host;
use crate::store::StoreError;

/// Delay between two rounds of asking peers for discoverd's address.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// The addresses of all other members.
pub(crate) fn addresses(host: &Host) -> BTreeSet<Ipv4Addr> {
    let settings = host.settings.now();
    let all = settings.members.into_iter().chain(host.config.peer_ips.iter().copied());
    all.filter(|ip| *ip != host.config.external_ip && !settings.forgotten.contains(ip)).collect()
}

/// The same with all hosts that have a subnet, as the firewall accepts them: a host that lost its
/// registration can come back.
pub(crate) fn with_subnets(host: &Host) -> BTreeSet<Ipv4Addr> {
    let settings = host.settings.now();
    let overlay = settings.network.and_then(|network| network.overlay);
    let mut all = addresses(host);
    all.extend(overlay.into_iter().flat_map(|overlay| overlay.hosts));
    all.retain(|ip| *ip != host.config.external_ip && !settings.forgotten.contains(ip));
    all
}

/// Whether another host of the cluster has this address.
pub(crate) fn is_member(host: &Host, ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if with_subnets(host).contains(&ip))
}

/// Opens the guarded ports to the members and uses them as sources of layers.
pub(crate) async fn apply(host: &Host) {
    let members = addresses(host);
    let urls = members.iter().map(|ip| url(host, *ip)).collect();
    host.peers.send_replace(urls);
    if let Err(error) = host.network.set_known_hosts(members.into_iter().collect()).await {
        tracing::error!(%error, "cannot open the firewall to all members");
    }
}

/// Adds and removes members.
pub(crate) async fn change(host: &Host, change: MemberChange) -> Result<(), StoreError> {
    let before = host.settings.now();
    let is_news = change.add.iter().any(|ip| !before.members.contains(ip))
        || change.add.iter().any(|ip| before.forgotten.contains(ip))
        || change.remove.iter().any(|ip| !before.forgotten.contains(ip));
    if is_news {
        host.settings
            .change(|settings| {
                settings.forgotten.retain(|ip| !change.add.contains(ip));
                settings.members.extend(change.add);
                settings.members.retain(|ip| !change.remove.contains(ip));
                settings.forgotten.extend(change.remove);
            })
            .await?;
    }
    apply(host).await;
    Ok(())
}

/// Asks the configured peers for discoverd's URL until one knows it: this is how a new host finds
/// the cluster it joins. Never returns when no peers are configured.
pub(crate) async fn discoverd_of_peers(host: &Arc<Host>) -> String {
    if host.config.peer_ips.is_empty() {
        return std::future::pending().await;
    }
    let mut pauses = Backoff::new(RETRY_DELAY, RETRY_DELAY_MAX, rand::random());
    loop {
        if let Some(Cluster { discoverd, job_network }) = find_cluster(host).await {
            let Some(network) = job_network else { return discoverd };
            // Once the host is registered, it and its jobs connect to jobs on other hosts.
            match host.network.guard_joined_network(network).await {
                Ok(()) => return discoverd,
                Err(error) => {
                    tracing::error!(%error, "cannot add the job network's fallback route, retrying");
                }
            }
        }
        tokio::time::sleep(pauses.next_delay()).await;
    }
}

/// What a peer reports about the cluster.
struct Cluster {
    discoverd: String,
    /// Absent during the bootstrap, and on a peer that is joining too.
    job_network: Option<Block>,
}

/// Prefers a peer that knows the job network.
async fn find_cluster(host: &Host) -> Option<Cluster> {
    let mut incomplete = None;
    for ip in host.config.peer_ips.iter().filter(|ip| **ip != host.config.external_ip) {
        match query_peer(host, &url(host, *ip)).await {
            Some(cluster) if cluster.job_network.is_some() => return Some(cluster),
            cluster => incomplete = incomplete.or(cluster),
        }
    }
    incomplete
}

async fn query_peer(host: &Host, url: &str) -> Option<Cluster> {
    let own = host.settings.now().credential;
    let client = credential::client(url, own.as_ref().map_or("", Credential::sent)).ok()?;
    let status = tokio::time::timeout(PEER_TIMEOUT, client.status()).await.ok()?.ok()?;
    let discoverd = status.discoverd.map(|it| it.url).filter(|url| !url.is_empty())?;
    let job_network = status.network.and_then(|it| it.overlay?.network.parse().ok());
    Some(Cluster { discoverd, job_network })
}

/// URL of a member's API; all hosts of a cluster use the same port.
pub(crate) fn url(host: &Host, ip: Ipv4Addr) -> String {
    let port = host.config.listen.first().map_or(host_api::PORT, std::net::SocketAddr::port);
    format!("http://{ip}:{port}")
}
