//! Queries of resources and their links to apps.

use std::collections::BTreeMap;

use appliance_api::provider::{LOCALE_VARIABLE, UNNAMED_LOCALE};
use controller_api::resource_variables::{MIN_GENERATED_LENGTH, password_in};
use controller_api::{DatabaseEngine, EventType, META_SYSTEM_APP, Provider, Resource};
use kit_ids::{AppId, ProviderId, ResourceId};
use kit_pg::Row;

use super::change::{Change, Op};
use super::encryption::columns::RESOURCE_ENV;
use super::{Db, Params, all, apps, execute, one, releases, rows, team_servers, uncached};
use crate::error::{Error, Result};

const SELECT: &str = "SELECT resources.id::text AS id, provider_id::text AS provider_id, external_id, env, \
     owner_id::text AS owner_id, \
     resources.created_at, ARRAY(SELECT app_id::text FROM app_resources \
       WHERE resource_id = resources.id ORDER BY created_at DESC, index) AS apps FROM resources";

/// A resource, and the app whose admins manage it.
#[derive(Clone, Debug)]
pub(crate) struct Owned {
    pub(crate) resource: Resource,
    /// It may have been detached or deleted. `None` if the resource was never attached.
    pub(crate) owner: Option<AppId>,
}

impl Owned {
    /// The attached apps and the owner.
    pub(crate) fn apps(&self) -> impl Iterator<Item = &AppId> {
        self.resource.apps.iter().chain(&self.owner)
    }
}

pub(crate) async fn of_provider(db: &impl Db, id: &ProviderId) -> Result<Vec<Resource>> {
    select(db, "provider_id = $1::text::uuid", &[&id.as_str()]).await
}

/// The resources of a provider that these apps have or own. `None` selects all.
pub(crate) async fn list_owned(
    db: &impl Db,
    provider: Option<&ProviderId>,
    apps: Option<Vec<String>>,
) -> Result<Vec<Owned>> {
    select_owned(db, provider, apps, None).await
}

/// The resources of these apps whose user, database or Redis server is named in one of `values`. No others are
/// decrypted.
pub(crate) async fn list_mentioned(
    db: &impl Db,
    apps: Option<Vec<String>>,
    values: &[&str],
) -> Result<Vec<Owned>> {
    let mut names = Vec::new();
    for value in values {
        let words = value.split(|it: char| !it.is_ascii_alphanumeric() && it != '-');
        let words = words.filter(|word| Some(*word) != password_in(value));
        let words = words.map(|word| word.trim_start_matches("redis-"));
        names.extend(words.filter(|word| word.len() >= MIN_GENERATED_LENGTH));
    }
    select_owned(db, None, apps, Some(names)).await
}

/// `names` are parts of external IDs, which are `/databases/USER:NAME` or `/clusters/UUID`.
async fn select_owned(
    db: &impl Db,
    provider: Option<&ProviderId>,
    apps: Option<Vec<String>>,
    names: Option<Vec<&str>>,
) -> Result<Vec<Owned>> {
    let query = format!(
        "{SELECT} WHERE deleted_at IS NULL AND ($1::text IS NULL OR provider_id = $1::text::uuid) \
         AND ($2::text[] IS NULL OR owner_id = ANY($2::text[]::uuid[]) \
           OR id IN (SELECT resource_id FROM app_resources WHERE app_id = ANY($2::text[]::uuid[]))) \
         AND ($3::text[] IS NULL OR string_to_array(replace(external_id, ':', '/'), '/') && $3::text[]) \
         ORDER BY created_at DESC"
    );
    let provider = rows::text_of(provider);
    uncached::all(db, &query, params! { provider, apps, names }, owned_from_row).await
}

pub(crate) async fn of_app(db: &impl Db, app: &AppId) -> Result<Vec<Resource>> {
    let used = "id IN (SELECT resource_id FROM app_resources WHERE app_id = $1::text::uuid)";
    select(db, used, &[&app.as_str()]).await
}

/// The names of the apps that used a resource when it was last removed.
pub(crate) async fn former_apps(
    db: &impl Db,
    provider: &ProviderId,
    external_id: &str,
) -> Result<Vec<String>> {
    let query = "SELECT used_by FROM resources WHERE provider_id = $1::text::uuid \
         AND external_id = $2 AND deleted_at IS NOT NULL ORDER BY deleted_at DESC LIMIT 1";
    let read = |row: &Row| Ok(row.try_get::<_, Vec<String>>("used_by")?);
    Ok(super::first(db, query, &[&provider.as_str(), &external_id], read)
        .await?
        .unwrap_or_default())
}

