//! Queries of apps. A deleted app keeps its row until `retention` purges it.

use std::collections::BTreeMap;

use controller_api::{App, Strategy};
use kit_ids::AppId;
use kit_pg::{Json as Jsonb, Row};

use super::change::Change;
use super::{Db, Keys, PAGE, all, execute, exists, key_and_size, one, rows, single_row, uncached};
use crate::error::{Error, Result};

const COLUMNS: &str = "id::text AS id, name, meta, strategy, release_id::text AS release_id, \
     deploy_timeout, created_at, updated_at, former_names, coalesce(nullif(team, 'default'), '') AS team, private, \
     (SELECT jsonb_build_object('id', own.id, 'name', own.name, 'names', apps.short_names, 'dotted_names', \
        ARRAY(SELECT short FROM apps AS peer, unnest(peer.short_names) AS short \
          WHERE peer.group_id = own.id AND peer.deleted_at IS NULL AND short LIKE '%.%' ORDER BY short)) \
      FROM groups AS own WHERE own.id = apps.group_id AND own.team = apps.team) AS membership";

/// The parts of an app that can be changed.
pub(crate) struct Changes {
    pub(crate) meta: Option<BTreeMap<String, String>>,
    pub(crate) strategy: Option<Strategy>,
    pub(crate) deploy_timeout: Option<i32>,
}

/// The apps in the scopes `$1` to `$3`, the newest first.
const IN_SCOPES: &str = "FROM apps WHERE deleted_at IS NULL \
     AND ($1 OR team = ANY($2) OR id = ANY($3::text[]::uuid[])) ORDER BY created_at DESC";

/// The apps in the scope of any of the grants.
pub(crate) async fn list(db: &impl Db, grants: &[access::Grant]) -> Result<Vec<App>> {
    let (is_cluster, teams, apps) = super::access::scopes(grants);
    let query = format!("SELECT {COLUMNS} {IN_SCOPES}");
    uncached::all(db, &query, params! { is_cluster, teams, apps }, from_row).await
}

/// The keys of [`list`].
pub(crate) async fn keys(db: &impl Db, grants: &[access::Grant]) -> Result<Keys> {
    let (is_cluster, teams, apps) = super::access::scopes(grants);
    let query = format!("SELECT id::text, octet_length(apps::text)::bigint {IN_SCOPES}");
    uncached::all(db, &query, params! { is_cluster, teams, apps }, key_and_size).await
}

/// The apps with these IDs, in that order.
pub(crate) async fn page(db: kit_pg::Client, ids: Vec<String>) -> Result<Vec<App>> {
    let query = format!(
        "SELECT {COLUMNS} FROM {PAGE} JOIN apps ON id = key WHERE deleted_at IS NULL ORDER BY position"
    );
    uncached::all(&db, &query, &[&ids], from_row).await
}

/// The names of the teams that an app can belong to.
pub(crate) async fn teams(db: &impl Db) -> Result<Vec<String>> {
    all(db, "SELECT name FROM teams ORDER BY name", &[], |row| rows::text(row, "name")).await
}

/// The apps with these IDs.
pub(crate) async fn with_ids(db: &impl Db, ids: &[String]) -> Result<Vec<App>> {
    let query = format!(
        "SELECT {COLUMNS} FROM apps WHERE deleted_at IS NULL AND id = ANY($1::text[]::uuid[])"
    );
    all(db, &query, &[&ids], from_row).await
}

pub(crate) async fn with_meta(db: &impl Db, key: &str, value: &str) -> Result<Vec<App>> {
    let query =
        format!("SELECT {COLUMNS} FROM apps WHERE deleted_at IS NULL AND meta ->> $1::text = $2");
    all(db, &query, &[&key, &value], from_row).await
}

/// The apps whose metadata has this key, the oldest first.
pub(super) async fn having_meta(db: &impl Db, key: &'static str) -> Result<Vec<App>> {
    // A prepared statement with the key as a parameter could not use a partial index.
    let query = format!(
        "SELECT {COLUMNS} FROM apps WHERE deleted_at IS NULL AND meta ? '{key}' ORDER BY created_at"
    );
    all(db, &query, &[], from_row).await
}

pub(crate) async fn update(change: &Change<'_>, id: &AppId, changes: &Changes) -> Result<()> {
    let query = "UPDATE apps SET meta = coalesce($2, meta), strategy = coalesce($3, strategy), \
         deploy_timeout = coalesce($4, deploy_timeout), \
         updated_at = CASE WHEN $5 THEN updated_at ELSE now() END WHERE id = $1::text::uuid";
    let meta = changes.meta.as_ref().map(Jsonb);
    let strategy = changes.strategy.map(Strategy::as_str);
    let is_empty = meta.is_none() && strategy.is_none() && changes.deploy_timeout.is_none();
    let values = params! { id.as_str(), meta, strategy, changes.deploy_timeout, is_empty };
    execute(change.tx(), query, values).await
}

