//! Queries of the database servers of teams. A server's only record is its app.

use std::time::Duration;

use controller_api::{
    App, META_DATABASE_PROVIDER, META_DATABASE_REMOVED, META_DATABASE_SERVER,
    META_DATABASE_TEMPLATE, META_SYSTEM_APP, Provider, Resource, Volume,
};
use kit_ids::{AppId, ResourceId};

use super::change::Change;
use super::encryption::columns::OPERATION_PROGRESS;
use super::operations::{Progress, Stage};
use super::{Db, all, apps, execute, exists, first, rows};
use crate::error::Result;

/// Serializes the choice, the creation and the deletion of servers.
const LOCK: i64 = 0x7365_7276_6572;

/// A resource on a team's server.
#[derive(Debug)]
pub(crate) struct Placed {
    pub(crate) id: String,
    /// The name of its provider.
    pub(crate) provider: String,
    pub(crate) external_id: String,
    pub(crate) server: String,
}

pub(crate) async fn lock(change: &Change<'_>) -> Result<()> {
    execute(change.tx(), "SELECT pg_advisory_xact_lock($1)", &[&LOCK]).await
}

/// All servers, including those that are being deleted, the oldest first.
pub(crate) async fn list(db: &impl Db) -> Result<Vec<App>> {
    let mut found = apps::having_meta(db, META_DATABASE_SERVER).await?;
    found.retain(App::is_team_server);
    Ok(found)
}

/// The templates of a provider that have a release.
pub(crate) async fn templates(db: &impl Db, provider: &str) -> Result<Vec<App>> {
    let mut found = apps::having_meta(db, META_DATABASE_TEMPLATE).await?;
    found.retain(|app| {
        app.is_server_template()
            && app.database_provider() == Some(provider)
            && app.release.is_some()
    });
    Ok(found)
}

/// The server that a resource's variables name, if it is one of its provider. Its row stays locked against deletion.
pub(super) async fn named_by(db: &impl Db, resource: &Resource) -> Result<Option<String>> {
    let Some(name) = resource.database_service() else { return Ok(None) };
    let query = format!(
        "SELECT apps.name FROM apps JOIN providers ON providers.name = apps.meta ->> '{META_DATABASE_PROVIDER}' \
         WHERE apps.name = $1 AND providers.id = $2::text::uuid AND apps.deleted_at IS NULL \
           AND apps.meta ->> '{META_SYSTEM_APP}' = 'true' AND apps.meta ? '{META_DATABASE_SERVER}' \
         FOR KEY SHARE OF apps"
    );
    let provider = rows::text_of(resource.provider.as_ref());
    first(db, &query, params! { name, provider }, |row| rows::text(row, "name")).await
}

/// The server in the last record of a resource, even if it was removed.
pub(crate) async fn of_resource(
    db: &impl Db,
    provider: &Provider,
    external_id: &str,
) -> Result<Option<String>> {
    if external_id.contains('\0') {
        return Ok(None);
    }
    let query = "SELECT server FROM resources WHERE provider_id = $1::text::uuid AND external_id = $2 \
         ORDER BY deleted_at DESC LIMIT 1";
    let provider = rows::text_of(provider.id.as_ref());
    let read = |row: &kit_pg::Row| Ok(row.try_get::<_, Option<String>>("server")?);
    Ok(first(db, query, params! { provider, external_id }, read).await?.flatten())
}

/// The resources on a server, without the removed ones.
pub(crate) async fn resources(db: &impl Db, server: &str) -> Result<Vec<ResourceId>> {
    let query = "SELECT id::text AS id FROM resources WHERE server = $1 AND deleted_at IS NULL ORDER BY created_at";
    all(db, query, &[&server], |row| rows::parsed(row, "id")).await
}

/// For each resource on a server, the name of the app that has had it longest. `None` selects the provider's shared server.
pub(crate) async fn first_apps(
    db: &impl Db,
    provider: &str,
    server: Option<&str>,
) -> Result<Vec<String>> {
    let query = "SELECT apps.name FROM resources JOIN providers ON providers.id = provider_id \
         JOIN apps ON apps.id = coalesce((SELECT app_id FROM app_resources WHERE resource_id = resources.id \
           ORDER BY app_resources.created_at LIMIT 1), owner_id) \
         WHERE providers.name = $1 AND server IS NOT DISTINCT FROM $2::text \
           AND resources.deleted_at IS NULL AND apps.deleted_at IS NULL";
    all(db, query, params! { provider, server }, |row| rows::text(row, "name")).await
}

