//! Queries of compose projects, their services and their revisions, and the stored forms of these.

pub(crate) mod deleted;
pub(crate) mod operations;
pub(crate) mod sources;

use std::collections::{BTreeMap, BTreeSet};

use compose_plan::{Desired, Service, Volume};
use controller_api::{ArtifactSource, ComposeDomain, ComposeRevision, ComposeServiceKind, Risk};
use kit_ids::{AppId, ArtifactId, GroupId, JobId, OperationId, ReleaseId, RouteId};
use kit_pg::{Json, Row};
use serde::{Deserialize, Serialize};

use super::change::Change;
use super::{Db, all, execute, exists, first, rows, uncached};
use crate::error::Result;
use crate::store::encryption::columns::{COMPOSE_SETTINGS, COMPOSE_STATE, COMPOSE_TARGET};

/// Metadata of a release: digests of the values that the project has given it.
pub(crate) const META_APPLIED: &str = "compose.applied";

/// How many of a project's revisions are kept.
const KEPT_REVISIONS: i64 = 10;

/// What a project keeps from one request to the next.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Settings {
    /// The secret from which a template's passwords are derived, and when it was drawn in Unix seconds.
    pub(crate) seed: String,
    pub(crate) seeded_at: i64,
    /// The origin of the template that has created the project.
    pub(crate) template: Option<String>,
    pub(crate) template_overrides: BTreeMap<String, String>,
    pub(crate) template_variables: BTreeMap<String, String>,
    pub(crate) domains: Vec<ComposeDomain>,
    /// The default revision of a rollback, from the start of an `up` or `rollback` until one completes.
    pub(crate) rollback_to: Option<u32>,
}

/// The state that an operation leads to, and that a revision records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Target {
    pub(crate) desired: Desired,
    /// The image of each service. It is empty in the target of `up`.
    pub(crate) artifacts: BTreeMap<String, ArtifactId>,
    /// The services of inactive profiles. They are still in the files, so they cannot be deleted.
    pub(crate) inactive: BTreeSet<String>,
    /// The services whose networks are all `internal`. Their apps need the consent `internet-access`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) internal: BTreeSet<String>,
    /// The password that a template gives the first HTTP routes of each service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) route_password: Option<String>,
    /// No revision has this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) partial: Option<Partial>,
}

/// The part of its target that an operation carries out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Partial {
    pub(crate) services: BTreeSet<String>,
    /// The operation ends when they have their images.
    pub(crate) images_only: bool,
    /// They are only scaled up: their releases and routes stay as they are.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) only_starts: bool,
    /// Services that run once, and get their release without being run.
    #[serde(default)]
    pub(crate) prepared: BTreeSet<String>,
    /// Running services that get a release for one-off jobs, which is not deployed. They are not in `services`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) one_off: BTreeSet<String>,
}

/// What the project has done with one service.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ServiceState {
    pub(crate) kind: ComposeServiceKind,
    /// The image reference, `build` or the provider, for display.
    pub(crate) label: String,
    pub(crate) is_orphan: bool,
    /// The provider of the managed database that the service is or was.
    pub(crate) provider: Option<String>,
    /// The provider's ID of that database. A removal and a restore keep it, and a fork replaces it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) external_id: Option<String>,
    /// The latest image, which may not be deployed yet.
    pub(crate) built: Option<Image>,
    pub(crate) deployed: Option<Deployed>,
    /// Whether it must be restarted, or run again, although its definition is unchanged.
    pub(crate) is_stale: bool,
    /// The `stop_first` that the app's strategy was last set for, even if that deployment has failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) stops_first: bool,
    /// The count before and after jobs exited that their restart policy does not replace. `up` starts them again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reduced: Option<(u32, u32)>,
    /// The routes that the project has added. It removes no others.
    pub(crate) routes: BTreeSet<RouteId>,
    /// What remains to be done for a service of a restored project, before any service starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) restoring: Option<deleted::Restoring>,
}

/// Everything from which a project is created again, besides the contents of its apps. Exports contain it, so fields
/// are only added, with defaults.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Definition {
    pub(crate) project: String,
    /// The cluster's domain at that time.
    pub(crate) domain: String,
    pub(crate) settings: Settings,
    pub(crate) services: BTreeMap<String, SavedService>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SavedService {
    /// The name that its app had.
    pub(crate) app: String,
    /// The short names in the project's group.
    pub(crate) names: Vec<String>,
    pub(crate) state: ServiceState,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Image {
    pub(crate) source: ArtifactSource,
    /// The images of other services that it was built from, by the words that name them in the Dockerfile.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) bases: BTreeMap<String, ArtifactId>,
    pub(crate) artifact: ArtifactId,
}

/// The definition of a service at its last successful deployment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Deployed {
    pub(crate) service: Service,
    /// The volumes that it mounts.
    pub(crate) volumes: BTreeMap<String, Volume>,
    pub(crate) artifact: ArtifactId,
    /// The operation that created the release. Later releases inherit it in their metadata.
    pub(crate) operation: OperationId,
}