tokio::task_local! {
    static PINNED: Option<(String, AppId)>;
}

/// During `work`, [`find`] resolves this name to this app, even if it is renamed.
///
/// The guard pins the `{app}` of a request's path to the app on which it has checked the caller's role. A client can
/// delay its request body until another team has taken the name, so the name must not be resolved again. A task-local
/// value covers every handler, but not the tasks that a handler spawns: give those the app's ID.
pub(crate) fn with_pinned_name<F: Future>(
    pin: Option<(String, AppId)>,
    work: F,
) -> impl Future<Output = F::Output> {
    PINNED.scope(pin, work)
}

/// Lets work in another task keep the current request's pinned name.
pub(crate) fn keep_pinned_name<F: Future>(work: F) -> impl Future<Output = F::Output> {
    with_pinned_name(PINNED.try_with(Clone::clone).ok().flatten(), work)
}

/// An app by its ID, its name, or the name that [`with_pinned_name`] has pinned to it.
pub(crate) async fn find(db: &impl Db, id_or_name: &str) -> Result<App> {
    let query = format!(
        "SELECT {COLUMNS} FROM apps WHERE deleted_at IS NULL \
         AND (name = $1 OR id = $2::text::uuid) ORDER BY name = $1 LIMIT 1"
    );
    if id_or_name.contains('\0') {
        return Err(Error::NotFound);
    }
    let pinned =
        PINNED.try_with(Clone::clone).ok().flatten().filter(|(name, _)| name == id_or_name);
    let id_or_name = pinned.as_ref().map_or(id_or_name, |(_, id)| id.as_str());
    one(db, &query, &[&id_or_name, &rows::uuid_form(id_or_name)], from_row).await
}

pub(crate) async fn find_id(db: &impl Db, id_or_name: &str) -> Result<AppId> {
    id(&find(db, id_or_name).await?)
}

/// The id of a stored app.
pub(crate) fn id(app: &App) -> Result<AppId> {
    app.id.clone().ok_or(Error::NotFound)
}

pub(crate) async fn insert(change: &Change<'_>, app: App) -> Result<App> {
    let query = "INSERT INTO apps (id, name, meta, strategy, deploy_timeout, team, private) \
         VALUES (coalesce($1::text::uuid, gen_random_uuid()), $2, $3, $4, $5, $6, $7) \
         RETURNING id::text AS id, created_at, updated_at, coalesce(nullif(team, 'default'), '') AS team";
    let strategy = app.strategy.unwrap_or(Strategy::AllAtOnce).as_str();
    let id = rows::text_of(app.id.as_ref());
    let team = app.team_name();
    let values =
        params! { id, app.name, Jsonb(&app.meta), strategy, app.deploy_timeout, team, app.private };
    let row = write_name(change, &app.name, query, values).await?;
    Ok(App {
        id: Some(rows::parsed(&row, "id")?),
        created_at: rows::maybe_time(&row, "created_at")?,
        updated_at: rows::maybe_time(&row, "updated_at")?,
        former_names: Vec::new(),
        group: None,
        team: rows::text(&row, "team")?,
        ..app
    })
}

/// Renames a locked app, also in the records of the resources that it has removed.
pub(crate) async fn rename(change: &Change<'_>, app: &App, name: &str) -> Result<App> {
    let query = format!(
        "UPDATE apps SET name = $2, former_names = array_remove(former_names, $2) || name, \
         updated_at = now() WHERE id = $1::text::uuid RETURNING {COLUMNS}"
    );
    let id = id(app)?;
    let row = write_name(change, name, &query, params! { id.as_str(), name }).await?;
    let removed = "UPDATE resources SET used_by = array_replace(used_by, $2, $3) \
         WHERE $2 = ANY(used_by) AND deleted_at > (SELECT created_at FROM apps WHERE id = $1::text::uuid)";
    execute(change.tx(), removed, params! { id.as_str(), app.name, name }).await?;
    from_row(&row)
}

/// Runs a query that gives an app a name, unless another app has or had it.
async fn write_name(
    change: &Change<'_>,
    name: &str,
    query: &str,
    values: super::Params<'_>,
) -> Result<Row> {
    let row = match single_row(change.tx(), query, values).await {
        Err(kit_pg::PgError::Unique { constraint }) if constraint == "apps_name" => {
            let text = format!("application {name:?} already exists");
            return Err(kit_http::ApiError::object_exists(text).into());
        }
        other => other?,
    };
    // The unique index made the query wait for a concurrent rename, so this check must come second.
    let Some(owner) = renamed_to(change.tx(), name).await? else { return Ok(row) };
    let text = format!(
        "the name {name:?} is reserved until app {owner:?} is deleted: it is a former name of that app, whose \
         services and domains may still use it. Choose another name"
    );
    Err(kit_http::ApiError::conflict(text).into())
}