pub(crate) async fn update_env(change: &Change<'_>, id: &str, resource: &Resource) -> Result<()> {
    let query = "UPDATE resources SET env = $2, server = $3::text, former_servers = CASE \
           WHEN server IS NOT DISTINCT FROM $3::text THEN former_servers \
           ELSE jsonb_path_query_array(jsonb_build_object('server', server, 'until', clock_timestamp()) \
             || former_servers, '$[0 to 49]') END \
         WHERE id = $1::text::uuid AND deleted_at IS NULL";
    let server = team_servers::named_by(change.tx(), resource).await?;
    execute(change.tx(), query, &[&id, &RESOURCE_ENV.encrypt(change, &resource.env)?, &server])
        .await
}

/// The locale of a PostgreSQL database.
pub(crate) fn locale(resource: &Resource) -> Option<&str> {
    let is_postgres = resource.env.contains_key(DatabaseEngine::POSTGRES.marker);
    resource.env.get(LOCALE_VARIABLE).map(String::as_str).or(is_postgres.then_some(UNNAMED_LOCALE))
}

pub(crate) async fn delete(change: &Change<'_>, resource: &Resource) -> Result<()> {
    let id = rows::text_of(resource.id.as_ref());
    // The credentials in `env` are no longer valid. Point-in-time recovery still needs the locale.
    let kept = locale(resource).map(|it| (LOCALE_VARIABLE.to_owned(), it.to_owned()));
    let env = RESOURCE_ENV.encrypt(change, &BTreeMap::from_iter(kept))?;
    let forget = "UPDATE resources SET deleted_at = now(), env = $2, \
           former_servers = former_servers #- '{0,checksums}', used_by = ARRAY( \
           SELECT name FROM app_resources JOIN apps ON apps.id = app_id \
           WHERE resource_id = resources.id ORDER BY name) WHERE id = $1::text::uuid";
    change.tx().execute(forget, &[&id, &env]).await?;
    let unlink = "DELETE FROM app_resources WHERE resource_id = $1::text::uuid";
    execute(change.tx(), unlink, &[&id]).await
}

pub(crate) async fn unlink(change: &Change<'_>, id: &str, app: &AppId) -> Result<()> {
    let query =
        "DELETE FROM app_resources WHERE resource_id = $1::text::uuid AND app_id = $2::text::uuid";
    if change.tx().execute(query, &[&id, &app.as_str()]).await? == 0 {
        return Err(Error::NotFound);
    }
    Ok(())
}

pub(crate) async fn find(db: &impl Db, id: &ResourceId) -> Result<Owned> {
    let query = format!("{SELECT} WHERE deleted_at IS NULL AND id = $1::text::uuid");
    one(db, &query, &[&id.as_str()], owned_from_row).await
}

/// The current record of a resource, which is another one if it was removed and restored.
pub(crate) async fn find_again(db: &impl Db, resource: &Resource) -> Result<Owned> {
    find_external(db, resource.provider.as_ref(), &resource.external_id).await
}

pub(crate) async fn find_external(
    db: &impl Db,
    provider: Option<&ProviderId>,
    external_id: &str,
) -> Result<Owned> {
    let query = format!(
        "{SELECT} WHERE deleted_at IS NULL AND provider_id = $1::text::uuid AND external_id = $2"
    );
    one(db, &query, &[&rows::text_of(provider), &external_id], owned_from_row).await
}

/// The last record of a removed resource, unless it was restored since.
pub(crate) async fn find_removed(
    db: &impl Db,
    provider: &ProviderId,
    external_id: &str,
) -> Result<Owned> {
    let query = format!(
        "{SELECT} WHERE deleted_at IS NOT NULL AND id = (SELECT id FROM resources \
           WHERE provider_id = $1::text::uuid AND external_id = $2 ORDER BY deleted_at DESC LIMIT 1)"
    );
    one(db, &query, &[&provider.as_str(), &external_id], owned_from_row).await
}

