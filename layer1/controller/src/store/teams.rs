//! Queries of teams and of their apps.

use controller_api::{META_DATABASE_PROVIDER, META_DATABASE_SERVER, Timestamp};
use kit_ids::AppId;

use super::change::Change;
use super::{Db, all, execute, exists, first, rows, scalar};
use crate::error::Result;

/// The names and creation times of all teams.
pub(crate) async fn list(db: &impl Db) -> Result<Vec<(String, Timestamp)>> {
    let query = "SELECT name, created_at FROM teams ORDER BY name";
    all(db, query, &[], |row| Ok((rows::text(row, "name")?, rows::time(row, "created_at")?))).await
}

pub(crate) async fn is_present(db: &impl Db, name: &str) -> Result<bool> {
    Ok(!name.contains('\0') && exists(db, "SELECT 1 FROM teams WHERE name = $1", &[&name]).await?)
}

pub(crate) async fn count(db: &impl Db) -> Result<i64> {
    scalar(db, "SELECT count(*) FROM teams", &[]).await
}

/// Returns the creation time, or `None` if the team exists.
pub(crate) async fn insert(change: &Change<'_>, name: &str) -> Result<Option<Timestamp>> {
    let query = "INSERT INTO teams (name) VALUES ($1) ON CONFLICT DO NOTHING RETURNING created_at";
    first(change.tx(), query, &[&name], |row| rows::time(row, "created_at")).await
}

/// Counts the team's apps, without its database servers. No app is added to it until the change ends.
pub(crate) async fn lock_and_count_apps(change: &Change<'_>, name: &str) -> Result<i64> {
    execute(change.tx(), "SELECT 1 FROM teams WHERE name = $1 FOR UPDATE", &[&name]).await?;
    let query = "SELECT count(*) FROM apps WHERE team = $1 AND deleted_at IS NULL \
         AND NOT (meta ? $2::text AND meta @> '{\"flynn-system-app\": \"true\"}')";
    scalar(change.tx(), query, &[&name, &META_DATABASE_SERVER]).await
}

pub(crate) async fn delete(change: &Change<'_>, name: &str) -> Result<()> {
    execute(change.tx(), "DELETE FROM teams WHERE name = $1", &[&name]).await
}

pub(crate) async fn move_app(change: &Change<'_>, app: &AppId, team: &str) -> Result<()> {
    // The former team gave them for operations of its own.
    super::consents::remove_single_use(change, app).await?;
    let query = "UPDATE apps SET team = $2, updated_at = now() WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { app.as_str(), team }).await
}

/// Gives a team the servers of the Redis databases that the app owns. Each has no other database. Returns their IDs.
pub(crate) async fn take_redis_servers(
    change: &Change<'_>,
    app: &AppId,
    team: &str,
) -> Result<Vec<AppId>> {
    let query = "UPDATE apps SET team = $2, updated_at = now() \
         WHERE deleted_at IS NULL AND team <> $2 AND meta ? $3::text AND meta ->> $4::text = 'redis' \
           AND name IN (SELECT server FROM resources WHERE owner_id = $1::text::uuid AND resources.deleted_at IS NULL) \
         RETURNING id::text AS id";
    let values = params! { app.as_str(), team, META_DATABASE_SERVER, META_DATABASE_PROVIDER };
    all(change.tx(), query, values, |row| rows::parsed(row, "id")).await
}

/// The ID of one of the app's running one-off jobs or builds.
pub(crate) async fn running_one_off_job(db: &impl Db, app: &AppId) -> Result<Option<String>> {
    let query = "SELECT coalesce(cluster_id, uuid::text) AS id FROM jobs \
         WHERE app_id = $1::text::uuid AND type IN ('', 'slugbuilder') AND state IN ('starting', 'up') LIMIT 1";
    first(db, query, &[&app.as_str()], |row| rows::text(row, "id")).await
}

/// Whether the app has jobs that stay in their team's network after a move.
pub(crate) async fn has_running_jobs(db: &impl Db, app: &AppId) -> Result<bool> {
    let query =
        "SELECT 1 FROM jobs WHERE app_id = $1::text::uuid AND state IN ('starting', 'up') LIMIT 1";
    exists(db, query, &[&app.as_str()]).await
}