/// The current name of the app that had this name before.
pub(crate) async fn renamed_to(db: &impl Db, name: &str) -> Result<Option<String>> {
    if name.contains('\0') {
        return Ok(None);
    }
    let query = "SELECT name FROM apps WHERE $1 = ANY(former_names) AND deleted_at IS NULL LIMIT 1";
    super::first(db, query, &[&name], |row| rows::text(row, "name")).await
}

fn from_row(row: &Row) -> Result<App> {
    Ok(App {
        id: Some(rows::parsed(row, "id")?),
        name: rows::text(row, "name")?,
        meta: rows::json(row, "meta")?,
        strategy: rows::maybe(row, "strategy")?,
        release: rows::maybe(row, "release_id")?,
        deploy_timeout: row.try_get("deploy_timeout")?,
        created_at: rows::maybe_time(row, "created_at")?,
        updated_at: rows::maybe_time(row, "updated_at")?,
        former_names: row.try_get("former_names")?,
        team: rows::text(row, "team")?,
        private: row.try_get("private")?,
        group: rows::maybe_json(row, "membership")?,
    })
}

pub(crate) async fn delete(change: &Change<'_>, id: &AppId) -> Result<()> {
    for query in [
        "UPDATE apps SET release_id = NULL, deleted_at = now() WHERE id = $1::text::uuid",
        "DELETE FROM app_resources WHERE app_id = $1::text::uuid",
        "DELETE FROM kept_builds WHERE app_id = $1::text::uuid",
        "DELETE FROM compose_services WHERE app_id = $1::text::uuid",
        "DELETE FROM consents WHERE app_id = $1::text::uuid",
        "DELETE FROM drains WHERE app_id = $1::text::uuid",
        "DELETE FROM schedules WHERE app_id = $1::text::uuid",
        "DELETE FROM runs WHERE app_id = $1::text::uuid",
    ] {
        execute(change.tx(), query, &[&id.as_str()]).await?;
    }
    Ok(())
}

pub(crate) async fn is_name_taken(db: &impl Db, name: &str) -> Result<bool> {
    let query = "SELECT 1 FROM apps WHERE (name = $1 OR $1 = ANY(former_names)) \
         AND deleted_at IS NULL LIMIT 1";
    exists(db, query, &[&name]).await
}

/// An app by id, even if it was deleted.
pub(crate) async fn find_any(db: &impl Db, id: &str) -> Result<App> {
    let query = format!("SELECT {COLUMNS} FROM apps WHERE id = $1::text::uuid");
    from_row(&single_row(db, &query, &[&id]).await?)
}

/// Like [`find_any`], for several apps.
pub(super) async fn find_all(db: &impl Db, ids: &[&str]) -> Result<BTreeMap<String, App>> {
    let query = format!("SELECT {COLUMNS} FROM apps WHERE id = ANY($1::text[]::uuid[])");
    let read = |row: &Row| Ok((rows::text(row, "id")?, from_row(row)?));
    Ok(uncached::all(db, &query, &[&ids], read).await?.into_iter().collect())
}

/// Takes the lock that a later event of the app needs. Deployments lock the app before a release, so a change that locks
/// a release and has events must call this first.
pub(crate) async fn lock_for_events(change: &Change<'_>, app: &AppId) -> Result<()> {
    let query = "SELECT 1 FROM apps WHERE id = $1::text::uuid FOR KEY SHARE";
    execute(change.tx(), query, &[&app.as_str()]).await
}

/// Locks the app, so that deployments and scale requests of one app follow each other, and reads it again: it may
/// have changed while the lock was awaited.
pub(crate) async fn lock(change: &Change<'_>, app: &AppId) -> Result<App> {
    // `FOR UPDATE` also blocks the app's events, whose writers hold the lock of all events. Waiting could close a
    // deadlock, whose victim may be the other transaction.
    let query = match change.is_rehearsal() {
        true => "SELECT 1 FROM apps WHERE id = $1::text::uuid FOR NO KEY UPDATE NOWAIT",
        false => "SELECT 1 FROM apps WHERE id = $1::text::uuid FOR UPDATE",
    };
    execute(change.tx(), query, &[&app.as_str()]).await?;
    find(change.tx(), app.as_str()).await
}
