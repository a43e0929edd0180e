//! Queries of grants, and the lock and the filter that all account tables share.

use access::{Role, Scope};
use controller_api::Grant;
use kit_pg::Row;

use super::change::Change;
use super::{Db, all, execute, first, one, rows, scalar, uncached};
use crate::error::Result;

const LOCK: i64 = 0x6163_636f_756e_7473;

/// The grants of deleted apps stay for an hour, so that their holders can read the last events. They are not listed.
const SELECT: &str = "SELECT email, grants.team, apps.name AS app, role, grants.created_at FROM grants \
     JOIN users ON users.id = user_id LEFT JOIN apps ON apps.id = app_id WHERE apps.deleted_at IS NULL";
const OF_USER_AND_SCOPE: &str = "user_id = $1::text::uuid AND grants.team IS NOT DISTINCT FROM $2 \
     AND app_id IS NOT DISTINCT FROM $3::text::uuid";

/// Selects grants, tokens or invitations by their scope or their user.
#[derive(Debug, Default)]
pub(crate) struct Filter {
    pub(crate) all: bool,
    pub(crate) teams: Vec<String>,
    /// The IDs of the apps.
    pub(crate) apps: Vec<String>,
    /// The ID of the user.
    pub(crate) user: Option<String>,
}

impl Filter {
    /// The condition for `table`, with the fields as parameters 1 to 4.
    pub(super) fn condition(table: &str, user_column: &str) -> String {
        format!(
            "($1 OR {table}.team = ANY($2) OR {table}.app_id = ANY($3::text[]::uuid[]) \
             OR {table}.{user_column} = $4::text::uuid)"
        )
    }
}

/// The columns `team` and `app_id` of a scope.
pub(super) fn columns(scope: &Scope) -> (Option<&str>, Option<&str>) {
    match scope {
        Scope::Cluster => (None, None),
        Scope::Team(team) => (Some(team), None),
        Scope::App(app) => (None, Some(app.as_str())),
    }
}

/// Reads the columns `team` and `app_id`.
pub(super) fn scope(row: &Row) -> Result<Scope> {
    let team: Option<String> = row.try_get("team")?;
    let app = rows::maybe(row, "app_id")?.map(Scope::App);
    Ok(app.or(team.map(Scope::Team)).unwrap_or(Scope::Cluster))
}

/// Serializes all changes of users, teams, grants, invitations and tokens. Take it before any other lock.
pub async fn lock(change: &Change<'_>) -> Result<()> {
    execute(change.tx(), "SELECT pg_advisory_xact_lock($1)", &[&LOCK]).await
}

pub(crate) async fn list(db: &impl Db, filter: &Filter) -> Result<Vec<Grant>> {
    let condition = Filter::condition("grants", "user_id");
    let query = format!("{SELECT} AND {condition} ORDER BY email, grants.team, apps.name");
    uncached::all(
        db,
        &query,
        params! { filter.all, filter.teams, filter.apps, filter.user },
        from_row,
    )
    .await
}

pub(crate) async fn of_scope(db: &impl Db, scope: &Scope) -> Result<Vec<Grant>> {
    let query = format!(
        "{SELECT} AND grants.team IS NOT DISTINCT FROM $1 \
         AND app_id IS NOT DISTINCT FROM $2::text::uuid ORDER BY email"
    );
    let (team, app) = columns(scope);
    all(db, &query, params! { team, app }, from_row).await
}

pub(crate) async fn of_user(db: &impl Db, user: &str) -> Result<Vec<access::Grant>> {
    let query =
        "SELECT team, app_id::text AS app_id, role FROM grants WHERE user_id = $1::text::uuid";
    all(db, query, &[&user], |row| {
        Ok(access::Grant { scope: scope(row)?, role: rows::parsed(row, "role")? })
    })
    .await
}

/// The role of the user's grant on exactly this scope.
pub(crate) async fn role(db: &impl Db, user: &str, scope: &Scope) -> Result<Option<Role>> {
    let query = format!("SELECT role FROM grants WHERE {OF_USER_AND_SCOPE}");
    let (team, app) = columns(scope);
    first(db, &query, params! { user, team, app }, |row| rows::parsed(row, "role")).await
}

pub(crate) async fn set(
    change: &Change<'_>,
    user: &str,
    scope: &Scope,
    role: Role,
) -> Result<Grant> {
    let query = "INSERT INTO grants (user_id, team, app_id, role) \
         VALUES ($1::text::uuid, $2, $3::text::uuid, $4) \
         ON CONFLICT (user_id, team, app_id) DO UPDATE SET role = $4, mapped_role = NULL";
    let (team, app) = columns(scope);
    execute(change.tx(), query, params! { user, team, app, role.as_str() }).await?;
    let query = format!("{SELECT} AND {OF_USER_AND_SCOPE}");
    one(change.tx(), &query, params! { user, team, app }, from_row).await
}

pub(crate) async fn delete(change: &Change<'_>, user: &str, scope: &Scope) -> Result<()> {
    let query = format!("DELETE FROM grants WHERE {OF_USER_AND_SCOPE}");
    let (team, app) = columns(scope);
    execute(change.tx(), &query, params! { user, team, app }).await
}

/// Deletes what would leave a former member access to a team's apps: the user's grants on them, and the invitations to the
/// team and its apps that the user has received or issued. Returns the apps of the grants.
pub(crate) async fn leave_team(change: &Change<'_>, user: &str, team: &str) -> Result<Vec<String>> {
    let query = "DELETE FROM invitations WHERE role IS NOT NULL \
         AND (team = $2 OR app_id IN (SELECT id FROM apps WHERE apps.team = $2)) \
         AND (inviter_id = $1::text::uuid OR email IN (SELECT email FROM users WHERE users.id = $1::text::uuid))";
    execute(change.tx(), query, params! { user, team }).await?;

    let query = "WITH removed AS (DELETE FROM grants USING apps \
           WHERE user_id = $1::text::uuid AND apps.id = app_id AND apps.team = $2 RETURNING apps.name, apps.deleted_at) \
         SELECT name::text AS name FROM removed WHERE deleted_at IS NULL ORDER BY name";
    all(change.tx(), query, params! { user, team }, |row| rows::text(row, "name")).await
}

/// The name and the team of each app of a team's or an app's scope.
pub(crate) async fn apps_in(db: &impl Db, scope: &Scope) -> Result<Vec<(String, String)>> {
    let query = "SELECT name::text AS name, team FROM apps \
         WHERE deleted_at IS NULL AND (team = $1 OR id = $2::text::uuid)";
    let (team, app) = columns(scope);
    all(db, query, params! { team, app }, |row| {
        Ok((rows::text(row, "name")?, rows::text(row, "team")?))
    })
    .await
}

pub(crate) async fn count_cluster_admins(db: &impl Db) -> Result<i64> {
    scalar(db, "SELECT count(*) FROM grants WHERE team IS NULL AND app_id IS NULL", &[]).await
}

fn from_row(row: &Row) -> Result<Grant> {
    Ok(Grant {
        user: rows::text(row, "email")?,
        team: row.try_get("team")?,
        app: row.try_get("app")?,
        role: rows::parsed(row, "role")?,
        created_at: rows::time(row, "created_at")?,
    })
}
