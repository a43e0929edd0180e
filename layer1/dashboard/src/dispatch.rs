//! The path of every request that uses the session cookie.
//!
//! A POST reaches its handler only with the dashboard's origin and the session's form token. If the handler succeeds,
//! the visitor is redirected. If it fails, or has a secret to show, the page that contains the form is rendered again
//! with that result, so no handler needs to know the page.

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{Html, IntoResponse, Redirect, Response};
use http::header::SET_COOKIE;
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode};
use tower_service::Service as _;

use crate::action::{Done, Fields, UPLOAD_FIELDS};
use crate::admission::Admitted;
use crate::error::{Error, Result};
use crate::page::{Failure, Posted};
use crate::{Routes, Site, cookies, form_body, security};

/// In characters. Browsers drop cookies of more than 4 KiB, and a character takes up to 12 bytes there.
const MAX_NOTICE_LENGTH: usize = 320;

pub(crate) fn routes(pages: Router) -> Routes {
    let pages = pages.fallback(async || Error::NotFound);
    let pages = pages.method_not_allowed_fallback(async || Error::NotFound);
    Router::new().fallback(async move |State(site): State<Arc<Site>>, request: Request| {
        let (request, body) = request.into_parts();
        let result = respond(&site, &pages, request.clone(), body).await;
        result.unwrap_or_else(|error| error_response(&request, &error))
    })
}

async fn respond(
    site: &Arc<Site>,
    pages: &Router,
    mut request: Parts,
    body: Body,
) -> Result<Response> {
    let host = request.headers.get(http::header::HOST).and_then(|host| host.to_str().ok());
    security::check_origin(&request, site.config.origin_at(host.unwrap_or_default()))?;
    security::check_url_length(&request)?;
    let mut admitted = Admitted::new(site, &mut request).await?;
    let response = if request.method == Method::POST {
        post(site, pages, &mut admitted, request, body).await?
    } else {
        // For `Page`. A POST may change the account, so its page queries the controller again.
        request.extensions.insert(admitted.who.clone());
        get(pages, request).await?
    };
    admitted.until_sent(site, response)
}

async fn call(pages: &Router, request: Parts) -> Result<Response> {
    let Ok(mut response) = pages.clone().call(Request::from_parts(request, Body::empty())).await;
    response.extensions_mut().remove::<Error>().map_or(Ok(response), Err)
}

async fn get(pages: &Router, request: Parts) -> Result<Response> {
    let shows_notice =
        is_navigation(&request.headers) && cookies::NOTICE.get(&request.headers).is_some();
    let mut response = call(pages, request).await?;
    if shows_notice && !response.status().is_redirection() {
        response.headers_mut().append(SET_COOKIE, cookies::NOTICE.set(""));
    }
    Ok(response)
}

/// A POST whose body is a file, which the handler reads as a stream. A script sends it, and shows the result.
async fn upload(
    pages: &Router,
    mut request: Parts,
    fields: Fields,
    body: Body,
) -> Result<Response> {
    security::check_form_token(&request.headers, fields.raw("_token"))?;
    request.extensions.insert(fields);
    let Ok(mut response) = pages.clone().call(Request::from_parts(request, body)).await;
    if let Some(done) = response.extensions_mut().remove::<Done>() {
        response = redirect(&done, "/");
        *response.status_mut() = StatusCode::NO_CONTENT;
    }
    response.extensions_mut().remove::<Error>().map_or(Ok(response), Err)
}

