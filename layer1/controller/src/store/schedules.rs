//! Queries of schedules and their due times.

use controller_api::{NewSchedule, Timestamp};
use kit_clock::Wall;
use kit_ids::AppId;
use kit_pg::Row;

use super::alerts::{maybe_wall, wall};
use super::change::Change;
use super::encryption::columns::SCHEDULE_SETTINGS;
use super::{Db, all, execute, first, one, rows, scalar};
use crate::error::{Error, Result};

const COLUMNS: &str = "id::text AS id, app_id::text AS app_id, settings, from_app_json, is_paused, next_at, \
     created_at";
/// Stored data may still have the schedules of deleted apps.
const IS_DUE: &str = "NOT is_paused AND (next_at IS NULL OR next_at <= now()) \
     AND EXISTS (SELECT 1 FROM apps WHERE apps.id = app_id AND deleted_at IS NULL)";

#[derive(Clone, Debug)]
pub(crate) struct StoredSchedule {
    pub(crate) id: String,
    pub(crate) app: AppId,
    pub(crate) settings: NewSchedule,
    pub(crate) from_app_json: bool,
    pub(crate) is_paused: bool,
    pub(crate) next_at: Option<Wall>,
    pub(crate) created_at: Timestamp,
}

/// The database's time at the start of the transaction. It is the only clock of schedules and runs.
pub(crate) async fn now(db: &impl Db) -> Result<Wall> {
    one(db, "SELECT now() AS now", &[], |row| wall(row, "now")).await
}

/// The schedules of an app, oldest first.
pub(crate) async fn of_app(db: &impl Db, app: &AppId) -> Result<Vec<StoredSchedule>> {
    let query = format!(
        "SELECT {COLUMNS} FROM schedules WHERE app_id = $1::text::uuid ORDER BY created_at"
    );
    all(db, &query, &[&app.as_str()], from_row).await
}

/// The existing apps that have schedules.
pub(crate) async fn apps(db: &impl Db) -> Result<Vec<AppId>> {
    let query = "SELECT DISTINCT app_id::text AS app_id FROM schedules \
         WHERE app_id IN (SELECT id FROM apps WHERE deleted_at IS NULL)";
    all(db, query, &[], |row| rows::parsed(row, "app_id")).await
}

/// The new settings must have the same due times.
pub(crate) async fn set_settings(
    change: &Change<'_>,
    id: &str,
    settings: &NewSchedule,
) -> Result<()> {
    let query = "UPDATE schedules SET settings = $2 WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { id, SCHEDULE_SETTINGS.encrypt(change, settings)? }).await
}

pub(crate) async fn lock_from_app_json(
    change: &Change<'_>,
    app: &AppId,
) -> Result<Vec<StoredSchedule>> {
    let query = format!(
        "SELECT {COLUMNS} FROM schedules WHERE app_id = $1::text::uuid AND from_app_json \
         ORDER BY created_at FOR NO KEY UPDATE"
    );
    all(change.tx(), &query, &[&app.as_str()], from_row).await
}

pub(crate) async fn lock(
    change: &Change<'_>,
    app: &AppId,
    reference: &str,
) -> Result<StoredSchedule> {
    let id = resolve(change.tx(), "schedules", app, reference).await?;
    let query =
        format!("SELECT {COLUMNS} FROM schedules WHERE id = $1::text::uuid FOR NO KEY UPDATE");
    one(change.tx(), &query, &[&id], from_row).await
}

/// The full ID of the app's schedule or run whose ID starts with `reference`.
pub(crate) async fn resolve(
    db: &impl Db,
    table: &'static str,
    app: &AppId,
    reference: &str,
) -> Result<String> {
    if reference.len() < 4 || reference.contains('\0') {
        return Err(Error::NotFound);
    }
    let query = format!(
        "SELECT id::text AS id FROM {table} WHERE app_id = $1::text::uuid AND starts_with(id::text, $2) LIMIT 2"
    );
    let mut ids =
        all(db, &query, &[&app.as_str(), &reference], |row| rows::text(row, "id")).await?;
    if ids.len() > 1 {
        return Err(Error::invalid(format!(
            "several {table} begin with {reference}: use the full ID"
        )));
    }
    ids.pop().ok_or(Error::NotFound)
}

/// Whether a schedule is due or a run needs a check.
pub(crate) async fn has_work(db: &impl Db) -> Result<bool> {
    let query = format!(
        "SELECT EXISTS (SELECT 1 FROM schedules WHERE {IS_DUE}) \
           OR EXISTS (SELECT 1 FROM runs WHERE finished_at IS NULL AND check_at <= now())"
    );
    scalar(db, &query, &[]).await
}

