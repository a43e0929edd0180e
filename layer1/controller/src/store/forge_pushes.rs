//! Queries about what came of the pushes to connected branches.

use alerting::{App, UnbuiltPush};
use kit_ids::AppId;

use super::change::Change;
use super::{Db, execute, exists, first, rows, uncached};
use crate::error::Result;

/// The branches of one app or of all whose latest push waits, is being built, or was not built. A build with a
/// release was built: its deployment has an alert and log lines of its own.
pub(crate) async fn unbuilt(db: &impl Db, app: Option<&AppId>) -> Result<Vec<UnbuiltPush>> {
    let query = "SELECT a.id::text AS app_id, a.name, l.settings ->> 'branch' AS branch, \
           CASE WHEN NOT is_waiting THEN b.number END AS build, \
           CASE WHEN is_waiting THEN l.pushed_commit ELSE b.commit_id END AS commit_id, \
           CASE WHEN is_waiting THEN l.build_error WHEN b.state = 'failed' THEN b.error END AS error \
         FROM forge_links l JOIN apps a ON a.id = l.app_id LEFT JOIN builds b ON b.id = l.build_id \
           CROSS JOIN LATERAL (SELECT l.pushes > l.handled_pushes AS is_waiting) AS state \
         WHERE l.is_connected AND a.deleted_at IS NULL AND ($1::text IS NULL OR a.id = $1::text::uuid) \
           AND (is_waiting OR b.state IN ('queued', 'running') OR (b.state = 'failed' AND b.release_id IS NULL \
             AND NOT EXISTS (SELECT 1 FROM builds WHERE app_id = a.id AND number > b.number AND state = 'succeeded')))";
    uncached::all(db, query, params! { rows::text_of(app) }, |row| {
        Ok(UnbuiltPush {
            app: App { id: rows::text(row, "app_id")?, name: rows::text(row, "name")? },
            branch: rows::text(row, "branch")?,
            commit: rows::text(row, "commit_id")?,
            build: row.try_get("build")?,
            error: row.try_get("error")?,
        })
    })
    .await
}

/// Records the problem that is written to the app's log. False if it is the one that was written last.
pub(crate) async fn set_logged(change: &Change<'_>, link: &str, problem: &str) -> Result<bool> {
    let query = "UPDATE forge_links SET logged_problem = $2 \
         WHERE id = $1::text::uuid AND logged_problem IS DISTINCT FROM $2 RETURNING 1";
    exists(change.tx(), query, &[&link, &problem]).await
}

/// The commit of the app's latest build, if that has succeeded.
pub(crate) async fn built_commit(db: &impl Db, app: &AppId) -> Result<Option<String>> {
    let query = "SELECT commit_id FROM (SELECT * FROM builds WHERE app_id = $1::text::uuid \
         ORDER BY number DESC LIMIT 1) AS latest WHERE state = 'succeeded' AND commit_id <> ''";
    first(db, query, &[&app.as_str()], |row| rows::text(row, "commit_id")).await
}

/// Records that the first `pushes` pushes, up to the commit `head`, changed no watched file of the commit `base`.
pub(crate) async fn record_skip(
    change: &Change<'_>,
    link: &str,
    pushes: i64,
    (base, head): (&str, &str),
) -> Result<()> {
    let query = "UPDATE forge_links SET handled_pushes = $2, skipped_base = $3, skipped_commit = $4, \
         is_skip_reported = false, build_error = NULL WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { link, pushes, base, head }).await
}

/// The skipped commit that has no status yet.
pub(crate) async fn unreported_skip(db: &impl Db, link: &str) -> Result<Option<String>> {
    let query =
        "SELECT skipped_commit FROM forge_links WHERE id = $1::text::uuid AND NOT is_skip_reported";
    first(db, query, &[&link], |row| rows::text(row, "skipped_commit")).await
}

pub(crate) async fn set_skip_reported(db: &impl Db, link: &str, commit: &str) -> Result<()> {
    let query = "UPDATE forge_links SET is_skip_reported = true WHERE id = $1::text::uuid AND skipped_commit = $2";
    execute(db, query, &[&link, &commit]).await
}
