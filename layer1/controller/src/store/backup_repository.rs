//! Queries of the repository of an incremental backup schedule.

use controller_api::BackupRepository;
use kit_pg::Row;

use super::change::Change;
use super::encryption::columns::REPOSITORY_PASSWORD;
use super::{Db, backup_results, execute, exists, first, rows};
use crate::error::Result;

/// It has a secret, so it does not implement `Debug`.
pub(crate) struct Stored {
    pub(crate) id: String,
    pub(crate) password: String,
}

/// A stored row counts only while the schedule is incremental.
pub(super) const CURRENT: &str =
    "backup_repository JOIN backup_schedule USING (is_only) WHERE settings ? 'incremental'";

pub(crate) async fn find(db: &impl Db) -> Result<Option<Stored>> {
    let query = format!("SELECT id::text AS id, password FROM {CURRENT}");
    let read = |row: &Row| {
        Ok(Stored { id: rows::text(row, "id")?, password: REPOSITORY_PASSWORD.text(row)? })
    };
    first(db, &query, &[], read).await
}

pub(crate) async fn is_current(db: &impl Db) -> Result<bool> {
    exists(db, &format!("SELECT 1 FROM {CURRENT}"), &[]).await
}

pub(crate) async fn status(db: &impl Db) -> Result<Option<BackupRepository>> {
    let query = format!("SELECT checked_at, error FROM {CURRENT}");
    let read = |row: &Row| Ok((rows::maybe_time(row, "checked_at")?, row.try_get("error")?));
    let Some((checked_at, error)) = first(db, &query, &[], read).await? else { return Ok(None) };
    Ok(Some(BackupRepository { checked_at, error, failures: backup_results::failures(db).await? }))
}

/// The snapshots of a repository that is not empty are indexed at once.
pub(crate) async fn insert(change: &Change<'_>, password: &str, is_empty: bool) -> Result<()> {
    let query = "INSERT INTO backup_repository (password, due_at) \
         VALUES ($1, CASE WHEN $2 THEN now() + interval '1 day' ELSE now() END)";
    let password = REPOSITORY_PASSWORD.encrypt_text(change, password)?;
    execute(change.tx(), query, params! { password, is_empty }).await
}

/// Also deletes the index of its snapshots.
pub(crate) async fn delete(change: &Change<'_>) -> Result<()> {
    execute(change.tx(), "DELETE FROM backup_repository", &[]).await
}

/// Returns false if the schedule has another repository now.
pub(crate) async fn lock(change: &Change<'_>, id: &str) -> Result<bool> {
    let query = "SELECT 1 FROM backup_repository WHERE id = $1::text::uuid FOR NO KEY UPDATE";
    exists(change.tx(), query, &[&id]).await
}

/// Returns whether the daily maintenance was due, and schedules the next one.
pub(crate) async fn take_due(change: &Change<'_>) -> Result<bool> {
    let query = "UPDATE backup_repository SET due_at = now() + interval '1 day' WHERE is_only IN ( \
           SELECT is_only FROM backup_repository WHERE due_at <= now() FOR NO KEY UPDATE SKIP LOCKED) RETURNING 1";
    exists(change.tx(), query, &[]).await
}

pub(crate) async fn record_check(change: &Change<'_>, error: Option<&str>) -> Result<()> {
    execute(change.tx(), "UPDATE backup_repository SET checked_at = now(), error = $1", &[&error])
        .await
}
