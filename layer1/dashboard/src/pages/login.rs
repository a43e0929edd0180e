//! Logging in and out. The session is an ordinary token of the controller, kept in a cookie.

use askama::Template;
use axum::Router;
use axum::extract::Query;
use controller_api::{Client, Login, LoginMethods, REASON_TOTP_REQUIRED};
use kit_http::ClientError;
use kit_http::routing::{get, post};
use serde::Deserialize;

use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{PublicPage, View, render};
use crate::visitor::{Anonymous, Api};

/// The name of the dashboard's sessions in the list of tokens.
pub(super) const SESSION_NAME: &str = "dashboard";

pub(super) fn routes() -> Routes {
    Router::new().route("/login", get(show).merge(post(log_in))).route("/logout", post(log_out))
}

#[derive(Deserialize)]
struct Destination {
    #[serde(default)]
    next: String,
}

#[derive(Template)]
#[template(path = "login.html")]
struct LoginPage {
    page: PublicPage,
    next: String,
    methods: LoginMethods,
}

async fn show(
    page: PublicPage,
    Anonymous(api): Anonymous,
    Query(Destination { next }): Query<Destination>,
) -> View {
    render(&LoginPage { page, next, methods: login_methods(&api).await })
}

/// Only passwords if the controller is unavailable. A login then reports the cause.
pub(super) async fn login_methods(api: &Client) -> LoginMethods {
    api.login_methods().await.unwrap_or_default()
}

pub(super) fn credentials(fields: &Fields) -> Result<Login> {
    Ok(Login {
        email: fields.required("email")?.to_owned(),
        password: fields.raw("password").to_owned(),
        totp: fields.optional("totp").map(|code| code.replace(' ', "")),
        name: Some(SESSION_NAME.to_owned()),
    })
}

pub(super) fn login_error(error: ClientError) -> Error {
    match error.api() {
        Some(api) if api.reason() == Some(REASON_TOTP_REQUIRED) => Error::field(
            "totp",
            "Enter your password again, with the code from your authenticator app or a recovery code.",
        ),
        Some(api) if api.status() == 401 => {
            Error::invalid("The email address, password or one-time code is incorrect.")
        }
        Some(_) | None => error.into(),
    }
}

async fn log_in(Anonymous(api): Anonymous, fields: Fields) -> Result<Done> {
    let session = api.login(&credentials(&fields)?).await.map_err(login_error)?;
    Ok(Done::session(session.secret).go_to(fields.text("next")))
}

async fn log_out(Api(api): Api) -> Result<Done> {
    let notice = match api.logout().await.map_err(Error::from) {
        Ok(()) | Err(Error::LoginRequired) => "You are logged out.",
        Err(_) => {
            "This browser is logged out, but its session was not revoked. Revoke it under Security."
        }
    };
    Ok(Done { notice: notice.to_owned(), ..Done::session("") }.go_to("/login"))
}
