//! Queries of groups and their members. An app whose team differs from its group's, as it may in stored data,
//! is not a member.

use controller_api::Group;
use kit_ids::{AppId, GroupId};
use kit_pg::Row;

use super::change::Change;
use super::{Db, execute, first, one, rows, scalar, uncached};
use crate::error::{Error, Result};

const COLUMNS: &str = "id::text AS id, name, team, created_at, \
     (SELECT jsonb_agg(jsonb_build_object('app', apps.id, 'app_name', apps.name, 'names', short_names) \
        ORDER BY apps.name) \
      FROM apps WHERE group_id = groups.id AND apps.team = groups.team AND deleted_at IS NULL) AS members";

/// The groups whose team or one of whose apps is in the scope of any of the grants.
pub(crate) async fn list(db: &impl Db, grants: &[access::Grant]) -> Result<Vec<Group>> {
    let (is_cluster, teams, apps) = super::access::scopes(grants);
    let query = format!(
        "SELECT {COLUMNS} FROM groups WHERE $1 OR team = ANY($2) \
         OR id IN (SELECT group_id FROM apps WHERE apps.id = ANY($3::text[]::uuid[])) ORDER BY name"
    );
    uncached::all(db, &query, params! { is_cluster, teams, apps }, from_row).await
}

pub(crate) async fn find(db: &impl Db, id_or_name: &str) -> Result<Group> {
    if id_or_name.contains('\0') {
        return Err(Error::NotFound);
    }
    let query = format!("SELECT {COLUMNS} FROM groups WHERE name = $1 OR id = $2::text::uuid");
    one(db, &query, &[&id_or_name, &rows::uuid_form(id_or_name)], from_row).await
}

/// Locks the group's membership, and reads it afterwards. This lock comes before that of an app.
pub(crate) async fn lock(change: &Change<'_>, id: &GroupId) -> Result<Group> {
    let query = "SELECT 1 FROM groups WHERE id = $1::text::uuid FOR NO KEY UPDATE";
    execute(change.tx(), query, &[&id.as_str()]).await?;
    find(change.tx(), id.as_str()).await
}

/// Counts the team's groups. No other change adds one until this change ends.
pub(crate) async fn lock_and_count(change: &Change<'_>, team: &str) -> Result<i64> {
    change.lock(&format!("groups:{team}")).await?;
    count(change.tx(), team).await
}

pub(crate) async fn count(db: &impl Db, team: &str) -> Result<i64> {
    scalar(db, "SELECT count(*) FROM groups WHERE team = $1", &[&team]).await
}

/// Returns `None` if the name is taken.
pub(crate) async fn insert(change: &Change<'_>, name: &str, team: &str) -> Result<Option<Group>> {
    let query = format!(
        "INSERT INTO groups (name, team) VALUES ($1, $2) ON CONFLICT DO NOTHING RETURNING {COLUMNS}"
    );
    first(change.tx(), &query, &[&name, &team], from_row).await
}

pub(crate) async fn delete(change: &Change<'_>, id: &GroupId) -> Result<()> {
    execute(change.tx(), "DELETE FROM groups WHERE id = $1::text::uuid", &[&id.as_str()]).await
}

pub(crate) async fn set_membership(
    change: &Change<'_>,
    app: &AppId,
    group: Option<&GroupId>,
    names: &[String],
) -> Result<()> {
    let query = "UPDATE apps SET group_id = $2::text::uuid, short_names = $3, updated_at = now() \
         WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { app.as_str(), rows::text_of(group), names }).await
}

fn from_row(row: &Row) -> Result<Group> {
    Ok(Group {
        id: rows::parsed(row, "id")?,
        name: rows::text(row, "name")?,
        team: rows::text(row, "team")?,
        members: rows::maybe_json(row, "members")?.unwrap_or_default(),
        created_at: rows::time(row, "created_at")?,
    })
}