/// The last record of one of an engine's databases, even if it was removed. Its external ID is `/databases/USER:NAME`.
pub(crate) async fn find_database(db: &impl Db, provider: &str, name: &str) -> Result<Owned> {
    let query = format!(
        "{SELECT} WHERE provider_id IN (SELECT id FROM providers WHERE name = $1 AND deleted_at IS NULL) \
         AND substring(external_id FROM '^/databases/[^:]+:(.+)$') = $2 ORDER BY deleted_at DESC LIMIT 1"
    );
    one(db, &query, &[&provider, &name], owned_from_row).await
}

/// The team's server of a resource, even if that was removed.
pub(crate) async fn server_of(db: &impl Db, id: &ResourceId) -> Result<Option<String>> {
    let (query, id) = ("SELECT server FROM resources WHERE id = $1::text::uuid", id.as_str());
    let found =
        super::first(db, query, &[&id], |row| Ok(row.try_get::<_, Option<String>>(0)?)).await?;
    Ok(found.flatten())
}

/// The team's server that had a resource at a time. `None` for a shared server.
pub(crate) async fn server_at(
    db: &impl Db,
    id: &ResourceId,
    at: chrono::DateTime<chrono::Utc>,
) -> Result<Option<String>> {
    let query = "SELECT stay ->> 'server' AS server FROM resources, jsonb_array_elements(former_servers || \
           jsonb_build_object('server', server, 'until', 'infinity')) AS stay \
         WHERE id = $1::text::uuid AND (stay ->> 'until')::timestamptz > $2 \
         ORDER BY (stay ->> 'until')::timestamptz LIMIT 1";
    let id = id.as_str();
    let values = params! { id, at };
    let found = super::first(db, query, values, |row| Ok(row.try_get::<_, Option<String>>(0)?));
    Ok(found.await?.flatten())
}

/// The name of an app, even if it was deleted.
pub(crate) async fn app_name(db: &impl Db, app: &AppId) -> Result<String> {
    Ok(apps::find_any(db, app.as_str()).await?.name)
}

async fn select(db: &impl Db, condition: &str, values: Params<'_>) -> Result<Vec<Resource>> {
    let query =
        format!("{SELECT} WHERE deleted_at IS NULL AND {condition} ORDER BY created_at DESC");
    all(db, &query, values, from_row).await
}

/// Stores a resource and its apps.
pub(crate) async fn insert(change: &mut Change<'_>, resource: Resource) -> Result<Resource> {
    let query = "INSERT INTO resources (id, provider_id, external_id, env, server) \
         VALUES (coalesce($1::text::uuid, gen_random_uuid()), $2::text::uuid, $3, $4, $5) \
         RETURNING id::text AS id, created_at";
    let (id, provider) =
        (rows::text_of(resource.id.as_ref()), rows::text_of(resource.provider.as_ref()));
    let env = RESOURCE_ENV.encrypt(change, &resource.env)?;
    let server = team_servers::named_by(change.tx(), &resource).await?;
    let values = params! { id, provider, resource.external_id, env, server };
    let row = change.tx().query_one(query, values).await?;
    let id = Some(rows::parsed(&row, "id")?);
    let resource = Resource { id, created_at: rows::maybe_time(&row, "created_at")?, ..resource };
    link(change, &resource, &resource.apps).await?;
    announce(change, EventType::Resource, &resource)?;
    Ok(resource)
}

/// Gives a restored resource the former servers of its last record, so that its last move can still be undone.
pub(crate) async fn inherit_moves(change: &Change<'_>, restored: &Resource) -> Result<()> {
    let query = "UPDATE resources SET former_servers = coalesce((SELECT former_servers FROM resources AS removed \
           WHERE (removed.provider_id, removed.external_id) = (resources.provider_id, resources.external_id) \
             AND removed.server IS NOT DISTINCT FROM resources.server AND removed.deleted_at IS NOT NULL \
           ORDER BY removed.deleted_at DESC LIMIT 1), '[]') WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&rows::text_of(restored.id.as_ref())]).await
}

