//! Who may use the ports of a host's own components, as its firewall has it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};

/// The answer of `GET /host/callers`, which only the host's own processes and system jobs get.
/// Components with a guarded port refuse everybody else, in case another program removed the
/// firewall's rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllowedCallers {
    /// The addresses of all hosts of the cluster, with this one.
    pub hosts: BTreeSet<Ipv4Addr>,
    /// The addresses of this host's system jobs.
    pub jobs: BTreeSet<IpAddr>,
    /// The teams of this host's other jobs, by address. They may only use DNS.
    pub teams: BTreeMap<IpAddr, String>,
    /// The groups, short names and host aliases of those jobs that have any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub names: BTreeMap<IpAddr, crate::JobNames>,
}

impl AllowedCallers {
    /// Whether a host of the cluster has this address.
    pub fn is_host(&self, ip: IpAddr) -> bool {
        matches!(ip, IpAddr::V4(ip) if self.hosts.contains(&ip))
    }

    /// Whether a host of the cluster or a system job of this host has this address.
    pub fn allows(&self, ip: IpAddr) -> bool {
        self.is_host(ip) || self.jobs.contains(&ip)
    }
}