pub(crate) async fn settings(db: &impl Db, group: &GroupId) -> Result<Option<Settings>> {
    let query = "SELECT settings FROM compose_projects WHERE group_id = $1::text::uuid";
    first(db, query, &[&group.as_str()], |row| COMPOSE_SETTINGS.json(row)).await
}

/// Creates the project if it does not exist.
pub(crate) async fn put(change: &Change<'_>, group: &GroupId, settings: &Settings) -> Result<()> {
    let query = "INSERT INTO compose_projects (group_id, settings) VALUES ($1::text::uuid, $2) \
         ON CONFLICT (group_id) DO UPDATE SET settings = $2";
    execute(
        change.tx(),
        query,
        params! { group.as_str(), COMPOSE_SETTINGS.encrypt(change, settings)? },
    )
    .await
}

pub(crate) async fn delete(change: &Change<'_>, group: &GroupId) -> Result<()> {
    let query = "DELETE FROM compose_projects WHERE group_id = $1::text::uuid";
    execute(change.tx(), query, &[&group.as_str()]).await
}

/// The names of the projects in the scope of any of the grants, or with a service in it.
pub(crate) async fn names(db: &impl Db, grants: &[access::Grant]) -> Result<Vec<String>> {
    let (is_cluster, teams, apps) = super::access::scopes(grants);
    let query = "SELECT name FROM groups JOIN compose_projects ON group_id = id WHERE $1 OR team = ANY($2) \
         OR id IN (SELECT group_id FROM compose_services WHERE app_id = ANY($3::text[]::uuid[])) ORDER BY name";
    uncached::all(db, query, params! { is_cluster, teams, apps }, |row| rows::text(row, "name"))
        .await
}

/// The services whose apps are still in the group. `with_definitions` also reads `built` and `deployed`, which can be large.
pub(crate) async fn services(
    db: &impl Db,
    group: &GroupId,
    with_definitions: bool,
) -> Result<Vec<(String, AppId, ServiceState)>> {
    let query = "SELECT services.name, app_id::text AS app_id, \
           CASE WHEN $2 THEN state ELSE state - 'deployed' - 'built' - 'restoring' - '$encrypted' END AS state \
         FROM compose_services AS services JOIN apps ON apps.id = app_id AND apps.group_id = services.group_id \
         WHERE services.group_id = $1::text::uuid AND deleted_at IS NULL";
    let read = |row: &Row| {
        let state = COMPOSE_STATE.required(row)?;
        Ok((rows::text(row, "name")?, rows::parsed(row, "app_id")?, state))
    };
    all(db, query, params! { group.as_str(), with_definitions }, read).await
}

/// The IDs and names of all projects.
pub(crate) async fn projects(db: &impl Db) -> Result<Vec<(GroupId, String)>> {
    let query = "SELECT id::text AS id, name FROM groups JOIN compose_projects ON group_id = id";
    let read = |row: &Row| Ok((rows::parsed(row, "id")?, rows::text(row, "name")?));
    uncached::all(db, query, &[], read).await
}

/// The services whose apps have a consent to the risk.
pub(crate) async fn consenting(
    db: &impl Db,
    group: &GroupId,
    risk: Risk,
) -> Result<BTreeSet<String>> {
    let query = "SELECT name FROM compose_services JOIN consents USING (app_id) \
         WHERE group_id = $1::text::uuid AND risk = $2 AND subject = '' AND (expires_at IS NULL OR expires_at > now())";
    let values = params! { group.as_str(), risk.as_str() };
    Ok(all(db, query, values, |row| rows::text(row, "name")).await?.into_iter().collect())
}

/// The name of the service that the app is, and whether that runs once.
pub(crate) async fn service_of(db: &impl Db, app: &AppId) -> Result<Option<(String, bool)>> {
    let query = "SELECT services.name, state ->> 'kind' = $2 AS runs_once \
         FROM compose_services AS services JOIN apps ON apps.id = app_id AND apps.group_id = services.group_id \
         WHERE app_id = $1::text::uuid";
    let read = |row: &Row| Ok((rows::text(row, "name")?, row.try_get("runs_once")?));
    first(db, query, params! { app.as_str(), ComposeServiceKind::Job.as_str() }, read).await
}

pub(crate) async fn put_service(
    change: &Change<'_>,
    group: &GroupId,
    name: &str,
    app: &AppId,
    state: &ServiceState,
) -> Result<()> {
    let query = "INSERT INTO compose_services (group_id, name, app_id, state) \
         VALUES ($1::text::uuid, $2, $3::text::uuid, $4) \
         ON CONFLICT (group_id, name) DO UPDATE SET app_id = excluded.app_id, state = $4";
    execute(
        change.tx(),
        query,
        params! { group.as_str(), name, app.as_str(), COMPOSE_STATE.encrypt(change, state)? },
    )
    .await
}

/// Forgets which resources these apps' services stand for. Their variables decide it again.
pub(crate) async fn forget_databases(change: &Change<'_>, apps: &[AppId]) -> Result<()> {
    let query = "UPDATE compose_services SET state = state - 'external_id' WHERE app_id = ANY($1::text[]::uuid[])";
    uncached::execute(change.tx(), query, &[&rows::texts(apps)]).await
}

