//! Logs the CLI in through a browser: a user with a session approves the request, and its holder gets a session too.
//!
//! A request's ID is the digest of its secret, so nothing is stored until a user approves it. The new session has the
//! login time and the expiry of the approving one, which therefore cannot prolong itself.

use axum::extract::Path;
use chrono::{TimeDelta, Utc};
use controller_api::{
    LOGIN_APPROVAL_PATH, LoginProgress, LoginRedemption, LoginRequest, login_request_code,
};
use kit_http::{ApiError, Json};
use serde_json::Value;

use super::{ClientAddress, begin, done, sessions};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::{self, Caller};
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::tokens::Source;

/// How long an approval waits for the CLI's next poll.
const LIFETIME: TimeDelta = TimeDelta::minutes(2);

/// `POST /login/requests`
pub(crate) async fn create(controller: Controller) -> Result<Json<LoginRequest>> {
    let Some(dashboard) = store::dashboard::url(&controller.client().await?).await? else {
        let text = "the cluster has no dashboard to approve the login: log in with a password";
        return Err(ApiError::conflict(text).into());
    };
    let secret = auth::new_secret("login_");
    let id = hex::encode(auth::digest(&secret));
    let url = format!("{dashboard}{LOGIN_APPROVAL_PATH}?request={id}");
    Ok(Json(LoginRequest { url, code: login_request_code(&id).unwrap_or_default(), secret }))
}

/// `PUT /login/approvals/ID`
pub(crate) async fn approve(
    controller: Controller,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<Value>> {
    let Some(session) = caller.token().filter(|token| token.is_session) else {
        let text = "only a login session can approve a login: use the dashboard";
        return Err(ApiError::forbidden(text).into());
    };
    let (Some(code), Ok(digest)) = (login_request_code(&id), hex::decode(&id)) else {
        return Err(Error::invalid("the link is incomplete: copy all of it from `flynn login`"));
    };
    audit::note("code", code);
    let mut client = controller.client().await?;
    let change = begin(&mut client, Some(&caller)).await?;
    store::login_approvals::replace(&change, &session.id, &digest, Utc::now() + LIFETIME).await?;
    change.commit().await?;
    Ok(done())
}

/// `POST /login/redeem`
pub(crate) async fn redeem(
    controller: Controller,
    address: ClientAddress,
    JsonBody(LoginRedemption { secret, name }): JsonBody<LoginRedemption>,
) -> Result<Json<LoginProgress>> {
    let (name, digest) = (sessions::name(name.as_deref())?, auth::digest(&secret));
    let waiting = Json(LoginProgress { session: None });
    let mut client = controller.client().await?;
    // Polling must not take the lock.
    if store::login_approvals::approver(&client, &digest).await?.is_none() {
        return Ok(waiting);
    }
    let change = begin(&mut client, None).await?;
    let Some(approver) = store::login_approvals::approver(change.tx(), &digest).await? else {
        return Ok(waiting);
    };
    store::login_approvals::delete(&change, &digest).await?;
    let account = store::users::with_email(change.tx(), &approver.email).await?;
    let account = account.ok_or(Error::NotFound)?;
    let source =
        Source { is_sso: approver.is_sso, created_at: Some(approver.created_at), trust_rule: None };
    let expires_at = approver.expires_at.unwrap_or_else(|| Utc::now() + sessions::LIFETIME);
    let session = sessions::start_from(change, &account, name, &address, source, expires_at);
    Ok(Json(LoginProgress { session: Some(session.await?.0) }))
}
