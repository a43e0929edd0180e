//! The cluster's own schedule of backups. Its runs are those of the app `controller`.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Run, Timestamp};

/// What is backed up, when and where. It contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupSettings {
    /// `s3://BUCKET/PREFIX`.
    pub location: String,
    /// How many complete backups are kept.
    pub keep: u16,
    /// When to back up, as a cron expression.
    pub schedule: String,
    /// The IANA name of the schedule's time zone.
    pub timezone: String,
    /// The age public keys that backups are encrypted to.
    pub encrypt_to: Vec<String>,
    pub volumes: bool,
    /// Whether a backup is test-restored every week. Encrypted backups are then encrypted to a key of the cluster too.
    pub drill: bool,
}

impl Default for BackupSettings {
    fn default() -> Self {
        Self {
            location: String::new(),
            keep: 14,
            schedule: "0 3 * * *".to_owned(),
            timezone: "UTC".to_owned(),
            encrypt_to: Vec::new(),
            volumes: true,
            drill: true,
        }
    }
}

impl BackupSettings {
    /// The variable in which the job of a scheduled backup gets its settings, as JSON.
    pub const VARIABLE: &str = "BACKUP_SETTINGS";
}

/// The body of `PUT /backup/schedule`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupScheduleUpdate {
    pub settings: BackupSettings,
    /// The bucket's `AWS_*` variables.
    pub variables: BTreeMap<String, String>,
}

impl fmt::Debug for BackupScheduleUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupScheduleUpdate")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

/// The response of `GET /backup/schedule`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupSchedule {
    pub settings: BackupSettings,
    /// `None` while the schedule is paused.
    pub next_run_at: Option<Timestamp>,
    /// The backup or drill that is pending or running.
    pub active: Option<Run>,
    /// The last finished backup that was not canceled. It has an error unless it succeeded.
    pub last_backup: Option<Run>,
    /// The same for drills.
    pub last_drill: Option<Run>,
}

impl BackupSchedule {
    /// The app that has the schedule's runs.
    pub const APP: &str = "controller";
    /// The commands of the runs.
    pub const BACKUP: &str = "backup";
    pub const DRILL: &str = "backup-drill";

    /// Why the last scheduled backup did not succeed.
    pub fn backup_error(&self) -> Option<String> {
        self.last_backup.as_ref()?.error.clone()
    }

    /// Why the last drill did not succeed. `None` while drills are off, because no later one would resolve it.
    pub fn drill_error(&self) -> Option<String> {
        self.last_drill.as_ref().filter(|_| self.settings.drill)?.error.clone()
    }
}
