//! The settings of the continuous backup of PostgreSQL.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The only process type of the continuous backup's system app. It has a job while backups are enabled.
pub const CONTINUOUS_BACKUP_PROCESS: &str = "backup";

/// A request to enable the continuous backup, or to change its settings.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupSetupRequest {
    /// The absolute path of a directory on the hosts, or `s3://BUCKET/PREFIX`.
    pub location: String,
    /// For a bucket: the standard `AWS_*` variables for the access key, the region and the endpoint.
    #[serde(default)]
    pub variables: BTreeMap<String, String>,
    /// How many days back databases can be restored. By default the current number stays, which is initially 7.
    #[serde(default)]
    pub keep_days: Option<u16>,
    /// Private age keys, which come before the current ones. The first key encrypts, and the others decrypt older files.
    #[serde(default)]
    pub keys: Vec<String>,
    /// Removes the current keys. Without `keys`, this turns encryption off.
    #[serde(default)]
    pub replace_keys: bool,
}

impl fmt::Debug for BackupSetupRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupSetupRequest")
            .field("location", &self.location)
            .finish_non_exhaustive()
    }
}
