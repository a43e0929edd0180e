//! Restores of one app or compose project from the cluster's scheduled backups.

use std::fmt;

use kit_ids::{HostId, OperationId, VolumeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ConsentRequired, OperationMessage, OperationStatus, RestoreOrigin, Timestamp};

crate::names::text_enum! {
    /// What is restored from a backup.
    RestoreKind {
        App = "app",
        /// A compose project with all its services.
        Project = "project",
    }
}

crate::names::text_enum! {
    /// Settings with effects outside the app, which a restore applies only on request.
    RestoreSetting {
        /// Without it, schedules are restored paused.
        Schedules = "schedules",
        Drains = "drains",
        /// Custom domains, and TCP and UDP routes.
        Domains = "domains",
    }
}

crate::names::text_enum! {
    /// The kind of data in a backup.
    BackupPartKind {
        Database = "database",
        Volume = "volume",
    }
}

/// A database or volume in a snapshot of an app or project.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupPart {
    pub kind: BackupPartKind,
    /// The ID that the resource or volume had. `only` accepts it.
    pub id: String,
    /// The provider's name, the volume's name, or `TYPE:PATH`. `only` accepts it unless it is ambiguous.
    pub label: String,
    /// The app that owned it.
    pub app: kit_ids::AppId,
    pub app_name: String,
    /// The size of the dump or of the volume's archive, uncompressed.
    pub bytes: u64,
    /// The ID that a volume had before its first move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// Why its data is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether its files changed while they were read, so that a restore needs `allow_inconsistent`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_inconsistent: bool,
}

/// A backup that contains an app or project: a snapshot in the repository, or an archive of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StoredBackup {
    /// When it was started, in whole seconds.
    pub time: Timestamp,
    /// The name that the app or project had then.
    pub name: String,
    /// The team that it belonged to then. Null if that team was deleted.
    pub team: Option<String>,
    /// Whether that app or project has been deleted since. Another one may have its name now.
    pub is_deleted: bool,
    /// False if a database or volume is missing or inconsistent. In an archive, it may be another app's.
    pub is_complete: bool,
    pub is_encrypted: bool,
    /// Whether the cluster has no key for encrypted backups, so that a restore needs `identity`.
    pub needs_identity: bool,
    /// The databases and volumes in a snapshot. Absent for an archive, which has no index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parts: Option<Vec<BackupPart>>,
}

/// A deleted app or project that a scheduled backup contains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeletedSource {
    pub kind: RestoreKind,
    pub name: String,
    /// Null if the team was deleted too.
    pub team: Option<String>,
    pub deleted_at: Timestamp,
}

/// A request to restore an app or project. Without `replace`, it creates a copy and changes nothing that exists.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    pub kind: RestoreKind,
    /// The name of the app or project, which may have been deleted.
    pub source: String,
    /// Selects the newest backup that is not later than this. The default is the newest one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<Timestamp>,
    /// Restores only this data. Each item is a provider's name, a volume's name, `TYPE:PATH`, or the ID that a resource or
    /// volume had in the backup. A copy with only some data is not started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub only: Vec<String>,
    /// Restores into the existing app or project. Replaced databases and volumes are kept like removed ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replace: bool,
    /// The name of the copy. The default is `source` if that name is free, and otherwise `SOURCE-restored`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The team of the copy. The default is the source's team at the time of the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// The settings to apply too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub with: Vec<RestoreSetting>,
    /// Also restores volumes whose files changed while the backup read them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_inconsistent: bool,
    /// The content of an age identity file, for an encrypted backup. It is not stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
}

impl RestoreRequest {
    pub fn new(kind: RestoreKind, source: &str) -> Self {
        Self {
            kind,
            source: source.to_owned(),
            from: None,
            only: Vec::new(),
            replace: false,
            name: None,
            team: None,
            with: Vec::new(),
            allow_inconsistent: false,
            identity: None,
        }
    }
}

