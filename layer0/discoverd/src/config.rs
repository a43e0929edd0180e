//! The configuration of a server, with all defaults.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use discoverd_registry::LeaseConfig;

use crate::etcd::EtcdConfig;
use crate::raft::RaftTiming;

/// The settings of one server.
#[derive(Clone, Debug)]
pub struct Config {
    /// Where the log is stored.
    pub data_dir: PathBuf,
    /// Addresses for HTTP and for the other servers. Port 0 stands for any free port.
    pub listen: Vec<SocketAddr>,
    /// The host in this server's address for others; the port is that of the first address in
    /// `listen`.
    pub host: String,
    /// The first voters as `host:port`, whose ports are replaced by this server's; empty for a
    /// single server. A server that is not among them joins their cluster as a learner. Only used
    /// until there is a log. With etcd, these are the servers that may create the log.
    pub peers: Vec<String>,
    /// DNS on a configured address; `None` if it has to wait for the host's network, or for no DNS.
    pub dns: Option<DnsConfig>,
    /// URL of the host's status. When it contains the network, DNS is served on the bridge's
    /// address.
    pub wait_net_dns: Option<String>,
    /// The cluster's domain, whose names resolve to the router's addresses.
    pub domain: Option<ClusterDomain>,
    /// URL of the host to which this server reports its address.
    pub notify: Option<String>,
    /// The job this server runs in; empty outside of one.
    pub job_id: String,
    pub leases: LeaseConfig,
    pub raft: RaftTiming,
    /// Keeps the log in etcd, in place of the embedded Raft.
    pub etcd: Option<EtcdConfig>,
    /// How often leases are checked.
    pub expiry_interval: Duration,
    /// Timeout for the first byte of a connection.
    pub first_byte: Duration,
}

/// Address of the DNS server, and the recursors for other names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsConfig {
    /// Address for UDP and TCP. Port 0 stands for any free port, the same for both.
    pub listen: SocketAddr,
    /// They are asked one after the other.
    pub recursors: Vec<SocketAddr>,
}

/// A domain whose names all resolve to the router.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDomain {
    /// Such as `flynn.localhost`.
    pub name: String,
    pub addrs: Vec<IpAddr>,
}

impl Config {
    /// A single server with all defaults and without DNS.
    pub fn new(data_dir: impl Into<PathBuf>, listen: SocketAddr, host: &str) -> Self {
        Self {
            data_dir: data_dir.into(),
            listen: vec![listen],
            host: host.to_owned(),
            peers: Vec::new(),
            dns: None,
            wait_net_dns: None,
            domain: None,
            notify: None,
            job_id: String::new(),
            leases: LeaseConfig::default(),
            raft: RaftTiming::default(),
            etcd: None,
            expiry_interval: Duration::from_secs(1),
            first_byte: Duration::from_secs(30),
        }
    }

    /// The addresses of `peers` with this server's port; only this server if there are none.
    pub(crate) fn peers_with_port(&self, port: u16) -> Vec<String> {
        let host = |peer: &String| match peer.rsplit_once(':') {
            Some((host, digits)) if digits.bytes().all(|byte| byte.is_ascii_digit()) => {
                host.to_owned()
            }
            Some(_) | None => peer.clone(),
        };
        let mut peers: Vec<_> = self.peers.iter().map(|peer| join(&host(peer), port)).collect();
        if peers.is_empty() {
            peers.push(join(&self.host, port));
        }
        peers
    }
}

/// `host:port`, with brackets round an IPv6 literal.
pub(crate) fn join(host: &str, port: u16) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_of_the_peer_list_are_replaced() {
        let mut config =
            Config::new("/nowhere", SocketAddr::from(([127, 0, 0, 1], 0)), "192.0.2.1");
        assert_eq!(config.peers_with_port(1111), ["192.0.2.1:1111"]);
        config.peers = ["192.0.2.1:9", "192.0.2.2", "[::1]:9"].map(str::to_owned).to_vec();
        assert_eq!(
            config.peers_with_port(1111),
            ["192.0.2.1:1111", "192.0.2.2:1111", "[::1]:1111"]
        );
    }
}
