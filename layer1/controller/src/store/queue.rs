//! The queue of background tasks, in the database: a task is added in the transaction that makes it necessary,
//! claimed by one worker at a time, and removed in the transaction that finishes it.
//!
//! A claim expires by the database's clock unless its worker renews it; then another worker claims the task. Every
//! change that a worker makes locks its claim first ([`Claim::lock`]), so a worker that has lost its claim changes
//! nothing.

use std::time::Duration;

use controller_api::ReleaseDeletion;
use kit_http::ApiError;
use kit_ids::{AppId, DeploymentId, OperationId};
use kit_pg::{Client, Json};
use serde::{Deserialize, Serialize};

use super::change::Change;
use super::compose::operations::IS_WAITING;
use super::volume_moves::DELAYS_DEPLOYMENT;
use super::{Db, execute, exists, optional_row, rows};
use crate::error::{Error, Result};

/// Characters that are kept of an error's text.
const MAX_ERROR: usize = 1000;
/// Operations share one team's slots, which leaves the others for the deployments that they and providers wait for.
const OPERATIONS: &str = "(operations)";
/// How many operations may copy data at a time. A copy can take hours, and must leave slots for other operations.
const MAX_COPIES: u32 = 8;
const MAX_COPIES_PER_TEAM: u32 = 6;
/// How many teams may run a backup at a time, one each.
const MAX_BACKUPS: u32 = 3;
/// The condition for a task that is due and unclaimed.
const IS_DUE: &str = "coalesce(due_at, run_at) <= clock_timestamp() \
     AND (claimed_until IS NULL OR claimed_until < clock_timestamp())";

/// Something to do in the background.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Task {
    /// Replace what an app runs.
    Deployment { id: DeploymentId },
    /// Delete releases that an app does not need any more.
    AppGarbageCollection { app: AppId },
    /// Delete files from the blob store, then announce the deletion of the release that they belonged to, if any.
    BlobCleanup { files: Vec<String>, deletion: Option<ReleaseDeletion> },
    /// Carry out the unfinished domain migration.
    DomainMigration,
    /// Carry out an operation on a resource.
    Operation { id: OperationId },
    /// Carry out an operation on a compose project.
    Compose { id: OperationId },
    /// Move volumes to another host.
    VolumeMove { id: OperationId },
    /// Restore, clone or import an app or project, or undo a restore. Releases up to 0.6.0 stored it under four names.
    #[serde(alias = "restore_undo", alias = "snapshot_restore", alias = "creation")]
    Restore { id: OperationId },
    /// Enable the continuous backup, or change its settings.
    BackupSetup { id: OperationId },
    /// Write an incremental backup, or maintain the repository.
    Backup { id: OperationId },
}

/// A task that this worker has claimed.
#[derive(Clone, Debug)]
pub struct Claim {
    id: i64,
    /// Differs each time the task is claimed.
    token: String,
    pub(crate) task: Task,
    /// Empty unless the task is an operation, or a deployment of a user's app.
    pub team: String,
    /// How often the task has failed.
    pub(crate) failures: i32,
}

/// Adds a task, to be run once the change is committed.
pub(crate) async fn add(change: &Change<'_>, task: &Task) -> Result<()> {
    add_after(change, task, Duration::ZERO).await
}

pub(crate) async fn add_after(change: &Change<'_>, task: &Task, delay: Duration) -> Result<()> {
    let query =
        "INSERT INTO worker_jobs (task, run_at) VALUES ($1, now() + make_interval(secs => $2))";
    execute(change.tx(), query, &[&Json(task), &delay.as_secs_f64()]).await
}

/// Adds the task of an operation. Only such a task has a `due_at`, and can be canceled.
pub(crate) async fn add_operation(change: &Change<'_>, task: &Task) -> Result<()> {
    let query = "INSERT INTO worker_jobs (task, due_at) VALUES ($1, now())";
    execute(change.tx(), query, &[&Json(task)]).await
}