impl fmt::Debug for RestoreRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RestoreRequest")
            .field("kind", &self.kind)
            .field("source", &self.source)
            .finish_non_exhaustive()
    }
}

/// What a restore would do. It contains no values of variables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestorePreview {
    /// The time of the backup that the request selects.
    pub from: Timestamp,
    /// The variables that `replace` would change, add or unset, without those of databases. Null for an archive, which
    /// would have to be downloaded.
    pub reset_variables: Option<Vec<ResetVariables>>,
    /// For a deleted app or project, a sentence for each database and volume that is still kept with newer data, with the
    /// command that restores it.
    pub newer_data: Vec<String>,
}

/// The variables of an app that differ from those in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResetVariables {
    pub app: String,
    pub names: Vec<String>,
}

/// Selects the volumes on lost hosts. It must have `app`, `host` or both.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RecoveryRequest {
    /// For a service of a project, this selects the volumes of the whole project.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<HostId>,
    /// Uses no backup that is later than this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<Timestamp>,
    /// Also uses copies whose files changed while the backup read them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_inconsistent: bool,
    /// The content of an age identity file, for an encrypted archive. It is not stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
}

impl fmt::Debug for RecoveryRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecoveryRequest")
            .field("app", &self.app)
            .field("host", &self.host)
            .finish_non_exhaustive()
    }
}

/// The volumes that one app or project has on lost hosts, and the backup that replaces them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Recovery {
    pub kind: RestoreKind,
    pub name: String,
    pub volumes: Vec<LostVolume>,
    /// The time of the backup. Null if none has any of the volumes.
    pub from: Option<Timestamp>,
    /// The restore that was started. Null in a preview, and with `error`.
    pub restore: Option<Restore>,
    /// Why nothing can be recovered, or the restore was not started.
    pub error: Option<String>,
}

/// A volume on a lost host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LostVolume {
    pub id: VolumeId,
    pub app_name: String,
    /// Its name, or `TYPE:PATH`.
    pub label: String,
    pub host: HostId,
    /// False if the backup lacks it. It is then not recovered, and its jobs keep waiting for the host.
    pub is_in_backup: bool,
}

/// A restore from a backup, a clone or an import, which continues without its client. It contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Restore {
    pub id: OperationId,
    pub kind: RestoreKind,
    /// Absent for a backup.
    #[serde(default = "RestoreOrigin::backup", skip_serializing_if = "RestoreOrigin::is_backup")]
    pub origin: RestoreOrigin,
    /// The name in the request.
    pub source: String,
    /// The name of the app or project that gets the data.
    pub target: String,
    /// The team that owns the target.
    pub team: String,
    /// The time of the backup, or else of the request.
    pub from: Timestamp,
    pub only: Vec<String>,
    pub replace: bool,
    pub status: OperationStatus,
    /// Who started the restore.
    pub author: String,
    /// What has happened so far, the oldest first.
    pub messages: Vec<OperationMessage>,
    /// Why the restore failed.
    pub error: Option<String>,
    /// The consent that would have allowed it, if it has failed for lack of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consent: Option<ConsentRequired>,
    /// A code for that error, if it has one: `statement_failed` if a database has refused its dump.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The restored job that did not respond, if that is why it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_job: Option<RestoredJob>,
    /// The restore that this one undoes. The fields that describe the request are those of that restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<OperationId>,
    /// Until when it can be undone, if it has replaced something.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoable_until: Option<Timestamp>,
    /// The restore that has undone this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undone_by: Option<OperationId>,
    pub created_at: Timestamp,
    pub finished_at: Option<Timestamp>,
}

impl Restore {
    /// Whether it has finished, and what it has replaced is still kept. Later changes may prevent the undo nevertheless.
    pub fn is_undoable(&self) -> bool {
        self.status != OperationStatus::Running
            && self.undoable_until.is_some_and(|until| until.0 > chrono::Utc::now())
    }
}

/// A job that a restore has started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestoredJob {
    pub app: kit_ids::AppId,
    /// The UUID of the job.
    pub job: String,
}