/// Notes in [`ServiceState::reduced`] that an exit has reduced the app's count from `count` by one.
pub(crate) async fn note_exit(change: &Change<'_>, app: &AppId, count: u32) -> Result<()> {
    let query = "UPDATE compose_services SET state = state || jsonb_build_object('reduced', jsonb_build_array( \
           CASE WHEN (state -> 'reduced' ->> 1)::int8 = $2::int8 THEN (state -> 'reduced' ->> 0)::int8 ELSE $2::int8 END, \
           $2::int8 - 1)) \
         WHERE app_id = $1::text::uuid";
    execute(change.tx(), query, params! { app.as_str(), i64::from(count) }).await
}

pub(crate) async fn forget_exits(change: &Change<'_>, app: &AppId) -> Result<()> {
    let query =
        "UPDATE compose_services SET state = state - 'reduced' WHERE app_id = $1::text::uuid";
    execute(change.tx(), query, &[&app.as_str()]).await
}

/// The retained revisions, the newest first.
pub(crate) async fn revisions(db: &impl Db, group: &GroupId) -> Result<Vec<ComposeRevision>> {
    let query =
        "SELECT report FROM compose_revisions WHERE group_id = $1::text::uuid ORDER BY number DESC";
    all(db, query, &[&group.as_str()], |row| Ok(row.try_get::<_, Json<_>>("report")?.0)).await
}

pub(crate) async fn revision(db: &impl Db, group: &GroupId, number: u32) -> Result<Option<Target>> {
    let query = "SELECT target FROM compose_revisions WHERE group_id = $1::text::uuid AND number = $2::int8";
    first(db, query, params! { group.as_str(), i64::from(number) }, |row| COMPOSE_TARGET.json(row))
        .await
}

/// What the revisions have deployed, the newest first.
pub(crate) async fn desired_states(db: &impl Db, group: &GroupId) -> Result<Vec<Desired>> {
    let query =
        "SELECT target FROM compose_revisions WHERE group_id = $1::text::uuid ORDER BY number DESC";
    let targets: Vec<Target> =
        all(db, query, &[&group.as_str()], |row| COMPOSE_TARGET.json(row)).await?;
    Ok(targets.into_iter().map(|it| it.desired).collect())
}

/// The definitions that a service has in the revisions.
pub(crate) async fn definitions(db: &impl Db, group: &GroupId, name: &str) -> Result<Vec<Service>> {
    let states = desired_states(db, group).await?;
    Ok(states.into_iter().map(|mut it| it.services.remove(name).unwrap_or_default()).collect())
}

/// Also deletes the oldest revisions.
pub(crate) async fn add_revision(
    change: &Change<'_>,
    group: &GroupId,
    report: &ComposeRevision,
    target: &Target,
    releases: &[ReleaseId],
) -> Result<()> {
    let query = "WITH expired AS (DELETE FROM compose_revisions \
           WHERE group_id = $1::text::uuid AND number <= $2::int8 - $6::int8) \
         INSERT INTO compose_revisions (group_id, number, report, target, releases) \
         VALUES ($1::text::uuid, $2::int8, $3, $4, $5::text[]::uuid[])";
    let target = COMPOSE_TARGET.encrypt(change, target)?;
    let values = params! {
        group.as_str(), i64::from(report.number), Json(report), target, rows::texts(releases), KEPT_REVISIONS,
    };
    execute(change.tx(), query, values).await
}

/// The ports of all TCP and UDP routes but those of these apps.
pub(crate) async fn taken_ports(db: &impl Db, except: &[AppId]) -> Result<BTreeSet<u16>> {
    let query = "SELECT port::int4 AS port FROM routes \
         WHERE deleted_at IS NULL AND type <> 'http' AND parent_ref <> ALL($1)";
    let parents = Vec::from_iter(except.iter().map(super::routes::parent));
    let ports =
        uncached::all(db, query, &[&parents], |row| Ok(row.try_get::<_, i32>("port")?)).await?;
    Ok(ports.into_iter().filter_map(|port| u16::try_from(port).ok()).collect())
}

/// Whether a job of one of the app's formations is on a host.
pub(crate) async fn has_jobs(db: &impl Db, app: &AppId) -> Result<bool> {
    let query = "SELECT 1 FROM jobs WHERE app_id = $1::text::uuid AND type <> '' \
         AND state IN ('starting', 'up', 'stopping') LIMIT 1";
    exists(db, query, &[&app.as_str()]).await
}

/// The release's job that was started last, preferably one that has failed.
pub(crate) async fn last_job(db: &impl Db, release: &ReleaseId) -> Result<Option<JobId>> {
    let query = "SELECT cluster_id FROM jobs WHERE release_id = $1::text::uuid AND type <> '' AND cluster_id <> '' \
         ORDER BY coalesce(exit_status BETWEEN 1 AND 127, false) DESC, created_at DESC LIMIT 1";
    first(db, query, &[&release.as_str()], |row| rows::parsed(row, "cluster_id")).await
}