/// The servers of the resources that these apps have. `None` selects all apps.
pub(crate) async fn used_by(db: &impl Db, apps: Option<Vec<String>>) -> Result<Vec<String>> {
    let query = "SELECT DISTINCT server FROM resources JOIN app_resources ON resource_id = resources.id \
         WHERE server IS NOT NULL AND deleted_at IS NULL \
           AND ($1::text[] IS NULL OR app_id = ANY($1::text[]::uuid[]))";
    super::uncached::all(db, query, params! { apps }, |row| rows::text(row, "server")).await
}

/// The apps that have a resource on each server.
pub(crate) async fn attached_apps(db: &impl Db) -> Result<host_api::AttachedApps> {
    let query = "SELECT server, app_id::text AS app FROM resources JOIN app_resources ON resource_id = resources.id \
         WHERE server IS NOT NULL AND deleted_at IS NULL";
    let links = all(db, query, &[], |row| {
        Ok((rows::text(row, "server")?, rows::parsed::<AppId>(row, "app")?))
    });
    let mut attached = host_api::AttachedApps::new();
    for (server, app) in links.await? {
        attached.entry(server).or_default().insert(app);
    }
    Ok(attached)
}

const PLACED: &str = "SELECT resources.id::text AS id, providers.name AS provider, external_id, server \
     FROM resources JOIN providers ON providers.id = provider_id WHERE server IS NOT NULL";

/// The resources on the servers of teams, or only the one with this ID.
pub(crate) async fn placed(db: &impl Db, id: Option<&str>) -> Result<Vec<Placed>> {
    let query = format!(
        "{PLACED} AND resources.deleted_at IS NULL AND ($1::text IS NULL OR resources.id = $1::text::uuid)"
    );
    super::uncached::all(db, &query, params! { id }, placed_from_row).await
}

/// The last records of the resources that were removed from the servers of teams within `age`, and not restored.
pub(crate) async fn removed(db: &impl Db, age: Duration) -> Result<Vec<Placed>> {
    let query = format!(
        "{PLACED} AND resources.deleted_at > now() - make_interval(secs => $1) \
         AND NOT EXISTS (SELECT 1 FROM resources AS later WHERE later.provider_id = resources.provider_id \
           AND later.external_id = resources.external_id \
           AND (later.deleted_at IS NULL OR later.deleted_at > resources.deleted_at))"
    );
    all(db, &query, &[&age.as_secs_f64()], placed_from_row).await
}

fn placed_from_row(row: &kit_pg::Row) -> Result<Placed> {
    Ok(Placed {
        id: rows::text(row, "id")?,
        provider: rows::text(row, "provider")?,
        external_id: rows::text(row, "external_id")?,
        server: rows::text(row, "server")?,
    })
}

/// Records that a server was chosen for a new database.
pub(crate) async fn touch(db: &impl Db, server: &AppId) -> Result<()> {
    let query = "UPDATE apps SET updated_at = now() WHERE id = $1::text::uuid";
    execute(db, query, &[&server.as_str()]).await
}

