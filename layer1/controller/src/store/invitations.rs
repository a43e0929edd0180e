//! Queries of invitations and password resets. Only the digest of a code is stored.

use access::{Role, Scope};
use chrono::{DateTime, Utc};
use controller_api::Invitation;
use kit_pg::Row;

use super::access::Token;
use super::change::Change;
use super::grants::{self, Filter, columns};
use super::{Db, execute, first, one, rows, scalar, uncached};
use crate::error::Result;

const SELECT: &str = "SELECT invitations.id::text AS id, email, invitations.team, apps.name AS app, \
     app_id::text AS app_id, role, inviter_id::text AS inviter_id, invited_by, invitations.created_at, \
     expires_at FROM invitations LEFT JOIN apps ON apps.id = app_id \
     WHERE apps.deleted_at IS NULL";

pub(crate) struct NewInvitation<'a> {
    pub(crate) email: &'a str,
    pub(crate) scope: &'a Scope,
    /// `None` for a password reset.
    pub(crate) role: Option<Role>,
    pub(crate) inviter_id: Option<&'a str>,
    pub(crate) invited_by: &'a str,
    /// The token or session that it is revoked with.
    pub(crate) credential: Option<&'a Token>,
    pub(crate) expires_at: DateTime<Utc>,
}

/// An invitation that has not expired.
pub(crate) struct Pending {
    pub(crate) invitation: Invitation,
    pub(crate) scope: Scope,
    /// `None` if a key created it.
    pub(crate) inviter_id: Option<String>,
}

/// The invitations that the filter selects. With `only`, at most the one with that ID.
pub(crate) async fn list(
    db: &impl Db,
    filter: &Filter,
    only: Option<&str>,
) -> Result<Vec<Invitation>> {
    let condition = Filter::condition("invitations", "inviter_id");
    let query = format!(
        "{SELECT} AND expires_at > now() AND {condition} \
         AND ($5::text IS NULL OR invitations.id = $5::text::uuid) ORDER BY invitations.created_at DESC"
    );
    let values = params! { filter.all, filter.teams, filter.apps, filter.user, only };
    uncached::all(db, &query, values, from_row).await
}

pub(crate) async fn with_digest(db: &impl Db, digest: &[u8]) -> Result<Option<Pending>> {
    first(db, &format!("{SELECT} AND expires_at > now() AND digest = $1"), &[&digest], |row| {
        let (invitation, scope) = (from_row(row)?, grants::scope(row)?);
        Ok(Pending { invitation, scope, inviter_id: row.try_get("inviter_id")? })
    })
    .await
}

/// Adds an invitation in place of the inviter's earlier one for the same address and scope, or a reset in place of
/// any earlier one. Deletes the inviter's expired invitations.
pub(crate) async fn replace(
    change: &Change<'_>,
    new: &NewInvitation<'_>,
    digest: &[u8],
) -> Result<Invitation> {
    let ((team, app), role) = (columns(new.scope), new.role.map(Role::as_str));
    let query = "DELETE FROM invitations WHERE email = $1 AND role IS NULL AND $4::text IS NULL \
         OR inviter_id IS NOT DISTINCT FROM $5::text::uuid AND (expires_at <= now() \
           OR email = $1 AND team IS NOT DISTINCT FROM $2 AND app_id IS NOT DISTINCT FROM $3::text::uuid \
             AND role IS NOT NULL AND $4::text IS NOT NULL)";
    execute(change.tx(), query, params! { new.email, team, app, role, new.inviter_id }).await?;
    let query = "INSERT INTO invitations (email, team, app_id, role, inviter_id, invited_by, \
           expires_at, digest, token_id, session_id) \
         VALUES ($1, $2, $3::text::uuid, $4, $5::text::uuid, $6, $7, $8, $9::text::uuid, $10::text::uuid)";
    let [token, session] = [false, true].map(|is_session| {
        new.credential.filter(|it| it.is_session == is_session).map(|it| it.id.as_str())
    });
    let values = params! {
        new.email, team, app, role, new.inviter_id, new.invited_by, new.expires_at, digest, token, session
    };
    execute(change.tx(), query, values).await?;
    one(change.tx(), &format!("{SELECT} AND digest = $1"), &[&digest], from_row).await
}

pub(crate) async fn count(db: &impl Db, inviter: Option<&str>) -> Result<i64> {
    let query =
        "SELECT count(*) FROM invitations WHERE inviter_id IS NOT DISTINCT FROM $1::text::uuid";
    scalar(db, query, &[&inviter]).await
}

pub(crate) async fn delete(change: &Change<'_>, id: &str) -> Result<()> {
    execute(change.tx(), "DELETE FROM invitations WHERE id = $1::text::uuid", &[&id]).await
}

/// Deletes all invitations and resets for an address.
pub(crate) async fn delete_for(change: &Change<'_>, email: &str) -> Result<()> {
    execute(change.tx(), "DELETE FROM invitations WHERE email = $1", &[&email]).await
}

/// Deletes the invitations of an address to one scope.
pub(crate) async fn delete_for_scope(
    change: &Change<'_>,
    email: &str,
    scope: &Scope,
) -> Result<()> {
    let query = "DELETE FROM invitations WHERE email = $1 AND role IS NOT NULL \
         AND team IS NOT DISTINCT FROM $2 AND app_id IS NOT DISTINCT FROM $3::text::uuid";
    let (team, app) = columns(scope);
    execute(change.tx(), query, params! { email, team, app }).await
}

/// Deletes the invitations of an address to a scope, and for a team those to its apps. Returns whether any was pending.
pub(crate) async fn withdraw(change: &Change<'_>, email: &str, scope: &Scope) -> Result<bool> {
    let query = "WITH removed AS (DELETE FROM invitations WHERE email = $1 AND role IS NOT NULL \
           AND (team IS NOT DISTINCT FROM $2 AND app_id IS NOT DISTINCT FROM $3::text::uuid \
             OR app_id IN (SELECT id FROM apps WHERE apps.team = $2)) RETURNING expires_at) \
         SELECT EXISTS (SELECT 1 FROM removed WHERE expires_at > now())";
    let (team, app) = columns(scope);
    scalar(change.tx(), query, params! { email, team, app }).await
}

/// Those of other tokens are deleted with the token, by their foreign key.
pub(crate) async fn delete_of_session(change: &Change<'_>, session: &str) -> Result<()> {
    let query = "DELETE FROM invitations WHERE session_id = $1::text::uuid";
    execute(change.tx(), query, &[&session]).await
}

fn from_row(row: &Row) -> Result<Invitation> {
    Ok(Invitation {
        id: rows::text(row, "id")?,
        email: rows::text(row, "email")?,
        team: row.try_get("team")?,
        app: row.try_get("app")?,
        role: rows::maybe(row, "role")?,
        invited_by: rows::text(row, "invited_by")?,
        created_at: rows::time(row, "created_at")?,
        expires_at: rows::time(row, "expires_at")?,
    })
}
