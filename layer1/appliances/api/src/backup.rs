//! Continuous backups and point-in-time restores.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The state of a database's continuous backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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
    /// The errors that currently affect backups.
    pub problems: Vec<String>,
    /// Whether new files are encrypted.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub encrypted: bool,
    /// The servers of teams. The other fields describe the platform's server.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<ServerBackups>,
}

impl DatabaseBackups {
    /// The errors and failed drills of the teams' servers, each with the server's name.
    pub fn server_failures(&self) -> Vec<String> {
        let mut failures = Vec::new();
        for ServerBackups { name, problems, drill, .. } in &self.servers {
            let drill = drill.as_ref().and_then(|drill| drill.error.as_ref());
            failures.extend(problems.iter().map(|problem| format!("server {name}: {problem}")));
            failures.extend(drill.map(|error| format!("server {name}: restore drill: {error}")));
        }
        failures
    }

    /// The backups of one team's server, which are empty if it is not listed.
    #[must_use]
    pub fn of_server(self, name: &str) -> Self {
        let found = self.servers.into_iter().find(|server| server.name == name);
        let ServerBackups { bases, wal_bytes, archived_until, drill, problems, .. } =
            found.unwrap_or_default();
        let (encrypted, servers) = (self.encrypted, Vec::new());
        Self { bases, wal_bytes, archived_until, drill, problems, encrypted, servers }
    }
}

/// The state of the continuous backup of a team's server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ServerBackups {
    /// The server's name, which is also its directory in the storage.
    pub name: String,
    /// The major version of PostgreSQL that can read its files.
    pub version: String,
    /// The base backups, the oldest first.
    pub bases: Vec<BaseBackup>,
    /// The size of the WAL archive, up to ten minutes ago.
    pub wal_bytes: u64,
    /// Every write before this time is in the WAL archive.
    pub archived_until: Option<Timestamp>,
    /// The last restore drill.
    pub drill: Option<RestoreDrill>,
    /// The errors that currently affect its backups.
    pub problems: Vec<String>,
}

/// A copy of all databases' files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BaseBackup {
    /// The earliest point in time that can be restored from it.
    pub finished_at: Timestamp,
    pub bytes: u64,
}

/// A test restore of all databases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestoreDrill {
    pub at: Timestamp,
    pub seconds: u64,
    /// How many databases were read completely.
    pub databases: usize,
    pub error: Option<String>,
}

/// A request for a point-in-time restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewRestore")]
pub struct DatabaseRestoreRequest {
    /// The name of the database in the backup.
    pub database: String,
    pub at: Timestamp,
    /// The variables of the empty resource to restore into.
    ///
    /// If there are none, the dump is stored as a file beside the backups, and the restore's id is the file's name.
    pub into: BTreeMap<String, String>,
    /// The superuser runs no statement in the target, because its owner may have put code there. Extensions and foreign
    /// servers that an operator set up are then not restored. Always true below cluster-admin.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub untrusted: bool,
}

/// The status of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DatabaseRestore {
    /// The name of the target database.
    pub id: String,
    pub is_finished: bool,
    pub error: Option<String>,
    /// Constraints that were restored as NOT VALID, and objects without data that were not restored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The warnings about objects that were not restored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub omitted: Vec<String>,
}
