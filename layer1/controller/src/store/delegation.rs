//! The rights of stored principals, and the tokens that are delegated for them.

use access::{Grant, Rights, Role};
use chrono::{DateTime, Utc};
use kit_ids::AppId;
use kit_pg::Json;
use serde::{Deserialize, Serialize};

use super::access::{Token, User};
use super::change::Change;
use super::{Db, execute, rows};
use crate::error::Result;

/// On whose behalf work runs. It stores no rights: they are read again at each use. This is a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Principal {
    /// As in the audit log.
    pub(crate) name: String,
    #[serde(flatten)]
    pub(crate) holder: Holder,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub(crate) enum Holder {
    /// The cluster key or a component.
    Key,
    /// A user who has logged in or used an SSH key. It outlives the session.
    User {
        id: String,
    },
    Token {
        id: String,
    },
    Nobody,
}

pub(crate) struct NewToken<'a> {
    pub(crate) name: &'a str,
    pub(crate) principal: &'a Principal,
    pub(crate) user: Option<&'a str>,
    /// The ID of the token that it is revoked with.
    pub(crate) creator: Option<&'a str>,
    /// Either this or `team` limits the token.
    pub(crate) app: Option<&'a AppId>,
    pub(crate) team: Option<&'a str>,
    pub(crate) role: Role,
    pub(crate) expires_at: DateTime<Utc>,
}

/// The valid token with this ID, and its rights.
pub(crate) async fn token(db: &impl Db, id: &str) -> Result<Option<(Token, Rights)>> {
    let query = "SELECT digest FROM tokens WHERE id = $1::text::uuid";
    let Some(row) = db.query_opt(query, &[&id]).await? else { return Ok(None) };
    super::access::token(db, &row.try_get::<_, Vec<u8>>(0)?).await
}

pub(crate) async fn user(db: &impl Db, id: &str) -> Result<Option<(User, Vec<Grant>)>> {
    let query = "SELECT u.email, g.team, g.app_id::text AS app, g.role \
         FROM users u LEFT JOIN grants g ON g.user_id = u.id WHERE u.id = $1::text::uuid";
    let found = db.query(query, &[&id]).await?;
    let Some(row) = found.first() else { return Ok(None) };
    let user = User { id: id.to_owned(), email: rows::text(row, "email")? };
    let grant = |row| super::access::grant(row, ["team", "app", "role"]).transpose();
    Ok(Some((user, found.iter().filter_map(grant).collect::<Result<_>>()?)))
}

pub(crate) async fn insert(change: &Change<'_>, new: &NewToken<'_>, digest: &[u8]) -> Result<()> {
    let query = "INSERT INTO tokens (digest, name, principal, user_id, creator_id, app_id, role, expires_at, team) \
         VALUES ($1, $2, $3, $4::text::uuid, $5::text::uuid, $6::text::uuid, $7, $8, $9)";
    let (principal, app, role) = (Json(new.principal), rows::text_of(new.app), new.role.as_str());
    let values = params! { digest, new.name, principal, new.user, new.creator, app, role, new.expires_at, new.team };
    execute(change.tx(), query, values).await
}

/// Deletes a delegated token, and no other.
pub(crate) async fn revoke(db: &impl Db, digest: &[u8]) -> Result<()> {
    execute(db, "DELETE FROM tokens WHERE digest = $1 AND principal IS NOT NULL", &[&digest]).await
}