pub(crate) async fn link(change: &Change<'_>, resource: &Resource, apps: &[AppId]) -> Result<()> {
    let query =
        "INSERT INTO app_resources (app_id, resource_id) VALUES ($1::text::uuid, $2::text::uuid)";
    let id = rows::text_of(resource.id.as_ref());
    for app in apps {
        let known = apps::find_id(change.tx(), app.as_str()).await;
        if matches!(known, Err(Error::NotFound)) {
            return Err(Error::field("apps", format!("{app} does not exist")));
        }
        change.tx().execute(query, &[&app.as_str(), &id]).await?;
    }
    Ok(())
}

/// One event per app, or one without an app.
pub(crate) fn announce(
    change: &mut Change<'_>,
    kind: EventType,
    resource: &Resource,
) -> Result<()> {
    let id = rows::text_of(resource.id.as_ref()).unwrap_or_default();
    if resource.apps.is_empty() {
        return change.announce(None, kind, id, Op::Other, resource);
    }
    for app in &resource.apps {
        change.announce(Some(app), kind, &id, Op::Other, resource)?;
    }
    Ok(())
}

fn owned_from_row(row: &Row) -> Result<Owned> {
    Ok(Owned { resource: from_row(row)?, owner: rows::maybe(row, "owner_id")? })
}

fn from_row(row: &Row) -> Result<Resource> {
    let apps: Vec<String> = row.try_get("apps")?;
    Ok(Resource {
        id: Some(rows::parsed(row, "id")?),
        provider: Some(rows::parsed(row, "provider_id")?),
        external_id: rows::text(row, "external_id")?,
        env: RESOURCE_ENV.json(row)?,
        apps: apps.iter().filter_map(|id| id.parse().ok()).collect(),
        created_at: rows::maybe_time(row, "created_at")?,
    })
}

/// Each app that uses a resource with this external id, with the variables of that resource.
pub(crate) async fn users(
    db: &impl Db,
    external_id: &str,
) -> Result<Vec<(AppId, BTreeMap<String, String>)>> {
    let query = "SELECT app_id::text AS app_id, env FROM resources \
         JOIN app_resources ON resource_id = resources.id \
         WHERE external_id = $1 AND deleted_at IS NULL";
    all(db, query, &[&external_id], |row| {
        Ok((rows::parsed(row, "app_id")?, RESOURCE_ENV.json(row)?))
    })
    .await
}

/// The names of the apps that use each database.
pub(crate) async fn apps_by_database(db: &impl Db) -> Result<BTreeMap<String, Vec<String>>> {
    let query = "SELECT DISTINCT resources.env ->> 'PGDATABASE', apps.name::text FROM resources \
         JOIN app_resources ON resource_id = resources.id JOIN apps ON apps.id = app_id \
         WHERE resources.env ->> 'PGDATABASE' IS NOT NULL AND apps.deleted_at IS NULL ORDER BY 2";
    let mut apps = BTreeMap::<String, Vec<String>>::new();
    for row in db.query(query, &[]).await? {
        apps.entry(row.try_get(0)?).or_default().push(row.try_get(1)?);
    }
    Ok(apps)
}

/// The names of the apps that a resource is attached to, and of users' apps whose current release has its password.
pub(crate) async fn app_names(
    db: &impl Db,
    resource: &Resource,
    password: Option<&String>,
) -> Result<Vec<String>> {
    let query = "SELECT name::text FROM apps \
         WHERE apps.deleted_at IS NULL AND (apps.id IN ( \
           SELECT app_resources.app_id FROM app_resources JOIN resources ON resources.id = resource_id \
           WHERE external_id = $1 AND provider_id = $2::text::uuid AND resources.deleted_at IS NULL) \
         OR apps.meta ->> $3::text IS DISTINCT FROM 'true' \
           AND apps.release_id = ANY($4::text[]::uuid[])) ORDER BY 1";
    let copies = releases::containing(db, password.cloned().as_slice()).await?;
    let provider = rows::text_of(resource.provider.as_ref());
    let values = params! { resource.external_id, provider, META_SYSTEM_APP, copies };
    uncached::all(db, query, values, |row| rows::text(row, "name")).await
}

pub(crate) async fn is_stored(
    db: &impl Db,
    provider: &Provider,
    external_id: &str,
) -> Result<bool> {
    let query = "SELECT 1 FROM resources \
         WHERE provider_id = $1::text::uuid AND external_id = $2 AND deleted_at IS NULL";
    super::exists(db, query, &[&rows::text_of(provider.id.as_ref()), &external_id]).await
}
