//! Logging in at the identity provider, and linking its user to an existing account.

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::{Query, State};
use axum::response::{IntoResponse as _, Response};
use controller_api::{SSO_CALLBACK_PATH, SsoCallback, SsoLink};
use http::HeaderMap;
use http::header::SET_COOKIE;
use kit_http::ClientError;
use kit_http::routing::{get, post};
use serde::{Deserialize, Serialize};

use super::login::{SESSION_NAME, credentials, login_error};
use crate::action::{Done, Fields};
use crate::error::{Error, Result, sentence};
use crate::page::{PublicPage, View, render};
use crate::visitor::{Anonymous, Api};
use crate::{Routes, Site, cookies, dispatch, security, ui};

const LINK_PATH: &str = "/login/sso/link";
/// Browsers drop cookies of more than 4 KiB, and a byte takes up to five there.
const MAX_NEXT: usize = 512;
/// How many characters of the provider's error are shown.
const MAX_PROVIDER_ERROR: usize = 300;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/login/sso", post(start))
        .route(SSO_CALLBACK_PATH, get(callback))
        .route(LINK_PATH, get(show_link).merge(post(link)))
}

/// The login that this browser has started, as its cookie stores it. The controller accepts the provider's response
/// only with the secret, so nobody can log another person's browser in.
#[derive(Serialize, Deserialize)]
struct Pending {
    secret: String,
    next: String,
    link: bool,
    /// The address that the provider has reported, once it has responded.
    email: String,
}

impl Pending {
    fn from_cookie(site: &Site, headers: &HeaderMap) -> Result<Self> {
        let cookie = cookies::SSO.get(headers).unwrap_or_default();
        serde_urlencoded::from_str(&cookie).map_err(|_| {
            Error::Refused(format!(
                "This login has expired, or was started in another browser. Log in again at {}.",
                site.config.origin
            ))
        })
    }

    fn store(&self, mut response: Response) -> Result<Response> {
        let text = serde_urlencoded::to_string(self).map_err(|_| Error::Internal)?;
        response.headers_mut().append(SET_COOKIE, cookies::SSO.set(&text));
        Ok(response)
    }
}

/// Keeps the controller's message. A 401 must not lead to the login page, which would return here with a used code.
fn refusal(error: ClientError) -> Error {
    Error::Refused(match error.api() {
        Some(api) => sentence(&api.message),
        None => Error::from(error).message(),
    })
}

#[derive(Template)]
#[template(path = "sso/leave.html")]
struct LeavePage {
    page: PublicPage,
    url: String,
}

/// Responds with a page that continues at the provider. Browsers apply `form-action` to every redirect that follows a
/// form, and a provider may redirect to origins that the dashboard cannot know.
async fn start(
    mut page: PublicPage,
    Anonymous(api): Anonymous,
    fields: Fields,
) -> Result<Response> {
    let redirect = api.start_sso_login().await.map_err(refusal)?;
    if !redirect.url.starts_with("https://") && !redirect.url.starts_with("http://") {
        return Err(Error::Refused("The identity provider's URL is not HTTP or HTTPS.".to_owned()));
    }
    let next = Some(fields.text("next")).filter(|next| next.len() <= MAX_NEXT);
    let pending = Pending {
        secret: redirect.secret,
        next: next.unwrap_or_default().to_owned(),
        link: fields.has("link"),
        email: String::new(),
    };
    // The browser's history gets the page with the form.
    security::local_path(fields.raw("_page")).clone_into(&mut page.url);
    pending.store(render(&LeavePage { page, url: redirect.url })?.into_response())
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ProviderResponse {
    state: String,
    code: String,
    error: String,
    error_description: String,
}

/// The only GET that changes something, as OpenID Connect prescribes. The state takes the place of the form token.
async fn callback(
    State(site): State<Arc<Site>>,
    Anonymous(api): Anonymous,
    earlier: Result<Api>,
    headers: HeaderMap,
    Query(response): Query<ProviderResponse>,
) -> Result<Response> {
    let pending = Pending::from_cookie(&site, &headers)?;
    let ProviderResponse { state, code, error, error_description } = response;
    if !error.is_empty() {
        let text = ui::plain(format!("{error} {error_description}"));
        let text: String = text.trim().chars().take(MAX_PROVIDER_ERROR).collect();
        return Err(Error::Refused(format!("The identity provider refused the login: {text}")));
    }
    let (secret, name) = (pending.secret.clone(), Some(SESSION_NAME.to_owned()));
    let callback = SsoCallback { secret, state, code, link: pending.link, name };
    let login = api.finish_sso_login(&callback).await.map_err(refusal)?;
    let Some(session) = login.session else {
        let response = dispatch::redirect(&Done::default(), LINK_PATH);
        return Pending { email: login.email, ..pending }.store(response);
    };
    end_session(earlier).await;
    let notice = format!("You are logged in as {}.", login.email);
    let done = Done { notice, ..Done::session(session.secret) };
    let mut response = dispatch::redirect(&done, &pending.next);
    response.headers_mut().append(SET_COOKIE, cookies::SSO.set(""));
    Ok(response)
}

/// Revokes the session that a new one replaces in the cookie. It may have expired.
async fn end_session(earlier: Result<Api>) {
    if let Ok(Api(earlier)) = earlier {
        drop(earlier.logout().await);
    }
}

#[derive(Template)]
#[template(path = "sso/link.html")]
struct LinkPage {
    page: PublicPage,
    email: String,
}

async fn show_link(page: PublicPage, headers: HeaderMap) -> View {
    let email = Pending::from_cookie(&page.site, &headers)?.email;
    render(&LinkPage { page, email })
}

async fn link(
    State(site): State<Arc<Site>>,
    Anonymous(api): Anonymous,
    earlier: Result<Api>,
    headers: HeaderMap,
    fields: Fields,
) -> Result<Done> {
    let Pending { secret, next, .. } = Pending::from_cookie(&site, &headers)?;
    let link = SsoLink { secret, login: credentials(&fields)? };
    let session = api.link_sso_identity(&link).await.map_err(login_error)?;
    end_session(earlier).await;
    let notice = "Your account is linked to the identity provider.".to_owned();
    Ok(Done { notice, ..Done::session(session.secret) }.go_to(next))
}