async fn post(
    site: &Arc<Site>,
    pages: &Router,
    admitted: &mut Admitted,
    mut request: Parts,
    body: Body,
) -> Result<Response> {
    if let Some(fields) = request.headers.get(UPLOAD_FIELDS) {
        let fields = form_body::from_header(fields.as_bytes())?;
        return upload(pages, request, fields, body).await;
    }
    let fields = form_body::read(site, admitted, request.uri.path(), body).await?;
    let page = security::local_path(fields.raw("_page"));
    if let Err(error) = security::check_form_token(&request.headers, fields.raw("_token")) {
        let has_session = cookies::SESSION.get(&request.headers).is_some();
        return if has_session { Err(error) } else { Ok(login_first(&request, page)) };
    }
    request.extensions.insert(fields.clone());
    let (status, posted) = match call(pages, request.clone()).await {
        Ok(mut response) => match response.extensions_mut().remove::<Done>() {
            None => return Ok(response),
            Some(Done { secret: Some(secret), .. }) => (StatusCode::OK, Posted::Secret(secret)),
            Some(Done { draft: Some(draft), .. }) => (StatusCode::OK, Posted::Draft(draft)),
            // The cookie of a redirect would lose the end, which may be a warning.
            Some(Done { notice, location: None, session: None, .. })
                if notice.chars().count() > MAX_NOTICE_LENGTH =>
            {
                (StatusCode::OK, Posted::Notice(notice))
            }
            Some(done) => return Ok(redirect(&done, page)),
        },
        Err(Error::LoginRequired) => return Ok(login_first(&request, page)),
        Err(error) => {
            let action = request.uri.path().to_owned();
            (error.status(), Posted::Failure(Failure { action, fields: fields.clone(), error }))
        }
    };
    request.method = Method::GET;
    request.uri = page.parse().unwrap_or_default();
    request.extensions.insert(posted.clone());
    match (call(pages, request).await, posted) {
        (Ok(response), _) if response.status() == StatusCode::OK => {
            Ok((status, response).into_response())
        }
        (_, Posted::Failure(failure)) => Err(failure.error),
        (result, Posted::Draft(_)) => result,
        (_, Posted::Notice(notice)) => Ok(notice.into_response()),
        // The secret cannot be requested again.
        (_, Posted::Secret(secret)) => {
            Ok(format!("{}\n\n{}\n", secret.description, secret.value).into_response())
        }
    }
}

pub(crate) fn redirect(done: &Done, page: &str) -> Response {
    let location = security::local_path(done.location.as_deref().unwrap_or(page));
    let mut response = Redirect::to(location).into_response();
    let notice: String = done.notice.chars().take(MAX_NOTICE_LENGTH).collect();
    response.headers_mut().append(SET_COOKIE, cookies::NOTICE.set(&notice));
    if let Some(session) = &done.session {
        response.headers_mut().append(SET_COOKIE, cookies::SESSION.set(session));
    }
    response
}

/// False for the requests of scripts: refreshes and streams.
pub(crate) fn is_navigation(headers: &HeaderMap) -> bool {
    headers.get("sec-fetch-dest").is_none_or(|destination| destination == "document")
        && !headers.contains_key("hx-request")
        && !headers.contains_key(http::header::UPGRADE)
        && !kit_http::wants_sse(headers)
}

fn login_first(request: &Parts, next: &str) -> Response {
    let location = match next {
        "/" => "/login".to_owned(),
        _ => format!("/login?next={}", kit_http::encode_component(next)),
    };
    match is_navigation(&request.headers) {
        true => Redirect::to(&location).into_response(),
        false => (StatusCode::UNAUTHORIZED, [("hx-redirect", location)]).into_response(),
    }
}

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorPage<'a> {
    error: &'a Error,
    is_outage: bool,
    /// Whether the page reloads itself until the outage ends.
    retries: bool,
    /// Whether a single sign-on has failed.
    is_login: bool,
}

fn error_response(request: &Parts, error: &Error) -> Response {
    if matches!(error, Error::LoginRequired) {
        return login_first(
            request,
            request.uri.path_and_query().map_or("/", |path| path.as_str()),
        );
    }
    let is_outage = error.status() == StatusCode::SERVICE_UNAVAILABLE;
    let retries = is_outage && request.method == Method::GET;
    let is_login = request.uri.path().starts_with("/login/sso");
    let page = ErrorPage { error, is_outage, retries, is_login };
    let (status, retry) = (error.status(), error.retry_after());
    match page.render() {
        Ok(html) if is_navigation(&request.headers) => (status, retry, Html(html)).into_response(),
        Ok(_) | Err(_) => (status, retry, error.message()).into_response(),
    }
}
