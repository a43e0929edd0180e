//! The hold of a cluster that was restored with `--hold`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{App, Timestamp};

/// The system app of the continuous database backup.
pub const CONTINUOUS_BACKUP_APP: &str = "postgres-backup";
/// Its variable with the number of days for which databases can be restored, and the default.
pub const CONTINUOUS_BACKUP_KEEP_DAYS: (&str, u16) = ("BACKUP_KEEP_DAYS", 7);

/// Whether the cluster starts no apps and contacts nothing outside.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Hold {
    pub held: bool,
    /// The time of the restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
}

impl Hold {
    /// Whether a hold keeps the app from running. The continuous backup would write to the original's storage.
    pub fn applies_to(app: &App) -> bool {
        !app.is_system() || app.name == CONTINUOUS_BACKUP_APP
    }
}
