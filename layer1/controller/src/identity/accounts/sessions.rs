//! Logs users in and out, and tells callers who they are. A session is a token with all of its owner's rights.

use access::Scope;
use chrono::{DateTime, TimeDelta, Utc};
use controller_api::{CallerKind, IssuedToken, Login, Whoami};
use kit_http::{ApiError, Json};
use serde_json::Value;

use super::attempts::ClientAddress;
use super::verification::{Attempt, require_unchanged};
use super::{begin, done, input, sso, tokens, users};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::{Caller, Identity};
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::tokens::{NewToken, Source};
use crate::store::users::Account;

pub(super) const LIFETIME: TimeDelta = TimeDelta::days(30);
const MAX_PER_USER: i64 = 50;

/// `POST /login`
pub(crate) async fn login(
    controller: Controller,
    address: ClientAddress,
    JsonBody(login): JsonBody<Login>,
) -> Result<Json<IssuedToken>> {
    let (email, name) = (&input::email(&login.email)?, name(login.name.as_deref())?);
    let (password, totp) = (&login.password, login.totp.as_deref());
    let wrong_password = ApiError::unauthorized("wrong email address or password");
    let attempt = Attempt { email, password, totp, address: &address };
    sso::require_passwords_allowed(&controller.client().await?).await?;
    let account = attempt.verify(&controller, wrong_password).await?;
    let mut client = controller.client().await?;
    let change = begin(&mut client, None).await?;
    require_unchanged(&change, &account).await?;
    sso::require_passwords_allowed(change.tx()).await?;
    start(change, &account, name, &address).await
}

/// The validated name of a new session.
pub(super) fn name(given: Option<&str>) -> Result<&str> {
    given.map_or(Ok("login"), input::token_name)
}

/// Adds a session to the change and commits it.
pub(super) async fn start(
    change: Change<'_>,
    account: &Account,
    name: &str,
    address: &ClientAddress,
) -> Result<Json<IssuedToken>> {
    start_from(change, account, name, address, Source::default(), Utc::now() + LIFETIME).await
}

/// Like [`start`], for a session that does not begin with a password.
pub(super) async fn start_from(
    change: Change<'_>,
    account: &Account,
    name: &str,
    ClientAddress(address): &ClientAddress,
    source: Source<'_>,
    expires_at: DateTime<Utc>,
) -> Result<Json<IssuedToken>> {
    audit::set_actor(&account.email);
    store::users::add_login_address(&change, &account.id, address).await?;
    store::tokens::trim_sessions(&change, &account.id, MAX_PER_USER - 1).await?;
    let session = NewToken {
        name,
        user: Some(&account.id),
        is_session: true,
        scope: &Scope::Cluster,
        role: None,
        expires_at,
        creator: None,
        source,
    };
    tokens::issue(change, &session).await
}

/// `POST /logout`
pub(crate) async fn logout(controller: Controller, caller: Caller) -> Result<Json<Value>> {
    let Some(session) = caller.token().filter(|token| token.is_session) else {
        let text =
            "this credential is not a login session: revoke a token with `flynn token remove`";
        return Err(Error::invalid(text));
    };
    let mut client = controller.client().await?;
    let change = begin(&mut client, None).await?;
    audit::note("ended_session", &session.id);
    store::tokens::delete(&change, &session.id).await?;
    change.commit().await?;
    Ok(done())
}

/// `GET /whoami`
pub(crate) async fn whoami(controller: Controller, caller: Caller) -> Result<Json<Whoami>> {
    let kind = match &caller.identity {
        Identity::Anonymous => return Err(ApiError::unauthorized("run `flynn login`").into()),
        Identity::ClusterKey => CallerKind::ClusterKey,
        Identity::Component(_) => CallerKind::Component,
        Identity::Build(_) => CallerKind::Build,
        Identity::Token(token) if token.is_session => CallerKind::Session,
        Identity::Token(_) => CallerKind::Token,
    };
    let (mut user, mut token) = (None, None);
    if let Some(own) = caller.token() {
        let client = controller.client().await?;
        token = store::tokens::find(&client, &own.id).await?;
        if let Some(owner) = &own.user
            && let Some(account) = store::users::with_email(&client, &owner.email).await?
        {
            user = Some(users::describe(&client, &caller, account).await?);
        }
    }
    let (name, cluster_admin) = (caller.name(), caller.is_cluster_admin());
    Ok(Json(Whoami { kind, name, cluster_admin, user, token }))
}