/// Whether a database may be on its way to or from a server: it was chosen within `recent`, or an unfinished operation
/// names it. An operation or a restore of its team that started before it was last chosen may not have recorded that yet.
pub(crate) async fn is_awaited(db: &impl Db, server: &AppId, recent: Duration) -> Result<bool> {
    let query = "SELECT 1 FROM apps WHERE id = $1::text::uuid AND (updated_at > now() - make_interval(secs => $2) \
           OR EXISTS (SELECT 1 FROM restores WHERE finished_at IS NULL AND restores.created_at <= apps.updated_at \
             AND coalesce(restores.team = apps.team, true)))";
    if exists(db, query, params! { server.as_str(), recent.as_secs_f64() }).await? {
        return Ok(true);
    }
    let query = format!(
        "SELECT progress, server.name, \
           coalesce(owner.team = server.team AND operations.created_at <= server.updated_at, false) AS may_choose \
         FROM apps AS server, operations JOIN apps AS owner ON owner.id = operations.app_id \
         WHERE server.id = $1::text::uuid AND finished_at IS NULL \
           AND request ->> 'provider' = server.meta ->> '{META_DATABASE_PROVIDER}'"
    );
    let is_concerned = |row: &kit_pg::Row| {
        let progress: Progress = OPERATION_PROGRESS.json(row)?;
        let moving =
            progress.moving.iter().flat_map(|it| [it.source.as_deref(), it.target.as_deref()]);
        let former = progress.before.as_ref().and_then(Resource::database_service);
        let has_chosen = progress.stage != Stage::Provision
            || progress.server.is_some()
            || progress.moving.is_some();
        let name = rows::text(row, "name")?;
        Ok(moving.chain([progress.server.as_deref(), former]).any(|it| it == Some(&name))
            || !has_chosen && row.try_get::<_, bool>("may_choose")?)
    };
    Ok(all(db, &query, &[&server.as_str()], is_concerned).await?.contains(&true))
}

/// Sets or removes a key of a server's metadata. That does not count as choosing the server.
pub(crate) async fn set_meta(
    change: &Change<'_>,
    server: &AppId,
    key: &str,
    value: Option<&str>,
) -> Result<()> {
    let query = "UPDATE apps SET meta = (meta - $2::text) || jsonb_strip_nulls(jsonb_build_object($2::text, $3::text)) \
         WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { server.as_str(), key, value }).await
}

/// A data volume of a team's server.
#[derive(Debug)]
pub(crate) struct ServerVolume {
    pub(crate) server: String,
    pub(crate) volume: Volume,
    pub(crate) is_in_use: bool,
}

/// The volumes with a size of the servers with these names. A volume's record names its job only some time after the start.
pub(crate) async fn volumes(db: &impl Db, servers: &[&str]) -> Result<Vec<ServerVolume>> {
    let query = format!(
        "WITH own AS (SELECT volumes.*, apps.name AS server FROM volumes JOIN apps ON apps.id = app_id \
           WHERE apps.name = ANY($1) AND apps.deleted_at IS NULL AND type = 'data' AND state = 'created' \
             AND size > 0 AND NOT delete_on_stop AND decommissioned_at IS NULL) \
         SELECT {}, server, EXISTS (SELECT 1 FROM jobs WHERE jobs.app_id = own.app_id AND jobs.type = own.job_type \
           AND jobs.host_id = own.host_id AND jobs.state IN ('starting', 'up') \
           AND (jobs.uuid = own.job_id OR NOT EXISTS (SELECT 1 FROM own AS other WHERE other.job_id = jobs.uuid))) \
           AS is_in_use FROM own",
        super::volumes::COLUMNS
    );
    let read = |row: &kit_pg::Row| {
        Ok(ServerVolume {
            server: rows::text(row, "server")?,
            volume: super::volumes::from_row(row)?,
            is_in_use: row.try_get("is_in_use")?,
        })
    };
    super::uncached::all(db, &query, &[&servers], read).await
}

/// The release of a server's last deployment, if that has finished within `age`, with or without success.
pub(crate) async fn last_deployed(
    db: &impl Db,
    server: &AppId,
    age: Duration,
) -> Result<Option<String>> {
    let query = "SELECT new_release_id::text AS id FROM deployments WHERE app_id = $1::text::uuid \
         AND finished_at > now() - make_interval(secs => $2) ORDER BY created_at DESC LIMIT 1";
    first(db, query, params! { server.as_str(), age.as_secs_f64() }, |row| rows::text(row, "id"))
        .await
}

/// Marks a server for deletion. It moves to the team `default`, so that its own team can be deleted.
pub(crate) async fn mark_removed(change: &Change<'_>, server: &AppId) -> Result<()> {
    let query = format!(
        "UPDATE apps SET team = 'default', meta = meta || jsonb_build_object('{META_DATABASE_REMOVED}', $2::text) \
         WHERE id = $1::text::uuid"
    );
    let now = controller_api::Timestamp(chrono::Utc::now()).to_string();
    execute(change.tx(), &query, params! { server.as_str(), now }).await
}
