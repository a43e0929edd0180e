//! The servers of a replicated database, in the order of replication, and its backups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// A replicated database and its servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseCluster {
    /// Counts the changes of primary and sync.
    pub generation: u64,
    /// Writes are on one server only.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub singleton: bool,
    /// Why the cluster must not change, if it must not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub frozen: Option<String>,
    /// The last failover, or the last new sync if there was none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<DatabaseChange>,
    /// From the primary to the end of the chain, then those without a place in it.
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseChange {
    pub at: Option<Timestamp>,
    /// The reason in words.
    pub reason: String,
    /// Whether another server became the primary.
    pub failover: bool,
}

/// One server of a replicated database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseServer {
    /// The id of its data volume, which it keeps.
    pub id: String,
    /// The host of its job.
    pub host: String,
    /// The address of the database.
    pub addr: String,
    /// `primary`, `sync`, `async`, `deposed` or `unassigned`.
    pub role: String,
    /// Whether its own API answers.
    pub is_reachable: bool,
    /// Whether it accepts writes.
    pub read_write: bool,
    /// How many bytes of the primary's log it does not have, if both are known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub behind: Option<u64>,
    /// What is wrong with it, or what it waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The state of a database's continuous backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseBackups {
    /// The base backups, the oldest first.
    pub bases: Vec<BaseBackup>,
    /// The size of the WAL archive.
    pub wal_bytes: u64,
    /// Every write before this time is in the WAL archive.
    pub archived_until: Option<Timestamp>,
    /// The last restore drill.
    pub drill: Option<RestoreDrill>,
    /// What fails at present.
    pub problems: Vec<String>,
}

/// A copy of all databases' files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BaseBackup {
    /// The earliest time that it restores.
    pub finished_at: Timestamp,
    pub bytes: u64,
}

/// A restore of all databases whose only purpose is to see that it works.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreDrill {
    pub at: Timestamp,
    pub seconds: u64,
    /// How many databases were read to their end.
    pub databases: usize,
    pub error: Option<String>,
}

/// Asks for the contents that a database had at some time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseRestoreRequest {
    /// The name of the database in the backup.
    pub database: String,
    pub at: Timestamp,
    /// The variables of the empty resource that gets the contents. If there are none, the dump is stored as a file
    /// beside the backups, and the restore's id is the file's name.
    pub into: BTreeMap<String, String>,
}

/// How far a restore is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseRestore {
    /// The name of the database that gets the contents.
    pub id: String,
    pub is_finished: bool,
    pub error: Option<String>,
    /// Constraints that were restored as NOT VALID, and objects without data that were not restored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
