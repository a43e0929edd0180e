//! The password, the second factor, the sign-ins and what else gives access.

use askama::Template;
use axum::Router;
use axum::response::{Html, IntoResponse as _, Redirect, Response};
use controller_api::{
    MIN_PASSWORD_LENGTH, OtherCredentials, PasswordChange, PasswordProof, RecoveryCodes, Token,
    TotpEnrollment,
};
use kit_http::routing::{get, post};

use super::{credential_error, one_time_code};
use crate::action::{Done, Fields};
use crate::error::{Error, Result, sentence};
use crate::page::{Page, View, render};
use crate::pages::access::{Scoped as _, TokenExt as _};
use crate::pages::login::login_methods;
use crate::visitor::Api;
use crate::{Routes, ui};

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/account", get(show))
        .route("/account/password", post(change_password))
        .route("/account/credentials/revoke", post(revoke_others))
        .route("/account/totp", get(show_enrollment).merge(post(enroll)))
        .route("/account/totp/confirm", post(confirm))
        .route("/account/totp/recovery-codes", post(replace_recovery_codes))
        .route("/account/totp/disable", post(disable))
}

#[derive(Template)]
#[template(path = "account/security.html")]
struct SecurityPage {
    page: Page,
    has_password: bool,
    has_totp: bool,
    /// The identity provider's host name.
    provider: Option<String>,
    is_linked: bool,
    recovery_codes: Option<u32>,
    sessions: Vec<Token>,
    /// Sessions are left out, because they have their own table.
    others: OtherCredentials,
}

async fn show(page: Page) -> View {
    let mut sessions = page.api.tokens().await?;
    sessions.retain(|token| token.session && token.is_owned_by(&page) && !token.is_expired());
    sessions.sort_by_key(|session| !session.is_used_by(&page));
    let has_totp = page.who.user.as_ref().is_some_and(|user| user.totp == Some(true));
    let recovery_codes = page.who.user.as_ref().and_then(|user| user.recovery_codes);
    let mut others = page.api.other_credentials().await?;
    others.tokens.retain(|token| !token.session);
    let has_password = page.who.user.as_ref().is_none_or(|user| user.has_password != Some(false));
    let is_linked = page.who.user.as_ref().is_some_and(|user| user.sso == Some(true));
    let provider = login_methods(&page.api).await.sso;
    render(&SecurityPage {
        page,
        has_password,
        has_totp,
        provider,
        is_linked,
        recovery_codes,
        sessions,
        others,
    })
}

fn proof(fields: &Fields) -> PasswordProof {
    PasswordProof { password: fields.raw("password").to_owned(), totp: one_time_code(fields) }
}

async fn change_password(Api(api): Api, fields: Fields) -> Result<Done> {
    let PasswordProof { password, totp } = proof(&fields);
    let new_password = fields.raw("new_password").to_owned();
    if new_password != fields.raw("repeated") {
        return Err(Error::field("repeated", "The new passwords do not match."));
    }
    let changed =
        api.change_password_and_list(&PasswordChange { password, totp, new_password }).await;
    let notice = "Your password was changed, and your other sign-ins were revoked.";
    if changed.map_err(|error| credential_error(error, &fields))?.is_empty() {
        return Ok(Done::notice(notice));
    }
    Ok(Done::notice(format!(
        "{notice} Your other credentials still work: review them on this page."
    )))
}

async fn revoke_others(Api(api): Api) -> Result<Done> {
    api.revoke_other_credentials().await?;
    Ok(Done::notice("Your other sign-ins and credentials were revoked."))
}

#[derive(Template)]
#[template(path = "account/totp.html")]
struct EnrollmentPage {
    page: Page,
    enrollment: TotpEnrollment,
}

async fn enroll(page: Page, fields: Fields) -> View {
    let enrollment = page.api.enroll_totp(&proof(&fields)).await;
    let enrollment = enrollment.map_err(|error| credential_error(error, &fields))?;
    render(&EnrollmentPage { page, enrollment })
}

/// The controller returns the secret only once, so after a wrong code it is taken from the posted fields.
async fn show_enrollment(page: Page) -> Result<Response> {
    let enrollment = page.failure().map(|failure| TotpEnrollment {
        secret: failure.fields.text("secret").to_owned(),
        url: failure.fields.text("url").to_owned(),
    });
    match enrollment.filter(|enrollment| enrollment.url.starts_with("otpauth://")) {
        Some(enrollment) => render(&EnrollmentPage { page, enrollment }).map(Html::into_response),
        None => Ok(Redirect::to("/account").into_response()),
    }
}

#[derive(Template)]
#[template(path = "account/recovery_codes.html")]
struct RecoveryCodesPage {
    page: Page,
    /// What the request has changed.
    result: &'static str,
    codes: RecoveryCodes,
}

async fn confirm(page: Page, fields: Fields) -> Result<Response> {
    let codes =
        page.api.enable_totp(fields.required("totp")?).await.map_err(|error| {
            match error.api() {
                Some(api) if api.status() == 403 => Error::field("totp", sentence(&api.message)),
                Some(_) | None => error.into(),
            }
        })?;
    let result = "The second factor is enabled.";
    if codes.recovery_codes.is_empty() {
        return Ok(Done::notice(result).go_to("/account").into_response());
    }
    render(&RecoveryCodesPage { page, result, codes }).map(Html::into_response)
}

async fn replace_recovery_codes(page: Page, fields: Fields) -> View {
    let codes = page.api.replace_recovery_codes(&proof(&fields)).await;
    let codes = codes.map_err(|error| credential_error(error, &fields))?;
    render(&RecoveryCodesPage { page, result: "Your earlier codes no longer work.", codes })
}

async fn disable(Api(api): Api, fields: Fields) -> Result<Done> {
    api.disable_totp(&proof(&fields)).await.map_err(|error| credential_error(error, &fields))?;
    Ok(Done::notice("The second factor is disabled."))
}
