//! Queries all components of a cluster, read-only and with short timeouts. Any component may be unavailable.
//!
//! It starts with this machine's daemon, its configuration and discoverd, then follows the members that each host
//! reports.

mod backups;
mod certificates;
mod databases;
mod discovery;
mod hosts;
mod platform;
mod receivers;
#[cfg(test)]
mod tests;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use discoverd_api::{Instance, Servers};
use futures_util::StreamExt as _;
use kit_http::{Client, ClientError};

use self::discovery::ServerResult;
use self::hosts::HostResult;
use super::report::{ClusterReport, Discovery, HostReport, Server};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Rounds of querying newly discovered hosts.
const ROUNDS: usize = 4;
const CONCURRENT_REQUESTS: usize = 64;

/// Where to begin, and which ports to use.
#[derive(Clone, Debug)]
pub(crate) struct Contacts {
    /// The URL of this machine's daemon, or of the one in `--host-url`.
    pub(crate) local: String,
    /// Hosts in the configuration file, used when the daemon does not respond.
    pub(crate) configured: BTreeSet<Ipv4Addr>,
    /// Hosts given on the command line.
    pub(crate) hosts: BTreeSet<Ipv4Addr>,
    /// Addresses where discoverd may be running.
    pub(crate) discoverd: Servers,
    pub(crate) host_port: u16,
    pub(crate) discoverd_port: u16,
}

/// The responses collected so far.
#[derive(Default)]
struct Gathered {
    hosts: BTreeMap<Ipv4Addr, HostResult>,
    servers: BTreeMap<Ipv4Addr, Option<ServerResult>>,
}

/// Collects the state of the reachable parts of the cluster.
pub(crate) async fn gather(contacts: &Contacts) -> ClusterReport {
    let (known, found) = discover(contacts).await;
    let key = found.hosts.values().flatten().find_map(|host| host.controller_key.clone());
    let mut report = report(known, found);
    let best = report.discovery.best().map(|(ip, _)| ip);
    if let Some(ip) = best {
        let registry = registry(ip, contacts.discoverd_port);
        platform::add(&mut report, &registry, key).await;
    }
    report
}

/// Collects only the state of the hosts and of discoverd.
pub(crate) async fn gather_hosts(contacts: &Contacts) -> ClusterReport {
    let (known, found) = discover(contacts).await;
    report(known, found)
}

/// The addresses of all hosts, and the responses.
async fn discover(contacts: &Contacts) -> (BTreeSet<Ipv4Addr>, Gathered) {
    let mut known = contacts.hosts.clone();
    let hosts_of_daemon = hosts::hosts_of_daemon(&contacts.local).await;
    known.extend(if hosts_of_daemon.is_empty() {
        contacts.configured.iter().copied().collect()
    } else {
        hosts_of_daemon
    });
    known.extend(discovery::hosts_of_first(&contacts.discoverd).await);
    let mut found = Gathered::default();
    for _ in 0..ROUNDS {
        if !round(contacts, &mut known, &mut found).await {
            break;
        }
    }
    (known, found)
}

/// Queries all newly discovered hosts and servers; false if there are none.
async fn round(contacts: &Contacts, known: &mut BTreeSet<Ipv4Addr>, found: &mut Gathered) -> bool {
    let named = found.servers.values().flatten().flat_map(|server| server.response.all_servers());
    let servers: BTreeSet<_> = named.chain(known.iter().copied()).collect();
    let new_servers: Vec<_> =
        servers.into_iter().filter(|ip| !found.servers.contains_key(ip)).collect();
    let new_hosts: Vec<_> =
        known.iter().copied().filter(|ip| !found.hosts.contains_key(ip)).collect();
    if new_servers.is_empty() && new_hosts.is_empty() {
        return false;
    }
    let hosts = futures_util::stream::iter(new_hosts)
        .map(async |ip| (ip, hosts::query(ip, contacts.host_port).await))
        .buffer_unordered(CONCURRENT_REQUESTS)
        .collect::<Vec<_>>();
    let servers = futures_util::stream::iter(new_servers)
        .map(async |ip| (ip, discovery::query(ip, contacts.discoverd_port).await))
        .buffer_unordered(CONCURRENT_REQUESTS)
        .collect::<Vec<_>>();
    let (hosts, servers) = futures_util::future::join(hosts, servers).await;
    for (ip, host) in hosts {
        known.extend(host.iter().flat_map(|host| host.members()));
        found.hosts.insert(ip, host);
    }
    for (ip, server) in servers {
        let listed = server.iter().flat_map(|server| &server.hosts);
        known.extend(listed.filter_map(ip_of));
        found.servers.insert(ip, server);
    }
    true
}

fn report(known: BTreeSet<Ipv4Addr>, mut found: Gathered) -> ClusterReport {
    let servers: Vec<_> = found
        .servers
        .iter()
        .map(|(ip, seen)| Server {
            ip: *ip,
            response: seen.as_ref().map(|seen| seen.response.clone()),
        })
        .collect();
    let mut report = ClusterReport {
        discovery: Discovery { servers, leases: None },
        ..ClusterReport::default()
    };
    let best = report.discovery.best().map(|(ip, _)| ip);
    let listed = best.and_then(|ip| found.servers.get(&ip)?.as_ref());
    let listed: Vec<Instance> = listed.map(|seen| seen.hosts.clone()).unwrap_or_default();
    let ids: BTreeMap<Ipv4Addr, Option<String>> = listed
        .iter()
        .filter_map(|instance| Some((ip_of(instance)?, instance.meta.get("id").cloned())))
        .collect();
    for ip in known {
        let Some(seen) = found.hosts.remove(&ip) else { continue };
        let own = seen.as_ref().ok().map(|host| host.id.clone());
        let id = own.or_else(|| ids.get(&ip).cloned().flatten());
        let response = seen.map(|host| host.response);
        report.hosts.push(HostReport { ip, id, registered: ids.contains_key(&ip), response });
    }
    report
}

/// A client of one server of discoverd.
fn registry(ip: Ipv4Addr, port: u16) -> Result<Client, ClientError> {
    short_timeout_client(&format!("http://{ip}:{port}"))
}

fn short_timeout_client(url: &str) -> Result<Client, ClientError> {
    Client::builder(url).connect_timeout(CONNECT_TIMEOUT).request_timeout(REQUEST_TIMEOUT).build()
}

/// The IPv4 address of an instance, if it has one.
fn ip_of(instance: &Instance) -> Option<Ipv4Addr> {
    ip_in(&instance.addr)
}

/// The address in `ip:port` or a URL.
fn ip_in(addr: &str) -> Option<Ipv4Addr> {
    let addr = addr.trim_start_matches("http://").trim_end_matches('/');
    addr.rsplit_once(':').map_or(addr, |(ip, _)| ip).parse().ok()
}
