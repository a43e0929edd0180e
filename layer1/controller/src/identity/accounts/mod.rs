//! Users, teams, grants, invitations, logins and tokens.
//!
//! Flynn sends no email, so an address proves nothing: whoever issues an invitation can also accept it. Rights
//! therefore go to the holder of a link, never to an address. An invitation for an existing account requires that
//! account's password, and a direct grant to an account that no cluster admin has invited requires a confirmation.
//!
//! All changes take one lock, `store::grants::lock`. They are rare, and it makes every check hold until the commit.

pub(crate) mod acceptance;
pub(crate) mod approvals;
pub(crate) mod attempts;
pub(crate) mod credentials;
pub(crate) mod grants;
pub(crate) mod input;
pub(crate) mod invitations;
pub(crate) mod issuance;
pub(crate) mod other_credentials;
mod password;
mod recovery_codes;
pub(crate) mod scope;
pub(crate) mod sessions;
pub(crate) mod setup;
pub(crate) mod sso;
pub(crate) mod sso_settings;
pub(crate) mod teams;
pub(crate) mod tokens;
pub(crate) mod totp;
pub(crate) mod trust_rules;
pub(crate) mod users;
mod verification;

use kit_http::{ApiError, Json};
use kit_pg::Client;
use serde_json::Value;

pub(crate) use self::attempts::{ClientAddress, forwarded_for, limit_failures};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::access::User;
use crate::store::change::Change;

/// Begins a change of accounts. It fails if the caller's token was revoked while it waited for the lock.
pub(crate) async fn begin<'a>(
    client: &'a mut Client,
    caller: Option<&Caller>,
) -> Result<Change<'a>> {
    let change = Change::begin(client).await?;
    store::grants::lock(&change).await?;
    if let Some(token) = caller.and_then(Caller::token)
        && store::tokens::find(change.tx(), &token.id).await?.is_none()
    {
        return Err(ApiError::unauthorized("the token was revoked: run `flynn login`").into());
    }
    Ok(change)
}

/// The ID of the user whom the caller fully represents. A limited token represents nobody.
fn own_user(caller: &Caller) -> Option<&str> {
    caller.user().filter(|_| caller.rights.limit.is_none()).map(|user| user.id.as_str())
}

/// Refuses a limited token, for actions by which it could outlive or exceed itself.
fn require_unlimited(caller: &Caller, action: &str) -> Result<()> {
    let is_key = caller.token().is_none() && caller.is_cluster_admin();
    if is_key || own_user(caller).is_some() {
        return Ok(());
    }
    let text = format!("a token that is limited to a role cannot {action}: run `flynn login`");
    Err(ApiError::forbidden(text).into())
}

/// The user whose own credentials the caller may manage.
fn own_account<'a>(caller: &'a Caller, action: &str) -> Result<&'a User> {
    require_unlimited(caller, action)?;
    caller.user().ok_or_else(|| Error::invalid("the cluster key has no account: run `flynn login`"))
}

/// The error for an object that is missing or hidden.
fn not_found(kind: &str, name: &str) -> Error {
    let text = format!("{kind} {} not found", input::quoted(name));
    ApiError::object_not_found(text).with_missing_kind(kind).into()
}

/// The response `{}`.
pub(crate) fn done() -> Json<Value> {
    Json(serde_json::json!({}))
}
