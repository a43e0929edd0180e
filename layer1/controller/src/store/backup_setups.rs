//! Queries of the operations that set up the continuous backup, and the stored form of their progress.

use std::collections::BTreeMap;

use controller_api::{BackupSetupRequest, Mount, OperationMessage, OperationStatus, Timestamp};
use kit_ids::{DeploymentId, OperationId};
use kit_pg::Json;
use serde::{Deserialize, Serialize};

use super::change::Change;
use super::delegation::Principal;
use super::encryption::columns::BACKUP_SETUP_PROGRESS;
use super::{Db, execute, first};
use crate::error::Result;

/// For `retention::STATEMENTS`.
pub(super) const DELETE_OLD: &str = "DELETE FROM backup_setups WHERE id IN ( \
       SELECT id FROM backup_setups WHERE finished_at < now() - make_interval(secs => $1) \
       LIMIT $2 FOR UPDATE SKIP LOCKED)";

/// How many finished setups are kept.
const MAX_FINISHED: i64 = 50;

/// A setup with everything that the worker needs to continue it.
pub(crate) struct Unfinished {
    pub(crate) principal: Principal,
    pub(crate) report: Report,
    pub(crate) progress: Progress,
}

/// What clients see. It contains no secrets.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) id: OperationId,
    pub(crate) location: String,
    pub(crate) status: OperationStatus,
    pub(crate) author: String,
    pub(crate) messages: Vec<OperationMessage>,
    pub(crate) error: Option<String>,
    pub(crate) created_at: Timestamp,
    pub(crate) finished_at: Option<Timestamp>,
}

/// What a setup does next. `worker::backup_setup` describes the stages.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Stage {
    #[default]
    Apply,
    Deploy,
    Verify,
    Revert,
    Redeploy,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    pub(crate) stage: Stage,
    /// How often the stage has failed.
    pub(crate) attempts: u32,
    pub(crate) request: BackupSetupRequest,
    /// The settings before the stage `apply`.
    pub(crate) previous: Settings,
    /// The deployment of the new settings, and later that of the previous ones.
    pub(crate) deployment: Option<DeploymentId>,
    /// When the verification began.
    pub(crate) deployed_at: Option<Timestamp>,
    /// Since when every check has found a problem.
    pub(crate) failing_since: Option<Timestamp>,
    /// Why the setup will end as failed.
    pub(crate) error: Option<String>,
}

/// The parts of the backup service that a setup changes.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) is_enabled: bool,
}

pub(crate) async fn insert(change: &Change<'_>, new: &Unfinished) -> Result<()> {
    let query = "WITH trimmed AS (DELETE FROM backup_setups WHERE id IN ( \
           SELECT id FROM backup_setups WHERE finished_at IS NOT NULL ORDER BY created_at DESC OFFSET $5)) \
         INSERT INTO backup_setups (id, principal, report, progress) VALUES ($1::text::uuid, $2, $3, $4)";
    let Unfinished { principal, report, progress } = new;
    let values = params! {
        report.id.as_str(), Json(principal), Json(report), BACKUP_SETUP_PROGRESS.encrypt(change, progress)?,
        MAX_FINISHED - 1,
    };
    execute(change.tx(), query, values).await
}

pub(crate) async fn save(change: &Change<'_>, setup: &Unfinished) -> Result<()> {
    let query = "UPDATE backup_setups SET report = $2, progress = $3, \
         finished_at = CASE WHEN $3::jsonb IS NULL THEN now() END WHERE id = $1::text::uuid";
    let Unfinished { report, progress, .. } = setup;
    let progress =
        report.finished_at.is_none().then_some(BACKUP_SETUP_PROGRESS.encrypt(change, progress)?);
    execute(change.tx(), query, params! { report.id.as_str(), Json(report), progress }).await
}

/// A unique index allows only one.
pub(crate) async fn unfinished(db: &impl Db) -> Result<Option<Unfinished>> {
    let query = "SELECT principal, report, progress FROM backup_setups WHERE finished_at IS NULL";
    first(db, query, &[], |row| {
        Ok(Unfinished {
            principal: row.try_get::<_, Json<_>>("principal")?.0,
            report: row.try_get::<_, Json<_>>("report")?.0,
            progress: BACKUP_SETUP_PROGRESS.json(row)?,
        })
    })
    .await
}
