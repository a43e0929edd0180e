//! The pages of setup links, invitations and password resets.
//!
//! A link's code is in its fragment, which browsers do not send. `assets/link.js` posts it to the page's own path,
//! and shows the response. From then on the code travels in a hidden field.

use askama::Template;
use axum::Router;
use controller_api::{
    Client, FirstAdmin, InvitationAcceptance, InvitationDetails, MIN_PASSWORD_LENGTH,
    REASON_ADMIN_EXISTS,
};
use kit_http::routing::{get, post};

use super::{credential_error, one_time_code};
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{PublicPage, View, render};
use crate::pages::access::{Scope, Scoped as _, describe_role};
use crate::pages::login::{SESSION_NAME, login_methods};
use crate::visitor::{Anonymous, Api};
use crate::{Routes, ui};

const SETUP: &str = "/setup";

pub(super) fn routes() -> Routes {
    Router::new()
        .route(SETUP, get(show).merge(post(open)))
        .route("/invite", get(show).merge(post(open)))
        .route("/setup/accept", post(create_first_admin))
        .route("/invite/accept", post(accept))
        .route("/invite/claim", post(claim))
}

enum State {
    /// The server has not seen the code.
    NoCode,
    Setup,
    Invitation(Box<InvitationDetails>),
    /// An invitation that is accepted without a password, by a visitor who has used single sign-on.
    Claim(Box<InvitationDetails>),
    /// An invitation for which the visitor must first use single sign-on, with this address.
    LoginFirst(String),
    AdminExists,
    /// The link is incomplete, expired, revoked or used.
    Invalid,
    /// The link could not be checked, for this reason.
    Unchecked(String),
}

#[derive(Template)]
#[template(path = "account/link.html")]
struct LinkPage {
    page: PublicPage,
    is_setup: bool,
    code: String,
    state: State,
}

/// After a failed attempt, the code is among the posted fields.
async fn show(page: PublicPage, Anonymous(api): Anonymous, session: Result<Api>) -> View {
    let code = page.failure().map(|failure| failure.fields.text("code").to_owned());
    render_link(page, &api, session, code.unwrap_or_default()).await
}

async fn open(
    page: PublicPage,
    Anonymous(api): Anonymous,
    session: Result<Api>,
    fields: Fields,
) -> View {
    render_link(page, &api, session, fields.text("code").to_owned()).await
}

async fn render_link(page: PublicPage, api: &Client, session: Result<Api>, code: String) -> View {
    let is_setup = page.path() == SETUP;
    let inspected = match is_setup {
        _ if code.is_empty() => Ok(State::NoCode),
        true => api.inspect_setup_link(&code).await.map(|()| State::Setup),
        false => match api.inspect_invitation(&code).await {
            Ok(details) => Ok(invitation_state(Box::new(details), api, session).await),
            Err(error) => Err(error),
        },
    };
    let state = inspected.unwrap_or_else(|error| match error.api() {
        Some(api) if api.reason() == Some(REASON_ADMIN_EXISTS) => State::AdminExists,
        Some(api) if matches!(api.status().as_u16(), 400 | 403 | 404) => State::Invalid,
        Some(_) | None => State::Unchecked(Error::from(error).message()),
    });
    render(&LinkPage { page, is_setup, code, state })
}

async fn invitation_state(
    details: Box<InvitationDetails>,
    api: &Client,
    session: Result<Api>,
) -> State {
    // A reset link always sets a password.
    if details.invitation.role.is_none() {
        return State::Invitation(details);
    }
    let user = match session {
        Ok(Api(session)) => session.whoami().await.ok().and_then(|who| who.user),
        Err(_) => None,
    };
    let user = user.filter(|user| user.email == details.invitation.email);
    let is_required = login_methods(api).await.sso_required;
    // The link of `flynn-host restore-access` must work without the provider. The controller refuses other such links.
    let may_restore = details.sets_password
        && details.invitation.role == Some(controller_api::Role::ClusterAdmin);
    match user {
        Some(user) if is_required || user.sso == Some(true) => State::Claim(details),
        None if is_required && !may_restore => State::LoginFirst(details.invitation.email),
        Some(_) | None => State::Invitation(details),
    }
}

async fn claim(Api(api): Api, fields: Fields) -> Result<Done> {
    let invitation = api.claim_invitation(fields.text("code")).await?;
    Ok(Done::notice(format!("You now have access to {}.", invitation.scope())).go_to("/"))
}

async fn create_first_admin(Anonymous(api): Anonymous, fields: Fields) -> Result<Done> {
    let admin = FirstAdmin {
        code: fields.text("code").to_owned(),
        email: fields.required("email")?.to_owned(),
        password: fields.raw("password").to_owned(),
        name: Some(SESSION_NAME.to_owned()),
    };
    let session = api.create_first_admin(&admin).await?;
    let notice = "Your account was created. You are the cluster's admin.".to_owned();
    Ok(Done { notice, ..Done::session(session.secret) }.go_to("/new"))
}

async fn accept(Anonymous(api): Anonymous, earlier: Result<Api>, fields: Fields) -> Result<Done> {
    let acceptance = InvitationAcceptance {
        code: fields.text("code").to_owned(),
        password: fields.raw("password").to_owned(),
        totp: one_time_code(&fields),
        name: Some(SESSION_NAME.to_owned()),
    };
    let invitation = api.inspect_invitation(&acceptance.code).await?.invitation;
    let session = api.accept_invitation(&acceptance).await;
    let session = session.map_err(|error| credential_error(error, &fields))?;
    if let Ok(Api(earlier)) = earlier {
        // The new session replaces this one in the cookie. It may have expired, or the reset has revoked it.
        drop(earlier.logout().await);
    }
    let scope = invitation.scope();
    let notice = match invitation.role {
        Some(_) => format!("You now have access to {scope}."),
        None => "Your password was changed.".to_owned(),
    };
    let path = match scope {
        Scope::App(_) => scope.link(),
        Scope::Team(_) | Scope::Cluster => "/".to_owned(),
    };
    Ok(Done { notice, ..Done::session(session.secret) }.go_to(path))
}
