//! The cluster state that drivers store in discoverd, and the HTTP API of each driver.

use discoverd_api::Instance;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{is_default, nullable};

/// The base URL of a server's API, which listens one port above the database.
pub fn api_url(server: &Instance) -> Option<String> {
    Some(format!("http://{}:{}", server.host()?, server.port()?.checked_add(1)?))
}

/// The peers of a cluster and their positions in the chain, stored as the service's metadata.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterState {
    /// Starts at 1 and is incremented whenever the primary or the sync changes.
    pub generation: u64,
    /// Set while the state must not change.
    #[serde(skip_serializing_if = "is_default")]
    pub freeze: Option<Freeze>,
    /// The primary acknowledges writes without a replica.
    #[serde(skip_serializing_if = "is_default")]
    pub singleton: bool,
    /// The primary's log position at the start of the generation, in the engine's notation.
    pub init_wal: String,
    /// The peer that accepts writes.
    pub primary: Option<Instance>,
    /// The peer that has every acknowledged write.
    pub sync: Option<Instance>,
    /// Further peers, each replicating from the previous one.
    pub r#async: Option<Vec<Instance>>,
    /// Former primaries that have not rejoined yet.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    pub deposed: Vec<Instance>,
    /// Whether the sync may take over.
    #[serde(skip_serializing_if = "is_default")]
    pub synced: bool,
    /// The persistent id of the peer that an operator requested as the primary.
    #[serde(skip_serializing_if = "is_default")]
    pub successor: Option<String>,
    /// The last failover, or the last new sync if there was none.
    #[serde(skip_serializing_if = "is_default")]
    pub change: Option<Change>,
    /// Identifies the data. It changes only when a peer without data becomes the primary. Old states lack it.
    #[serde(skip_serializing_if = "is_default")]
    pub origin: Option<String>,
}

impl ClusterState {
    /// All registrations in the state, in replication order and then the deposed ones.
    pub fn instances(&self) -> impl Iterator<Item = &Instance> {
        let asyncs = self.r#async.iter().flatten();
        self.primary.iter().chain(&self.sync).chain(asyncs).chain(&self.deposed)
    }
}

/// When and why a cluster was frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Freeze {
    /// The time in RFC 3339 format.
    pub frozen_at: String,
    pub reason: String,
}

/// The change that started a generation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Change {
    /// The time in RFC 3339 format.
    #[serde(deserialize_with = "nullable")]
    pub at: String,
    pub reason: String,
    /// Whether another peer became the primary.
    pub failover: bool,
}

/// The response to `GET /status`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    pub peer: PeerStatus,
    pub database: DatabaseStatus,
}

/// A driver's view of its cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerStatus {
    /// The peer's persistent id.
    pub id: String,
    /// `unknown`, `primary`, `sync`, `async`, `unassigned` or `deposed`.
    pub role: String,
    /// Why the database is not running as configured.
    #[serde(skip_serializing_if = "is_default")]
    pub problem: Option<String>,
    /// What this peer or its cluster is waiting for.
    #[serde(skip_serializing_if = "is_default")]
    pub waiting: Option<String>,
    pub state: Option<ClusterState>,
    pub peers: Option<Vec<Instance>>,
}

/// The status of the database server that a driver runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseStatus {
    pub config: Option<DatabaseConfig>,
    pub running: bool,
    /// The next peer in the chain, once it has caught up.
    pub synced_downstream: Option<Instance>,
    /// The log position in the engine's notation; empty if unknown.
    pub xlog: String,
    /// The log position as a number, from which the replication lag is calculated.
    #[serde(skip_serializing_if = "is_default")]
    pub position: Option<u64>,
    /// What `position` counts, such as `transactions` or `seconds`; empty for bytes.
    #[serde(skip_serializing_if = "is_default")]
    pub position_unit: String,
    /// Set by a replica that knows it has caught up, for engines without a `synced_downstream`.
    #[serde(skip_serializing_if = "is_default")]
    pub caught_up: bool,
    /// Whether the volume has a complete, possibly outdated copy of the data. `None` until it is known.
    #[serde(skip_serializing_if = "is_default")]
    pub has_data: Option<bool>,
    /// The version of the server's program, such as `17.6`.
    #[serde(skip_serializing_if = "is_default")]
    pub version: String,
    /// A later release of the same major version, which the server installs when it restarts.
    #[serde(skip_serializing_if = "is_default")]
    pub newer_version: String,
    /// What the running server has for the settings that can be changed.
    #[serde(skip_serializing_if = "is_default")]
    pub settings: crate::settings::Values,
    /// How many seconds ago the kernel last killed a process of the job for lack of memory.
    #[serde(skip_serializing_if = "is_default")]
    pub oom_kill_age: Option<u64>,
    pub user_exists: bool,
    pub read_write: bool,
}

/// The replication settings of a database server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseConfig {
    /// `primary`, `sync`, `async` or `none`.
    pub role: String,
    pub upstream: Option<Instance>,
    pub downstream: Option<Instance>,
    pub state: Option<ClusterState>,
}

/// The response to `GET /space`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpace {
    /// The bytes that can be written before the server restricts its databases.
    pub usable: u64,
    /// The bytes that have to be freed before it lifts the restrictions.
    pub missing: u64,
}

/// A request for a new primary.
///
/// It is the body of `POST /failover`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailoverRequest {
    /// The persistent id of the next primary; the sync by default.
    pub to: Option<String>,
}

/// The body of `POST /alone`, which makes a server accept writes without replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AloneRequest {
    /// Proceed even if acknowledged writes may be lost.
    #[serde(default)]
    pub accept_loss: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_null_and_unknown_fields_are_accepted() {
        let text = r#"{"peer":{"new":1,"state":{"deposed":null,"change":{"at":null}}}}"#;
        let status: Status = serde_json::from_str(text).unwrap();
        let state = ClusterState { change: Some(Change::default()), ..ClusterState::default() };
        assert_eq!((status.peer.state, status.database), (Some(state), DatabaseStatus::default()));
    }

    #[test]
    fn api_listens_one_port_above_the_database() {
        let url = |addr| api_url(&Instance::new("tcp", addr));
        assert_eq!(url("10.0.0.1:5432").unwrap(), "http://10.0.0.1:5433");
        assert_eq!(url("10.0.0.1:65535"), None);
    }
}