/// Like [`add_operation`], for a task that copies or restores data. It is claimed only while its team has a free slot
/// for copies, so it must give up its claim while it waits for another one.
pub(crate) async fn add_copy(change: &Change<'_>, task: &Task, team: &str) -> Result<()> {
    let query = "INSERT INTO worker_jobs (task, due_at) \
         VALUES ($1::jsonb || jsonb_build_object('copies_for', $2::text), now())";
    execute(change.tx(), query, &[&Json(task), &team]).await
}

/// Like [`add_operation`], for a backup. That of a team is claimed only while the team has no other one running.
pub(crate) async fn add_backup(change: &Change<'_>, task: &Task, team: Option<&str>) -> Result<()> {
    let query = "INSERT INTO worker_jobs (task, due_at) \
         VALUES ($1::jsonb || jsonb_strip_nulls(jsonb_build_object('backs_up', $2::text)), now())";
    execute(change.tx(), query, &[&Json(task), &team]).await
}

/// Claims the oldest task that is due and unclaimed. Operations and the deployments of held apps wait for
/// the release of a hold.
pub async fn claim(db: &impl Db, lease: Duration, busy_teams: &[String]) -> Result<Option<Claim>> {
    // Every event causes a claim, and most find no task. The full query takes milliseconds to plan and to start.
    if !exists(db, &format!("SELECT 1 FROM worker_jobs WHERE {IS_DUE} LIMIT 1"), &[]).await? {
        return Ok(None);
    }

    let team = format!(
        "coalesce((SELECT team FROM deployments JOIN apps ON apps.id = app_id \
         WHERE deployments.finished_at IS NULL AND deployments.id::text = task ->> 'id' \
         AND apps.meta ->> 'flynn-system-app' IS DISTINCT FROM 'true'), \
         CASE WHEN task ? 'copies_for' OR task ->> 'kind' IN ('operation', 'compose') THEN '{OPERATIONS}' ELSE '' END)"
    );
    let is_waiting = "task ->> 'kind' = 'operation' AND EXISTS (SELECT 1 FROM operations \
           WHERE operations.finished_at IS NULL AND operations.id::text = task ->> 'id' AND ( \
             EXISTS (SELECT 1 FROM hold) \
             OR cardinality(waits_for) > 0 AND cardinality(waits_for) = (SELECT count(*) FROM deployments \
               WHERE deployments.id = ANY(waits_for) AND deployments.finished_at IS NULL)))";
    // A move that has locked its apps out, or is canceled, must not wait for other copies.
    let lacks_copy_slot = format!(
        "task ? 'copies_for' AND NOT EXISTS (SELECT 1 FROM operations \
           WHERE operations.finished_at IS NULL AND operations.id::text = task ->> 'id' \
           AND (progress ->> 'stage' NOT IN ('provision', 'rehearse', 'copy') OR worker_jobs.canceled_by IS NOT NULL \
             OR report #>> '{{progress,paused_seconds}}' IS NOT NULL)) \
         AND (SELECT count(*) >= {MAX_COPIES} OR {MAX_COPIES_PER_TEAM} <= count(*) FILTER ( \
             WHERE other.task -> 'copies_for' = worker_jobs.task -> 'copies_for') \
           FROM worker_jobs AS other WHERE other.task ? 'copies_for' AND other.claimed_until > clock_timestamp())"
    );
    let backing_up = "FROM worker_jobs AS other \
         WHERE other.task ? 'backs_up' AND other.claimed_until > clock_timestamp()";
    let lacks_backup_slot = format!(
        "task ? 'backs_up' AND worker_jobs.canceled_by IS NULL AND ((SELECT count(*) {backing_up}) >= {MAX_BACKUPS} \
           OR task ->> 'backs_up' = ANY(ARRAY(SELECT other.task ->> 'backs_up' {backing_up})))"
    );
    let query = format!(
        "UPDATE worker_jobs SET claimed_by = gen_random_uuid(), \
           claimed_until = clock_timestamp() + make_interval(secs => $1) \
         WHERE id = (SELECT id FROM worker_jobs WHERE {IS_DUE} \
           AND NOT EXISTS (SELECT 1 FROM hold, deployments JOIN apps ON apps.id = app_id \
             WHERE deployments.finished_at IS NULL AND deployments.id::text = task ->> 'id' \
             AND apps.meta ->> 'flynn-system-app' IS DISTINCT FROM 'true') \
           AND {team} <> ALL($2) AND NOT ({is_waiting}) AND NOT ({IS_WAITING}) AND NOT {DELAYS_DEPLOYMENT} \
           AND NOT ({lacks_copy_slot}) AND NOT ({lacks_backup_slot}) \
           ORDER BY coalesce(due_at, run_at), id FOR UPDATE SKIP LOCKED LIMIT 1) \
         RETURNING id, claimed_by::text AS token, task, failures, {team} AS team"
    );
    // Planning this query takes longer than running it. The array is short.
    let statement = db.prepare_cached(&query).await?;
    let Some(row) = db.query_opt(&statement, &[&lease.as_secs_f64(), &busy_teams]).await? else {
        return Ok(None);
    };
    let Json(task) = row.try_get("task")?;
    let (id, failures) = (row.try_get("id")?, row.try_get("failures")?);
    Ok(Some(Claim {
        id,
        token: rows::text(&row, "token")?,
        task,
        team: row.try_get("team")?,
        failures,
    }))
}

