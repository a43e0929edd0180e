//! Responses of the router itself. Their texts are those of the original router, which clients may rely on.

use std::time::Duration;

use ::http::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE, LOCATION, RETRY_AFTER};
use ::http::{HeaderValue, Response, StatusCode};
use bytes::Bytes;
use parking_lot::RwLock;
use router_api::RateLimit;

use super::ReplyBody;
use super::request::X_REQUEST_ID;
use super::request_log::RequestInfo;
use crate::health::Readiness;
use crate::table::MaintenancePage;

const PLAIN: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const HTML: HeaderValue = HeaderValue::from_static("text/html; charset=utf-8");

/// The router's pages load nothing else, because every other request to their domain fails too.
const STYLE: &str = ":root{color-scheme:light dark;font:1rem/1.5 system-ui,sans-serif}\
    body{display:grid;place-items:center;min-height:90vh;margin:0}\
    main{max-width:30rem;padding:1.5rem;text-align:center;overflow-wrap:anywhere}\
    h1{margin:0;font-size:1.5rem}p+p{margin-top:2rem;font-size:.8rem;opacity:.7}\
    code{user-select:all}";

/// Seconds after which clients should retry during maintenance.
const MAINTENANCE_RETRY: HeaderValue = HeaderValue::from_static("60");
/// Without a limit, browsers keep a permanent redirect even after it was removed or reversed.
const REDIRECT_CACHING: HeaderValue = HeaderValue::from_static("max-age=3600");

/// Error pages that an operator can replace.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    unavailable: RwLock<Option<Bytes>>,
}

impl Pages {
    /// Sets the page for status 503.
    pub(crate) fn set_unavailable(&self, page: Bytes) {
        *self.unavailable.write() = Some(page);
    }

    /// The response if no backend answers: the operator's page if there is one, the reason for browsers, or
    /// else a short text.
    pub(super) fn unavailable(&self, info: &RequestInfo, why: &'static str) -> Response<ReplyBody> {
        let status = StatusCode::SERVICE_UNAVAILABLE;
        let page = self.unavailable.read().clone();
        let response = match page {
            Some(page) => answer(status, HTML, page),
            None if info.wants_html() => html(
                status,
                "Application unavailable",
                &format!("{why} Please try again later."),
                info,
            ),
            None => text(status, "Service Unavailable\n"),
        };
        identified(response, info)
    }
}

/// The response while the route's app is in maintenance mode.
pub(super) fn maintenance(info: &RequestInfo, page: &MaintenancePage) -> Response<ReplyBody> {
    let status = StatusCode::SERVICE_UNAVAILABLE;
    let mut response = match page {
        MaintenancePage::Own(page) => answer(status, HTML, page.clone()),
        MaintenancePage::Default if info.wants_html() => {
            html(status, "Down for maintenance", "Please try again later.", info)
        }
        MaintenancePage::Default => text(status, "Down for maintenance\n"),
    };
    response.headers_mut().insert(RETRY_AFTER, MAINTENANCE_RETRY);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    identified(response, info)
}

/// The response to a health check.
pub(super) fn health(readiness: Readiness) -> Response<ReplyBody> {
    let mut response = match readiness {
        Readiness::Ready => text(StatusCode::OK, "ok\n"),
        Readiness::Starting => text(StatusCode::SERVICE_UNAVAILABLE, "starting\n"),
        Readiness::Draining => text(StatusCode::SERVICE_UNAVAILABLE, "draining\n"),
    };
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// The response if no route matches the request.
pub(super) fn not_found(info: &RequestInfo, host: &str) -> Response<ReplyBody> {
    let status = StatusCode::NOT_FOUND;
    let response = if info.wants_html() {
        let why = format!("There is no application at {host}. Please check the address.");
        html(status, "No such app", &why, info)
    } else {
        text(status, "Not Found\n")
    };
    identified(response, info)
}

fn html(status: StatusCode, title: &str, why: &str, info: &RequestInfo) -> Response<ReplyBody> {
    let (why, id) = (escaped(why), escaped(info.id().to_str().unwrap_or_default()));
    let page = format!(
        "<!doctype html>\n<html lang=en>\n<meta charset=utf-8>\n\
         <meta name=viewport content=\"width=device-width\">\n<title>{title}</title>\n\
         <link rel=icon href=\"data:,\">\n<style>{STYLE}</style>\n\
         <main>\n<h1>{title}</h1>\n<p>{why}</p>\n<p>Request ID: <code>{id}</code></p>\n</main>\n"
    );
    let mut response = answer(status, HTML, page.into());
    // Caches may store a 404 by default, and would show this request's page to other clients.
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Escapes text from clients for HTML.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Adds the request id, by which the request is found in the app's log.
fn identified(mut response: Response<ReplyBody>, info: &RequestInfo) -> Response<ReplyBody> {
    response.headers_mut().insert(X_REQUEST_ID, info.id().clone());
    response
}

/// The response to an invalid request. It closes the connection, since the end of the request is not certain.
pub(crate) fn bad_request(reason: &'static str) -> Response<ReplyBody> {
    let mut response = text(StatusCode::BAD_REQUEST, reason);
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// The answer to a certificate authority.
pub(super) fn challenge(key_authorization: Bytes) -> Response<ReplyBody> {
    answer(StatusCode::OK, HeaderValue::from_static("application/octet-stream"), key_authorization)
}

/// The redirect to HTTPS, which keeps method and body.
pub(super) fn to_https(url: &str) -> Response<ReplyBody> {
    redirect(url, "Use HTTPS\n")
}

/// The redirect to another domain or path, which keeps method and body.
pub(super) fn moved(url: &str) -> Response<ReplyBody> {
    let mut response = redirect(url, "Permanent Redirect\n");
    response.headers_mut().insert(CACHE_CONTROL, REDIRECT_CACHING);
    response
}

fn redirect(url: &str, reason: &'static str) -> Response<ReplyBody> {
    let Ok(location) = HeaderValue::from_str(url) else {
        return bad_request("400 Bad Request: invalid URL");
    };
    let mut response = text(StatusCode::PERMANENT_REDIRECT, reason);
    response.headers_mut().insert(LOCATION, location);
    response
}

/// The response to a request that its route does not admit. Its body may be unread, so the connection closes.
pub(super) fn refused(status: StatusCode, reason: &'static str) -> Response<ReplyBody> {
    let mut response = text(status, reason);
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// The response to a client that has reached a route's rate limit, and may send again after `wait`.
pub(super) fn too_many_requests(limit: RateLimit, wait: Duration) -> Response<ReplyBody> {
    let text = format!("Too Many Requests: the limit is {limit} per client address\n");
    let mut response = answer(StatusCode::TOO_MANY_REQUESTS, PLAIN, text.into());
    let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
    response.headers_mut().insert(RETRY_AFTER, seconds.into());
    response
}

/// The response if the client stopped in the middle of its body.
pub(crate) fn client_stalled() -> Response<ReplyBody> {
    let mut response = text(StatusCode::REQUEST_TIMEOUT, "Request Timeout\n");
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// The response if the client closed the connection or did not complete its body. It is rarely read.
pub(crate) fn client_gone() -> Response<ReplyBody> {
    let status = StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST);
    text(status, "")
}

fn text(status: StatusCode, text: &'static str) -> Response<ReplyBody> {
    answer(status, PLAIN, Bytes::from_static(text.as_bytes()))
}

fn answer(status: StatusCode, content_type: HeaderValue, body: Bytes) -> Response<ReplyBody> {
    let mut response = Response::new(ReplyBody::text(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}
