//! Reads the events that changes have written.

use controller_api::{ClusterBackup, Event, EventType, Timestamp};
use kit_pg::{Json as Jsonb, Row};

use super::encryption::columns::EVENT_DATA;
use super::{Db, all, first, key_and_size, one, rows, scalar, uncached};
use crate::error::{Error, Result};

/// The columns that [`from_row`] reads.
const COLUMNS: &str = "id, app_id::text AS app_id, object_type, object_id, data, created_at";

pub(crate) async fn find(db: &impl Db, id: i64) -> Result<Event> {
    let query = format!("SELECT {COLUMNS} FROM events WHERE id = $1");
    one(db, &query, &[&id], from_row).await
}

/// The events that a request selects.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    pub(crate) app: Option<String>,
    /// The apps whose stored events the caller sees. `None` also selects events without an app.
    pub(crate) visible: Option<Vec<String>>,
    pub(crate) types: Vec<String>,
    pub(crate) object_id: Option<String>,
}

/// A range of stored events: `after` < id < `before`, the newest `count`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Range {
    pub(crate) after: i64,
    pub(crate) before: i64,
    pub(crate) count: i64,
}

/// An estimate of an event's size, for which its data need not be read. Compression saves less than a factor of 100.
const SIZE: &str = "200 + coalesce(pg_column_size(data), 0)::bigint \
     * CASE WHEN pg_column_compression(data) IS NULL THEN 1 ELSE 32 END";

/// The IDs and sizes of stored events, the newest first.
pub(crate) async fn keys(db: &impl Db, filter: &Filter, range: Range) -> Result<Vec<(i64, i64)>> {
    let query = format!(
        "SELECT id, {SIZE} FROM events WHERE id > $1 AND id < $2 \
         AND ($3::text IS NULL OR app_id = $3::text::uuid) \
         AND (cardinality($4::text[]) = 0 OR object_type = ANY($4)) \
         AND ($7::text[] IS NULL OR app_id = ANY($7::text[]::uuid[])) \
         AND ($5::text IS NULL OR object_id = $5) ORDER BY id DESC LIMIT $6"
    );
    let values = params! {
        range.after, range.before, filter.app, filter.types, filter.object_id, range.count, filter.visible,
    };
    uncached::all(db, &query, values, key_and_size).await
}

/// The events with these IDs, in that order.
pub(crate) async fn page(db: kit_pg::Client, ids: Vec<i64>) -> Result<Vec<Event>> {
    let query = format!(
        "SELECT {COLUMNS} FROM unnest($1::bigint[]) WITH ORDINALITY AS page (key, position) \
         JOIN events ON id = key ORDER BY position"
    );
    all(&db, &query, &[&ids], from_row).await
}

/// The id of the newest event; 0 when there is none.
pub(crate) async fn newest_id(db: &impl Db) -> Result<i64> {
    scalar(db, "SELECT coalesce(max(id), 0) FROM events", &[]).await
}

/// Events after an id, oldest first.
pub(crate) async fn after(db: &impl Db, id: i64, limit: i64) -> Result<Vec<Event>> {
    let query = format!("SELECT {COLUMNS} FROM events WHERE id > $1 ORDER BY id LIMIT $2");
    all(db, &query, &[&id, &limit], from_row).await
}

/// An event of the table, read with [`COLUMNS`].
fn from_row(row: &Row) -> Result<Event> {
    Ok(Event {
        id: row.try_get("id")?,
        app: rows::maybe(row, "app_id")?,
        object_type: rows::maybe(row, "object_type")?,
        object_id: rows::text(row, "object_id")?,
        data: EVENT_DATA.json(row)?,
        created_at: rows::maybe_time(row, "created_at")?,
    })
}

pub(crate) async fn newest_backup(db: &impl Db) -> Result<ClusterBackup> {
    let query = "SELECT data FROM events WHERE object_type = $1 ORDER BY id DESC LIMIT 1";
    let found = db.query_opt(query, &[&EventType::ClusterBackup.as_str()]).await?;
    let Jsonb(backup) = found.ok_or(Error::NotFound)?.try_get("data")?;
    Ok(backup)
}

/// The current record of a backup.
pub(crate) async fn backup(db: &impl Db, id: &str) -> Result<Option<ClusterBackup>> {
    let query = "SELECT data FROM events WHERE object_type = $1 AND object_id = $2 \
         ORDER BY id DESC LIMIT 1";
    let values = params! { EventType::ClusterBackup.as_str(), id };
    first(db, query, values, |row| rows::json(row, "data")).await
}

/// When the last stored backup that contains any of these resources began.
pub(crate) async fn last_backup_of(db: &impl Db, resources: &[&str]) -> Result<Option<Timestamp>> {
    let query = "SELECT data FROM events WHERE object_type = $1 AND data -> 'resources' ?| $2 \
         AND NOT data ? 'awaits_outcome' ORDER BY id DESC LIMIT 1";
    let values = params! { EventType::ClusterBackup.as_str(), resources };
    let backup = first(db, query, values, |row| rows::json::<ClusterBackup>(row, "data")).await?;
    Ok(backup.and_then(|backup| backup.created_at))
}
