//! Queries of deleted compose projects, and what is kept of them.

use std::collections::BTreeMap;

use controller_api::write_only::Values;
use controller_api::{
    App, ComposeSource, Consent, DeletedComposeProject, NewSchedule, Release, Resource, Route,
    ScalingPolicy,
};
use kit_ids::{GroupId, OperationId, ReleaseId, VolumeId};
use kit_pg::Row;
use serde::{Deserialize, Serialize};

use super::Definition;
use crate::error::Result;
use crate::store::change::Change;
use crate::store::encryption::columns::DELETED_PROJECT;
use crate::store::volumes::KEPT_DAYS;
use crate::store::{Db, execute, first, one, rows, uncached};

/// How many of a team's deleted projects are kept.
const KEPT_PER_TEAM: i64 = 100;

const COLUMNS: &str = "id::text AS id, name, team, deleted_at, kept_until";
/// The projects whose deletion has finished, and whose volumes still exist.
const RESTORABLE: &str = "group_id IS NULL AND kept_until > now()";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Contents {
    pub(crate) definition: Definition,
    /// The files of the latest `up`.
    pub(crate) source: Option<ComposeSource>,
    /// The keys are the names of services.
    pub(crate) apps: BTreeMap<String, SavedApp>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedApp {
    pub(crate) app: App,
    pub(crate) release: Option<Release>,
    pub(crate) write_only: Values,
    /// The ID and the label of each volume.
    pub(crate) volumes: Vec<(VolumeId, String)>,
    pub(crate) databases: Vec<SavedDatabase>,
    pub(crate) routes: Vec<Route>,
    /// Those that are not part of the release.
    pub(crate) schedules: Vec<NewSchedule>,
    pub(crate) policies: BTreeMap<String, ScalingPolicy>,
    /// Only the consents that are valid until they are removed.
    pub(crate) consents: Vec<Consent>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SavedDatabase {
    /// With the credentials that it had, which a restore replaces.
    pub(crate) resource: Resource,
    pub(crate) is_owner: bool,
}

/// The databases that a service waits for, and the release that then gets their new credentials.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Restoring {
    pub(crate) databases: Vec<SavedDatabase>,
    pub(crate) release: Option<ReleaseId>,
}

/// The operation that has saved a project whose deletion has not finished, and what it has saved.
pub(crate) async fn unfinished(
    db: &impl Db,
    group: &GroupId,
) -> Result<Option<(OperationId, Contents)>> {
    let query =
        "SELECT id::text AS id, contents FROM deleted_projects WHERE group_id = $1::text::uuid";
    first(db, query, &[&group.as_str()], id_and_contents).await
}

fn id_and_contents(row: &Row) -> Result<(OperationId, Contents)> {
    Ok((rows::parsed(row, "id")?, DELETED_PROJECT.json(row)?))
}

/// Restarts the retention period of the volumes of a service that is deleted already.
pub(crate) async fn keep_volumes(change: &Change<'_>, saved: &SavedApp) -> Result<()> {
    let query = "UPDATE volumes SET kept_until = now() + make_interval(days => $3) \
         WHERE app_id = $1::text::uuid AND id = ANY($2::text[]::uuid[]) AND kept_until > now()";
    let ids = Vec::from_iter(saved.volumes.iter().map(|(id, _)| id.to_string()));
    execute(change.tx(), query, params! { rows::text_of(saved.app.id.as_ref()), ids, KEPT_DAYS })
        .await
}

/// Also deletes the team's oldest ones.
pub(crate) async fn insert(
    change: &Change<'_>,
    id: &OperationId,
    (group, team): (&GroupId, &str),
    contents: &Contents,
) -> Result<()> {
    let query = "WITH expired AS (DELETE FROM deleted_projects WHERE id IN (SELECT id FROM deleted_projects \
           WHERE team = $4 ORDER BY deleted_at DESC OFFSET $8)) \
         INSERT INTO deleted_projects (id, group_id, name, team, contents, artifacts, kept_until) \
         VALUES ($1::text::uuid, $2::text::uuid, $3, $4, $5, $6::text[]::uuid[], now() + make_interval(days => $7))";
    let releases = contents.apps.values().filter_map(|it| it.release.as_ref());
    let artifacts = Vec::from_iter(releases.flat_map(|it| rows::texts(&it.artifacts)));
    let encrypted = DELETED_PROJECT.encrypt(change, contents)?;
    let values = params! {
        id.as_str(), group.as_str(), contents.definition.project, team, encrypted, artifacts, KEPT_DAYS,
        KEPT_PER_TEAM - 1,
    };
    execute(change.tx(), query, values).await
}

/// Forgets a deletion that did not finish.
pub(crate) async fn discard(change: &Change<'_>, group: &GroupId) -> Result<()> {
    let query = "DELETE FROM deleted_projects WHERE group_id = $1::text::uuid";
    execute(change.tx(), query, &[&group.as_str()]).await
}

/// Those of the teams in the scope of any of the grants, the latest first.
pub(crate) async fn list(
    db: &impl Db,
    grants: &[access::Grant],
) -> Result<Vec<DeletedComposeProject>> {
    let (is_cluster, teams, _) = crate::store::access::scopes(grants);
    let query = format!(
        "SELECT {COLUMNS} FROM deleted_projects WHERE {RESTORABLE} AND ($1 OR team = ANY($2)) \
         ORDER BY deleted_at DESC"
    );
    uncached::all(db, &query, params! { is_cluster, teams }, from_row).await
}

pub(crate) async fn find(db: &impl Db, id: &OperationId) -> Result<DeletedComposeProject> {
    let query = format!(
        "SELECT {COLUMNS} FROM deleted_projects WHERE id = $1::text::uuid AND {RESTORABLE}"
    );
    one(db, &query, &[&id.as_str()], from_row).await
}

/// Deletes the record and returns its contents, so that a project is restored once.
pub(crate) async fn take(change: &Change<'_>, id: &OperationId) -> Result<Contents> {
    let query = "DELETE FROM deleted_projects WHERE id = $1::text::uuid RETURNING contents";
    one(change.tx(), query, &[&id.as_str()], |row| DELETED_PROJECT.json(row)).await
}

fn from_row(row: &Row) -> Result<DeletedComposeProject> {
    Ok(DeletedComposeProject {
        id: rows::parsed(row, "id")?,
        name: rows::text(row, "name")?,
        team: rows::text(row, "team")?,
        deleted_at: rows::time(row, "deleted_at")?,
        kept_until: rows::time(row, "kept_until")?,
    })
}