/// Locks a due schedule that no other worker has locked.
pub(crate) async fn lock_due(change: &Change<'_>) -> Result<Option<StoredSchedule>> {
    let query = format!(
        "SELECT {COLUMNS} FROM schedules WHERE {IS_DUE} ORDER BY next_at LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED"
    );
    first(change.tx(), &query, &[], from_row).await
}

pub(crate) async fn insert(
    change: &Change<'_>,
    app: &AppId,
    settings: &NewSchedule,
    from_app_json: bool,
    next_at: Option<Wall>,
) -> Result<StoredSchedule> {
    let query = format!(
        "INSERT INTO schedules (app_id, settings, from_app_json, is_paused, next_at) \
         VALUES ($1::text::uuid, $2, $3, $4, $5) RETURNING {COLUMNS}"
    );
    let next_at = next_at.map(time);
    let stored = SCHEDULE_SETTINGS.encrypt(change, settings)?;
    let values = params! { app.as_str(), stored, from_app_json, settings.paused, next_at };
    one(change.tx(), &query, values, from_row).await
}

pub(crate) async fn update(change: &Change<'_>, schedule: &StoredSchedule) -> Result<()> {
    let query = "UPDATE schedules SET settings = $2, is_paused = $3, next_at = $4 WHERE id = $1::text::uuid";
    let StoredSchedule { id, settings, is_paused, next_at, .. } = schedule;
    let settings = SCHEDULE_SETTINGS.encrypt(change, settings)?;
    execute(change.tx(), query, params! { id, settings, is_paused, next_at.map(time) }).await
}

/// Its runs stay in the app's history.
pub(crate) async fn delete(change: &Change<'_>, schedule: &StoredSchedule) -> Result<()> {
    execute(change.tx(), "DELETE FROM schedules WHERE id = $1::text::uuid", &[&schedule.id])
        .await?;
    super::runs::trim(change, &schedule.app, None).await
}

/// The last failed and the last missed run of each schedule that is not paused. Backups have their own alerts.
pub(crate) async fn alert_facts(db: &impl Db) -> Result<Vec<alerting::BadRun>> {
    let query = "SELECT apps.id::text AS app_id, apps.name AS app, schedules.id::text AS schedule, \
           settings ->> 'schedule' AS expression, is_missed, last.id::text AS id, last.finished_at, last.count, \
           coalesce(last.error, 'unknown') AS error, \
           EXISTS (SELECT 1 FROM runs WHERE schedule_id = schedules.id AND position > last.position \
             AND (state = 'succeeded' OR is_missed AND is_accepted)) AS has_recovered \
         FROM schedules JOIN apps ON apps.id = schedules.app_id \
         CROSS JOIN (VALUES (false), (true)) AS kinds (is_missed) \
         CROSS JOIN LATERAL (SELECT id, position, finished_at, error, count(*) OVER () AS count FROM runs \
           WHERE schedule_id = schedules.id AND CASE WHEN is_missed \
             THEN state IN ('missed', 'skipped') AND due_at IS NOT NULL ELSE state = 'failed' END \
           ORDER BY position DESC LIMIT 1) AS last \
         WHERE NOT is_paused AND apps.deleted_at IS NULL \
           AND schedules.id NOT IN (SELECT schedule_id FROM backup_schedule)";
    let read = |row: &Row| {
        let short = |column| row.try_get(column).map(|id| controller_api::short_id(id).to_owned());
        Ok(alerting::BadRun {
            app: alerting::App { id: row.try_get("app_id")?, name: row.try_get("app")? },
            schedule: short("schedule")?,
            expression: row.try_get("expression")?,
            is_missed: row.try_get("is_missed")?,
            id: short("id")?,
            at: wall(row, "finished_at")?,
            reason: row.try_get("error")?,
            count: row.try_get::<_, i64>("count")?.unsigned_abs(),
            has_recovered: row.try_get("has_recovered")?,
        })
    };
    all(db, query, &[], read).await
}

pub(super) fn time(wall: Wall) -> std::time::SystemTime {
    std::time::UNIX_EPOCH + wall.since_epoch()
}

fn from_row(row: &Row) -> Result<StoredSchedule> {
    Ok(StoredSchedule {
        id: rows::text(row, "id")?,
        app: rows::parsed(row, "app_id")?,
        settings: SCHEDULE_SETTINGS.json(row)?,
        from_app_json: row.try_get("from_app_json")?,
        is_paused: row.try_get("is_paused")?,
        next_at: maybe_wall(row, "next_at")?,
        created_at: rows::time(row, "created_at")?,
    })
}
