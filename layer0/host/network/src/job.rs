//! The network that is requested for a job, and the one it gets.

use std::collections::BTreeSet;
use std::fmt;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::str::FromStr;

use host_api::DatabaseServer;
use kit_ids::{AppId, JobId};
use serde::{Deserialize, Serialize};

/// The partition of a job, which determines what it may reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Partition {
    /// Apps and what is run for them.
    User,
    /// Builds and other background work.
    Background,
    /// The platform's own jobs.
    System,
}

impl Partition {
    /// All partitions in a fixed order.
    pub const ALL: [Self; 3] = [Self::User, Self::Background, Self::System];

    /// The name on the wire and of the firewall's set.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Background => "background",
            Self::System => "system",
        }
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The name of a partition is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid partition {0:?}: expected user, background or system")]
pub struct PartitionError(String);

impl FromStr for Partition {
    type Err = PartitionError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|partition| partition.as_str() == text);
        found.ok_or_else(|| PartitionError(text.to_owned()))
    }
}

/// A TCP address that a job may reach beyond its partition's rules, such as the registration proxy
/// on the bridge's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Endpoint {
    pub ip: Ipv4Addr,
    pub port: u16,
}

/// What a job may not reach although its partition may, and its part in the rules for confined jobs (ADR 29).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Confinement {
    /// Whether the job reaches only DNS and the [`open_ports`](Self::open_ports) of other jobs.
    pub is_confined: bool,
    /// Whether it reaches only public addresses outside the cluster.
    pub is_public_only: bool,
    /// Its TCP ports that confined jobs may reach.
    pub open_ports: BTreeSet<u16>,
}

impl Confinement {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A request for a job's network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobRequest {
    pub job: JobId,
    pub partition: Partition,
    /// The app, if there is one. Its jobs may reuse each other's addresses without quarantine.
    pub app: Option<AppId>,
    /// Its team; `None` for the default team. System jobs have none.
    pub team: Option<String>,
    /// The group of its app. The jobs of such a group reach each other even if apps are isolated.
    pub app_group: Option<kit_ids::GroupId>,
    /// What the job may reach beyond its partition's rules.
    pub allow: BTreeSet<Endpoint>,
    /// Its TCP ports that jobs of partition `background` may reach.
    pub for_builds: BTreeSet<u16>,
    /// Whether it is a database server: a system job that cannot reach the hosts' APIs.
    pub database: bool,
    /// Set if it is a team's database server, whose port is open to that team.
    pub server: Option<DatabaseServer>,
    pub confinement: Confinement,
}

impl JobRequest {
    /// A job without an app and with its partition's rules.
    pub fn new(job: JobId, partition: Partition) -> Self {
        let (allow, for_builds, confinement) = Default::default();
        Self {
            job,
            partition,
            app: None,
            team: None,
            app_group: None,
            allow,
            for_builds,
            database: false,
            server: None,
            confinement,
        }
    }

    /// Sets the app that the job belongs to.
    #[must_use]
    pub fn of_app(mut self, app: AppId) -> Self {
        self.app = Some(app);
        self
    }

    /// Allows the job to reach one more address.
    #[must_use]
    pub fn allowing(mut self, ip: Ipv4Addr, port: u16) -> Self {
        self.allow.insert(Endpoint { ip, port });
        self
    }

    /// Opens a port of the job to partition `background`.
    #[must_use]
    pub fn serving_builds(mut self, port: u16) -> Self {
        self.for_builds.insert(port);
        self
    }
}

/// The network of a job. It exists until the job is detached, also while no daemon runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobNetwork {
    /// The pinned network namespace: open it and `setns`. Link `eth0` is up, with address, default
    /// route and loopback; any program in it may bind ports below 1024 and ping.
    pub netns: PathBuf,
    pub ip: Ipv4Addr,
    /// Prefix length of the subnet.
    pub prefix_len: u8,
    /// Its default route and name server: the bridge.
    pub gateway: Ipv4Addr,
    /// The hardware address of `eth0`.
    pub mac: String,
    /// The host's end of the pair.
    pub veth: String,
    /// Maximum transmission unit of `eth0`.
    pub mtu: u32,
}