impl Claim {
    /// Extends the claim; false when another worker has the task.
    pub(crate) async fn renew(&self, db: &impl Db, lease: Duration) -> Result<bool> {
        let query = "UPDATE worker_jobs \
             SET claimed_until = clock_timestamp() + make_interval(secs => $3) \
             WHERE id = $1 AND claimed_by = $2::text::uuid";
        let renewed = db.execute(query, &[&self.id, &self.token, &lease.as_secs_f64()]).await?;
        Ok(renewed == 1)
    }

    /// Fails if the claim was lost, and keeps others from claiming the task until the change is committed.
    pub(crate) async fn lock(&self, change: &Change<'_>) -> Result<()> {
        let query =
            "SELECT 1 FROM worker_jobs WHERE id = $1 AND claimed_by = $2::text::uuid FOR UPDATE";
        let locked = optional_row(change.tx(), query, &[&self.id, &self.token]).await?;
        locked
            .map(drop)
            .ok_or_else(|| Error::Api(ApiError::conflict("another worker has claimed the task")))
    }

    /// Removes the finished task.
    pub(crate) async fn finish(&self, change: &Change<'_>) -> Result<()> {
        self.lock(change).await?;
        execute(change.tx(), "DELETE FROM worker_jobs WHERE id = $1", &[&self.id]).await
    }

    /// Gives the task back, for another worker to claim at once.
    pub(crate) async fn release(&self, client: &Client) -> Result<()> {
        let query = "UPDATE worker_jobs SET claimed_by = NULL, claimed_until = NULL \
             WHERE id = $1 AND claimed_by = $2::text::uuid";
        execute(client, query, &[&self.id, &self.token]).await
    }

    /// Gives an operation's task back with the commit, to be continued after `pause`.
    pub(crate) async fn postpone(&self, change: &Change<'_>, pause: Duration) -> Result<()> {
        let query = "UPDATE worker_jobs SET claimed_by = NULL, claimed_until = NULL, failures = 0, \
             due_at = clock_timestamp() + make_interval(secs => $2) WHERE id = $1";
        execute(change.tx(), query, &[&self.id, &pause.as_secs_f64()]).await
    }

    /// Gives the task back, to be tried again after `pause`.
    pub(crate) async fn retry_after(
        &self,
        client: &Client,
        pause: Duration,
        error: &str,
    ) -> Result<()> {
        let query = "UPDATE worker_jobs SET claimed_by = NULL, claimed_until = NULL, \
             failures = failures + 1, last_error = $3, \
             run_at = CASE WHEN due_at IS NULL THEN clock_timestamp() + make_interval(secs => $4) ELSE run_at END, \
             due_at = CASE WHEN due_at IS NOT NULL THEN clock_timestamp() + make_interval(secs => $4) END \
             WHERE id = $1 AND claimed_by = $2::text::uuid";
        let error: String = error.chars().take(MAX_ERROR).collect();
        execute(client, query, &[&self.id, &self.token, &error, &pause.as_secs_f64()]).await
    }
}
