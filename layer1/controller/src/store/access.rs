//! The queries of authentication and authorization.

use access::{AppRef, Grant, Rights, Scope};
use chrono::{DateTime, Utc};
use kit_ids::AppId;
use kit_pg::Row;

use super::delegation::Principal;
use super::{Db, all, execute, first, rows, uncached};
use crate::error::Result;

/// The notification channel for changes of rights.
pub(crate) const ACCESS: &str = "access";

const APP_COLUMNS: &str = "id::text AS id, coalesce(team, '') AS team, \
     coalesce(meta ->> 'flynn-system-app' = 'true', false) AS is_system";

#[derive(Clone, Debug)]
pub(crate) struct Token {
    pub(crate) id: String,
    pub(crate) name: String,
    /// Whether a login created it.
    pub(crate) is_session: bool,
    /// None for a token that was created with a key.
    pub(crate) user: Option<User>,
    pub(crate) expires_at: Option<DateTime<Utc>>,
    /// On whose behalf a component uses it, if it was delegated.
    pub(crate) principal: Option<Principal>,
}

#[derive(Clone, Debug)]
pub(crate) struct User {
    pub(crate) id: String,
    pub(crate) email: String,
}

/// The columns of an app that decide access to it.
#[derive(Debug)]
pub(crate) struct AppOwner {
    pub(crate) id: AppId,
    team: String,
    is_system: bool,
}

impl AppOwner {
    pub(crate) fn as_app_ref(&self) -> AppRef<'_> {
        AppRef { id: &self.id, team: &self.team, is_system: self.is_system }
    }
}

/// The valid token with this digest, and its rights. Updates the time of its last use at most once a minute.
pub(crate) async fn token(db: &impl Db, digest: &[u8]) -> Result<Option<(Token, Rights)>> {
    let query = "SELECT t.id::text AS id, t.name, t.is_session, t.expires_at, t.principal, t.user_id::text AS user_id, u.email, \
           t.team AS limit_team, t.app_id::text AS limit_app, t.role AS limit_role, \
           g.team, g.app_id::text AS app, g.role, \
           coalesce(t.last_used_at < now() - interval '1 minute', true) AS is_stale \
         FROM tokens t LEFT JOIN users u ON u.id = t.user_id LEFT JOIN grants g ON g.user_id = t.user_id \
         WHERE t.digest = $1 AND (t.expires_at IS NULL OR t.expires_at > now())";
    let found = db.query(&db.prepare_cached(query).await?, &[&digest]).await?;
    let Some(row) = found.first() else { return Ok(None) };
    let user = row.try_get::<_, Option<String>>("user_id")?.zip(row.try_get("email")?);
    let token = Token {
        id: rows::text(row, "id")?,
        name: rows::text(row, "name")?,
        is_session: row.try_get("is_session")?,
        user: user.map(|(id, email)| User { id, email }),
        expires_at: row.try_get("expires_at")?,
        principal: rows::maybe_json(row, "principal")?,
    };
    let grants = if token.user.is_some() {
        let grants = found.iter().filter_map(|row| grant(row, ["team", "app", "role"]).transpose());
        grants.collect::<Result<_>>()?
    } else {
        Rights::all().grants
    };
    let limit = grant(row, ["limit_team", "limit_app", "limit_role"])?;
    if row.try_get("is_stale")? {
        let update = "UPDATE tokens SET last_used_at = now() WHERE id IN ( \
             SELECT id FROM tokens WHERE digest = $1 FOR NO KEY UPDATE SKIP LOCKED)";
        // Reads must keep working while the database refuses writes.
        if let Err(error) = execute(db, update, &[&digest]).await {
            tracing::warn!(?error, "cannot record the use of a token");
        }
    }
    Ok(Some((token, Rights { grants, limit })))
}

/// Reads the columns of a grant's team, app and role. None if the role is null.
pub(super) fn grant(row: &Row, [team, app, role]: [&'static str; 3]) -> Result<Option<Grant>> {
    let scope = match (row.try_get(team)?, rows::maybe(row, app)?) {
        (_, Some(app)) => Scope::App(app),
        (Some(team), None) => Scope::Team(team),
        (None, None) => Scope::Cluster,
    };
    Ok(rows::maybe(row, role)?.map(|role| Grant { scope, role }))
}

/// An app, even if it was deleted.
pub(crate) async fn app(db: &impl Db, id: &AppId) -> Result<Option<AppOwner>> {
    let query = format!("SELECT {APP_COLUMNS} FROM apps WHERE id = $1::text::uuid");
    first(db, &query, &[&id.as_str()], app_from_row).await
}

/// The existing apps that any of these grants covers.
pub(crate) async fn apps_in_scope(db: &impl Db, grants: &[Grant]) -> Result<Vec<AppOwner>> {
    let (is_cluster, teams, apps) = scopes(grants);
    let query = format!(
        "SELECT {APP_COLUMNS} FROM apps WHERE deleted_at IS NULL \
         AND ($1 OR team = ANY($2) OR id = ANY($3::text[]::uuid[]))"
    );
    uncached::all(db, &query, params! { is_cluster, teams, apps }, app_from_row).await
}

/// The apps that have stored events, including deleted ones.
pub(crate) async fn apps_with_events(db: &impl Db) -> Result<Vec<AppOwner>> {
    let query = format!(
        "SELECT {APP_COLUMNS} FROM apps WHERE EXISTS (SELECT 1 FROM events WHERE app_id = apps.id)"
    );
    all(db, &query, &[], app_from_row).await
}

fn app_from_row(row: &Row) -> Result<AppOwner> {
    Ok(AppOwner {
        id: rows::parsed(row, "id")?,
        team: rows::text(row, "team")?,
        is_system: row.try_get("is_system")?,
    })
}

/// Whether a grant is for the cluster, and the teams and apps of the others.
pub(super) fn scopes(grants: &[Grant]) -> (bool, Vec<&str>, Vec<&str>) {
    let (mut is_cluster, mut teams, mut apps) = (false, Vec::new(), Vec::new());
    for grant in grants {
        match &grant.scope {
            Scope::Cluster => is_cluster = true,
            Scope::Team(team) => teams.push(team.as_str()),
            Scope::App(app) => apps.push(app.as_str()),
        }
    }
    (is_cluster, teams, apps)
}
