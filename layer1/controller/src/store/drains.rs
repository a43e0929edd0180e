//! Queries of drains. Those of deleted apps are skipped: stored data may still have them.

use std::collections::BTreeMap;

use controller_api::Timestamp;
use kit_egress::{Headers, Url};
use kit_ids::AppId;
use kit_pg::Row;
use serde_json::Value;

use super::change::Change;
use super::encryption::columns::{DRAIN_HEADERS, DRAIN_SINK, DRAIN_URL};
use super::{Db, all, execute, one, rows, scalar};
use crate::error::{Error, Result};

const COLUMNS: &str =
    "id::text AS id, app_id::text AS app_id, format, url, headers, ca, sink, created_at";
const IS_LIVE: &str =
    "NOT EXISTS (SELECT 1 FROM apps WHERE apps.id = app_id AND deleted_at IS NOT NULL)";
/// The condition for an optional app in `$1`.
const OF_APP: &str = "app_id IS NOT DISTINCT FROM $1::text::uuid";

/// Serializes the creation of drains, for the limits.
const CREATION_LOCK: i64 = 0x6472_6169_6e31;
/// Held while a controller sends the drains to the hosts.
const DISTRIBUTION_LOCK: i64 = 0x6472_6169_6e32;

/// Where and how a drain sends. It has no `Debug`, because it contains secrets.
pub(crate) struct Destination {
    pub(crate) format: String,
    pub(crate) url: Url,
    pub(crate) headers: Headers,
    /// Empty for the default CAs.
    pub(crate) ca: String,
    /// The config of a cluster sink.
    pub(crate) sink: Option<Value>,
}

pub(crate) struct StoredDrain {
    pub(crate) id: String,
    /// `None` for all apps.
    pub(crate) app: Option<AppId>,
    pub(crate) to: Destination,
    pub(crate) created_at: Timestamp,
}

pub(crate) async fn list(db: &impl Db) -> Result<Vec<StoredDrain>> {
    let query = format!("SELECT {COLUMNS} FROM drains WHERE {IS_LIVE} ORDER BY created_at, id");
    all(db, &query, &[], from_row).await
}

/// The drains of one app, or those for all apps. The oldest is first.
pub(crate) async fn of_app(db: &impl Db, app: Option<&AppId>) -> Result<Vec<StoredDrain>> {
    let query = format!("SELECT {COLUMNS} FROM drains WHERE {OF_APP} ORDER BY created_at, id");
    all(db, &query, &[&rows::text_of(app)], from_row).await
}

/// Waits for other creations, and returns the number of the cluster's drains.
pub(crate) async fn lock_and_count(change: &Change<'_>) -> Result<i64> {
    execute(change.tx(), "SELECT pg_advisory_xact_lock($1)", &[&CREATION_LOCK]).await?;
    scalar(change.tx(), &format!("SELECT count(*) FROM drains WHERE {IS_LIVE}"), &[]).await
}

/// The name of the app's team, and the number of drains of all its apps.
pub(crate) async fn count_of_team(db: &impl Db, app: &AppId) -> Result<(String, i64)> {
    let query = "SELECT coalesce(own.team, '') AS team, (SELECT count(*) FROM drains JOIN apps ON apps.id = app_id \
           WHERE apps.team = own.team AND apps.deleted_at IS NULL) AS count \
         FROM apps AS own WHERE own.id = $1::text::uuid";
    one(db, query, &[&app.as_str()], |row| Ok((row.try_get("team")?, row.try_get("count")?))).await
}

pub(crate) async fn insert(
    change: &Change<'_>,
    id: Option<&str>,
    app: Option<&AppId>,
    to: &Destination,
) -> Result<StoredDrain> {
    let query = format!(
        "INSERT INTO drains (id, app_id, format, url, headers, ca, sink) \
         VALUES (coalesce($1::text::uuid, gen_random_uuid()), $2::text::uuid, $3, $4, $5, $6, $7) \
         RETURNING {COLUMNS}"
    );
    let (app, url) = (rows::text_of(app), DRAIN_URL.encrypt_text(change, to.url.expose())?);
    let headers = DRAIN_HEADERS.encrypt(change, &to.headers)?;
    let sink = to.sink.as_ref().map(|sink| DRAIN_SINK.encrypt(change, sink)).transpose()?;
    one(change.tx(), &query, params! { id, app, to.format, url, headers, to.ca, sink }, from_row)
        .await
}

pub(crate) async fn delete(
    change: &Change<'_>,
    app: Option<&AppId>,
    id: &str,
) -> Result<StoredDrain> {
    let query =
        format!("DELETE FROM drains WHERE {OF_APP} AND id = $2::text::uuid RETURNING {COLUMNS}");
    let (app, id) = (rows::text_of(app), rows::uuid_form(id).ok_or(Error::NotFound)?);
    one(change.tx(), &query, params! { app, id }, from_row).await
}

/// The names of the apps whose lines go to a drain.
pub(crate) async fn app_names(db: &impl Db) -> Result<BTreeMap<AppId, String>> {
    let query = "SELECT id::text AS id, name FROM apps WHERE deleted_at IS NULL \
         AND (id IN (SELECT app_id FROM drains) OR EXISTS (SELECT 1 FROM drains WHERE app_id IS NULL))";
    let names: Vec<(AppId, String)> =
        all(db, query, &[], |row| Ok((rows::parsed(row, "id")?, rows::text(row, "name")?))).await?;
    Ok(names.into_iter().collect())
}

/// Takes the lock until `tx` ends; false if another controller has it. The database releases it if its holder freezes
/// or is cut off.
pub(crate) async fn try_lock_distribution(tx: &impl Db) -> Result<bool> {
    let query = "SELECT pg_try_advisory_xact_lock($1), \
         set_config('idle_in_transaction_session_timeout', '60s', true)";
    scalar(tx, query, &[&DISTRIBUTION_LOCK]).await
}

fn from_row(row: &Row) -> Result<StoredDrain> {
    Ok(StoredDrain {
        id: rows::text(row, "id")?,
        app: rows::maybe(row, "app_id")?,
        to: Destination {
            format: rows::text(row, "format")?,
            url: rows::parse("url", &DRAIN_URL.text(row)?)?,
            headers: DRAIN_HEADERS.json(row)?,
            ca: rows::text(row, "ca")?,
            sink: DRAIN_SINK.maybe_json(row)?,
        },
        created_at: rows::time(row, "created_at")?,
    })
}
