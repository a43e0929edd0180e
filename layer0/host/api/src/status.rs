//! The status of a host, and the settings that are sent to it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use kit_http::null_as_default;
use kit_ids::HostId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::omit::empty;
use crate::{Architecture, ResourceKind};

/// The answer of `GET /host/status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostStatus {
    pub id: HostId,
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub tags: BTreeMap<String, String>,
    /// Pid of the daemon.
    pub pid: u32,
    /// Where its API is.
    pub url: String,
    /// Its settings for discoverd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discoverd: Option<DiscoverdConfig>,
    /// Its settings for the network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<NetworkConfig>,
    pub version: String,
    /// The daemon's arguments; `null` when there are none.
    #[serde(default)]
    pub flags: Option<Vec<String>>,
    /// An extension: the host's capacity and reservations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<HostResources>,
    /// An extension: whether the host is draining and takes no new jobs.
    #[serde(default, skip_serializing_if = "empty")]
    pub draining: bool,
    /// An extension: how jobs are isolated on this host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub isolation: Option<Isolation>,
    /// An extension: the host's CPU architecture. It is omitted for amd64.
    #[serde(default, skip_serializing_if = "empty")]
    pub architecture: Architecture,
}

/// A host's capacity for jobs and what of it is reserved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostResources {
    /// Main memory, in bytes.
    pub memory: Capacity,
    /// Processors, in thousandths of one.
    pub cpu: Capacity,
    /// Increases with every reservation that is made or released.
    pub generation: u64,
}

/// Capacity and reservations of one resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "HostCapacity")]
pub struct Capacity {
    /// The capacity for jobs.
    pub total: u64,
    /// The sum of all reservations.
    pub reserved: u64,
}

/// How jobs are isolated on a host, as it found out at its start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Isolation {
    /// `full`, `dirs-only` or `off`.
    pub userns: String,
    /// How layers are stored: `squashfs` or `directory`.
    pub layers: String,
    /// How the size of scratch disks is limited: `quota` or `image`.
    pub scratch: String,
    /// What is missing, and why.
    #[serde(default, skip_serializing_if = "empty")]
    pub reason: String,
}

/// The body of `POST /host/discoverd`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiscoverdConfig {
    /// The job discoverd runs in.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub job_id: String,
    /// Comma-separated URLs for the DISCOVERD variable of jobs.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub url: String,
    /// Address of its DNS.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub dns: String,
}

/// The body of `POST /host/network`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkConfig {
    /// The job the overlay runs in.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub job_id: String,
    /// The bridge's address with its prefix length.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub subnet: String,
    /// Maximum transmission unit, in bytes.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub mtu: u32,
    /// Name servers of the host.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub resolvers: Vec<String>,
    /// An extension: how other hosts' jobs are reached. The former settings stay when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overlay: Option<OverlayConfig>,
}

/// The settings of the overlay that a host needs for its firewall.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OverlayConfig {
    /// The network that contains all hosts' subnets, such as `100.100.0.0/16`.
    pub network: String,
    /// `vxlan`, `host-gw` or `alloc`: how packets get to other hosts.
    pub backend: String,
    /// The VXLAN network identifier, for the backend `vxlan`.
    #[serde(skip_serializing_if = "empty")]
    pub vni: u32,
    /// UDP port of the tunnel.
    #[serde(skip_serializing_if = "empty")]
    pub port: u16,
    /// The external addresses of all hosts that have a subnet, including this one.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub hosts: Vec<std::net::Ipv4Addr>,
}

/// The body of `POST /host/members`, an extension: addresses of other hosts of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberChange {
    /// Members to add: they may reach the host's guarded ports.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub add: Vec<Ipv4Addr>,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub remove: Vec<Ipv4Addr>,
}

/// The body of `POST /host/draining`, an extension.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draining {
    /// Whether the host is draining.
    pub draining: bool,
}

/// The body of `POST /host/resource-check`, and the detail of its conflict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourceCheck {
    /// Ports that must be free.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub ports: Vec<HostPort>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostPort {
    pub port: u16,
    /// `tcp` or `udp`; empty means `tcp`.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub proto: String,
}

/// The detail of the `conflict` with which a host refuses a job for lack of capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// The resource that is missing.
    pub resource: ResourceKind,
    /// How much the job wants to reserve.
    pub requested: u64,
    /// How much is available.
    pub available: u64,
    /// The host's generation at the refusal.
    pub generation: u64,
}
