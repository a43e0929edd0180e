//! The list of a backup's databases.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{Backup, BackupError};

/// The entry that lists the app databases, as JSON.
pub const DATABASES: &str = "databases.json";
/// The entry with the roles of the database server.
pub const ROLES: &str = "roles.sql.gz";
/// The only entry with roles and databases in format 1.
pub const FORMAT_1_SCRIPT: &str = "postgres.sql.gz";

/// An app's database in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseEntry {
    pub name: String,
    pub owner: String,
    /// The names of the apps that use it.
    pub apps: Vec<String>,
    /// The entry with its dump.
    pub entry: String,
    /// Why it could not be dumped. Its entry is missing or incomplete then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The name of the entry with a database's dump. A name that is not safe in a path is replaced by its hash.
#[must_use]
pub fn database_entry(database: &str) -> String {
    if database.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        format!("database-{database}.sql.gz")
    } else {
        format!("database-sha256-{}.sql.gz", hex::encode(&Sha256::digest(database)[..16]))
    }
}

/// Names a database in messages: "the database of app shop".
#[must_use]
pub fn describe_database(name: &str, apps: &[String]) -> String {
    match apps {
        [] => format!("database {name}, which no app uses"),
        [app] => format!("the database of app {app}"),
        _ => format!("the database of apps {}", apps.join(", ")),
    }
}

impl Backup {
    /// The app databases. Format 1 has no list, so it is empty.
    pub fn databases(&self) -> Result<Vec<DatabaseEntry>, BackupError> {
        if self.format() == 1 {
            return Ok(Vec::new());
        }
        let damaged = |_| BackupError::Damaged(DATABASES.to_owned());
        serde_json::from_slice(&self.read(DATABASES)?).map_err(damaged)
    }
}
