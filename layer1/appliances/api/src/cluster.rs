//! The status of a replicated database, collected from all its servers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// A replicated database and its servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DatabaseCluster {
    /// Incremented whenever the primary or the sync changes.
    pub generation: u64,
    /// The primary acknowledges writes without a replica.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub singleton: bool,
    /// The sync has every acknowledged write.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub synced: bool,
    /// The reason, if the cluster is frozen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub frozen: Option<String>,
    /// The last failover, or the last new sync if there was none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<DatabaseChange>,
    /// What `behind` counts; bytes if absent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub lag_unit: String,
    /// In replication order, followed by the servers outside the chain.
    pub servers: Vec<DatabaseServer>,
}

impl DatabaseCluster {
    /// Whether the chain has servers on three hosts, so that it accepts writes while any one server is stopped.
    pub fn spans_three_hosts(&self) -> bool {
        let chain = self.servers.iter().filter(|server| server.role != "deposed");
        chain.map(|server| &server.host).collect::<std::collections::BTreeSet<_>>().len() >= 3
    }

    /// Whether the chain has three or more servers, but on fewer than three hosts.
    pub fn lacks_hosts(&self) -> bool {
        let chain = self.servers.iter().filter(|server| server.role != "deposed");
        chain.count() >= 3 && !self.spans_three_hosts()
    }
}

/// A change of primary or sync.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DatabaseChange {
    pub at: Option<Timestamp>,
    pub reason: String,
    /// Whether another server became the primary.
    pub failover: bool,
}

/// One server of a replicated database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DatabaseServer {
    /// The id of its data volume, which is stable across restarts.
    pub id: String,
    /// The host of its job.
    pub host: String,
    /// The id of its job, or of its last known one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub job: String,
    /// The address of the database.
    pub addr: String,
    /// `primary`, `sync`, `async`, `deposed` or `unassigned`.
    pub role: String,
    /// Whether its own API responds.
    pub is_reachable: bool,
    /// Whether it accepts writes.
    pub read_write: bool,
    /// Replication lag in the cluster's `lag_unit`, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub behind: Option<u64>,
    /// The version of its engine, such as `17.6`, if known.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// A later release of the same major version, which it installs when it restarts.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub newer_version: String,
    /// Its current error, or what it is waiting for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}
