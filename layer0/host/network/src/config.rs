//! The configuration of a host's network, with all defaults.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use netplan::Block;

use crate::names::{BridgeName, TableName, VethPrefix};
use crate::overlay::Overlay;
use crate::policy::Policy;
use crate::ruleset::PortRange;
use crate::subnet::Subnet;
use crate::wireguard::WireGuardConfig;

/// The only guarded port that database servers need.
pub(crate) const DISCOVERD_PORT: u16 = 1111;

/// Names, addresses and ports. Two hosts in one network namespace need different names.
#[derive(Clone, Debug)]
pub struct Config {
    /// Directory of the stored state (`network.json`) and of the pinned namespaces (`netns/`).
    pub data_dir: PathBuf,
    /// The host's address for other hosts and for users.
    pub external_ip: Ipv4Addr,
    /// Name of the bridge that jobs are connected to.
    pub bridge: BridgeName,
    /// Name of the firewall's tables.
    pub table: TableName,
    /// Prefix of the names of job links.
    pub veth_prefix: VethPrefix,
    /// The network that contains all hosts' subnets, until [`Network::set_overlay`] is called.
    /// Traffic inside is not masqueraded, and user jobs reach in it only what their host knows to
    /// be allowed.
    ///
    /// [`Network::set_overlay`]: crate::Network::set_overlay
    pub overlay_network: Option<Block>,
    /// Ports of the router, which are open on every host's address.
    pub router_ports: Vec<PortRange>,
    /// TCP ports of system jobs that user jobs may reach.
    pub database_ports: BTreeSet<u16>,
    /// TCP ports of this host that only members and system jobs may reach.
    pub guarded_ports: BTreeSet<u16>,
    /// The port of the host API, which database servers cannot reach at any address.
    pub api_port: u16,
    /// UDP ports of this host that only members may reach: that of the tunnel.
    pub guarded_udp_ports: BTreeSet<u16>,
    /// Whether jobs reach those of other apps through the router only.
    pub isolate_apps: bool,
    /// Other networks that user jobs must not reach, such as the operator's own.
    pub closed_networks: Vec<Block>,
    /// Maximum number of open connections of a user job, so that it cannot fill the host's
    /// connection table; computed from the size of that table when absent.
    pub connections_per_job: Option<u32>,
    /// How long an address is in quarantine before another app gets it: after this time no router
    /// uses it any more.
    pub quarantine: Duration,
    /// Whether packets between jobs may take the fast path, if the kernel supports it.
    pub fast_path: bool,
    /// The nft program; a name without a path is searched in PATH.
    pub nft: PathBuf,
    /// Applies while encryption is on.
    pub wireguard: WireGuardConfig,
}

impl Config {
    /// The defaults of a host with the given external address.
    pub fn new(data_dir: impl Into<PathBuf>, external_ip: Ipv4Addr) -> Self {
        let name = "the defaults below are valid names";
        Self {
            data_dir: data_dir.into(),
            external_ip,
            bridge: "flynnbr0".parse().expect(name),
            table: "flynn".parse().expect(name),
            veth_prefix: "flv".parse().expect(name),
            overlay_network: Some(netplan::LEGACY_NETWORK),
            router_ports: vec![
                PortRange::one(80),
                PortRange::one(443),
                PortRange { first: 3000, last: 3500 },
            ],
            database_ports: BTreeSet::from([3306, 5432, 6379, 27017]),
            guarded_ports: BTreeSet::from([DISCOVERD_PORT, 1113, 5000, 5002]),
            api_port: 1113,
            guarded_udp_ports: BTreeSet::from([8472]),
            isolate_apps: false,
            closed_networks: Vec::new(),
            connections_per_job: None,
            quarantine: Duration::from_secs(60),
            fast_path: true,
            nft: PathBuf::from("nft"),
            wireguard: WireGuardConfig::default(),
        }
    }

    /// The network that contains all hosts' subnets, as far as it is known.
    pub(crate) fn job_network(&self, subnet: Subnet, overlay: Option<&Overlay>) -> Block {
        let assumed = self.overlay_network.filter(|it| it.contains_block(subnet.block()));
        overlay.map(|overlay| overlay.network).or(assumed).unwrap_or(subnet.block())
    }

    /// Which connections jobs may open to each other.
    pub(crate) fn policy(&self) -> Policy {
        Policy { isolate_apps: self.isolate_apps }
    }
}
