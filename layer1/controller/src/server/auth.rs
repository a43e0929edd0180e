//! Runs before every handler: the refusal of plain HTTP, cross-origin headers, authentication, redirects of paths
//! with trailing slashes, and refusal while the database is not ready. Authorization follows in `crate::identity::auth::guard`.

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::header::{HeaderName, HeaderValue, LOCATION, ORIGIN};
use http::{HeaderMap, Method, StatusCode};
use kit_http::ApiError;

use crate::apps::databases;
use crate::identity::auth::{self, Guarded, Identity};
use crate::state::Controller;

const CA_CERT: &str = "/ca-cert";
const PING: &str = "/ping";

/// Preflight requests and `/ping` need no key; all other requests are authenticated before
/// anything else about them is checked.
pub(crate) async fn admit(
    State(controller): State<Controller>,
    request: Request,
    next: Next,
) -> Response {
    // Clients need the CA's certificate before they can use TLS.
    if ![CA_CERT, PING].contains(&request.uri().path())
        && let Some(message) = controller_api::plain_http_refusal(request.headers())
    {
        return ApiError::forbidden(message).with_reason("tls_required").into_response();
    }
    let origin = request.headers().get(ORIGIN).cloned();
    let is_preflight = request.method() == Method::OPTIONS;
    let mut response = match &origin {
        Some(_) if is_preflight => StatusCode::OK.into_response(),
        Some(_) | None => decide(&controller, request, next).await,
    };
    if let Some(origin) = origin {
        allow_origin(response.headers_mut(), origin);
    }
    response
}

async fn decide(controller: &Controller, mut request: Request, next: Next) -> Response {
    if request.uri().path() == PING {
        return StatusCode::OK.into_response();
    }
    let caller = match auth::authenticate(controller, request.headers()).await {
        Ok(caller) => caller,
        Err(error) => return auth::refusal(error),
    };
    let (is_authenticated, is_anonymous) =
        (caller.is_authenticated(), matches!(caller.identity, Identity::Anonymous));
    request.extensions_mut().insert(caller);
    let path = request.uri().path();
    if !is_authenticated && path == kit_http::STATUS_PATH {
        return auth::unauthorized();
    }
    if is_authenticated && path.len() > 1 && path.ends_with('/') {
        return without_slash(&request);
    }
    let works_without = [CA_CERT, kit_http::STATUS_PATH].contains(&path);
    let needs_database = !works_without && !path.starts_with(databases::PATHS);
    if needs_database && !is_anonymous && !controller.is_ready() {
        return auth::not_ready().into_response();
    }
    let response = next.run(request).await;
    // Callers without a credential do not learn which other paths and methods exist.
    let is_admitted = is_authenticated
        || response.extensions().get::<Guarded>().is_some()
        || response.status() == StatusCode::TOO_MANY_REQUESTS;
    if is_admitted { response } else { auth::unauthorized() }
}

/// Redirects to the same path without trailing slashes.
fn without_slash(request: &Request) -> Response {
    // A path with two slashes at the start would name another host.
    let path = format!("/{}", request.uri().path().trim_matches('/'));
    let target = match request.uri().query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    };
    let Ok(location) = HeaderValue::from_str(&target) else {
        return kit_http::not_found();
    };
    if request.method() != Method::GET {
        return (StatusCode::TEMPORARY_REDIRECT, [(LOCATION, location)]).into_response();
    }
    let shown = target.replace('&', "&amp;").replace('"', "&#34;").replace('<', "&lt;");
    let page = format!("<a href=\"{shown}\">Moved Permanently</a>.\n\n");
    (StatusCode::MOVED_PERMANENTLY, [(LOCATION, location)], axum::response::Html(page))
        .into_response()
}

/// Admits every origin. That is safe only while browsers attach no credential by themselves, so the controller must never
/// accept cookies or send `WWW-Authenticate`.
fn allow_origin(headers: &mut HeaderMap, origin: HeaderValue) {
    let fixed = [
        ("access-control-allow-credentials", "true"),
        ("access-control-allow-methods", "GET,POST,PUT,PATCH,DELETE,HEAD"),
        (
            "access-control-allow-headers",
            "Auth-Key,Authorization,Accept,Content-Type,If-Match,If-None-Match,X-GRPC-Web",
        ),
        ("access-control-expose-headers", "ETag,Content-Disposition"),
        ("access-control-max-age", "3600"),
    ];
    headers.insert(HeaderName::from_static("access-control-allow-origin"), origin);
    for (name, value) in fixed {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
}
