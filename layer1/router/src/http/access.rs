//! What a route's settings decide before a request reaches its app: certificate challenges, allowed addresses,
//! rate limits, users, and the size of the body.

use std::slice;
use std::sync::Arc;

use ::http::header::{AUTHORIZATION, CONTENT_LENGTH, STRICT_TRANSPORT_SECURITY, WWW_AUTHENTICATE};
use ::http::uri::PathAndQuery;
use ::http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body::Body;
use routes::Restrictions;

use super::ReplyBody;
use super::{proxy_headers, reply, request};
use crate::client_network::client_of;
use crate::connection::Peer;
use crate::table::Target;
use crate::worker::Worker;

/// Where certificate authorities ask whether a domain leads here (RFC 8555, 8.3).
const CHALLENGES: &str = "/.well-known/acme-challenge/";

/// Headers from which some frameworks and servers take the path.
const PATH_HEADERS: [&str; 2] = ["script_name", "path_info"];

/// The answer to a certificate authority. Apps get all other requests below the path.
pub(super) fn challenge<B>(
    request: &Request<B>,
    root: impl FnOnce() -> Option<Arc<Target>>,
) -> Option<Response<ReplyBody>> {
    let token = request.uri().path().strip_prefix(CHALLENGES)?;
    let root = root()?;
    let challenge = root.challenge.as_ref().filter(|challenge| challenge.token == token)?;
    Some(reply::challenge(challenge.key_authorization.clone()))
}

/// The response to a request that is not admitted by its route, or by a route whose path the app may take it for.
pub(super) fn refuse<B: Body>(
    worker: &Worker,
    peer: &Peer,
    (target, restrictions): (&Arc<Target>, Restrictions<Arc<Target>>),
    request: &mut Request<B>,
) -> Option<Response<ReplyBody>> {
    let refusal = match restrictions {
        Restrictions::Unaffected if !target.is_restricted() => None,
        Restrictions::Unaffected => refuse_client(worker, peer, slice::from_ref(target), request),
        Restrictions::Of(mut routes) => {
            if !routes.iter().any(|route| Arc::ptr_eq(route, target)) {
                routes.push(target.clone());
            }
            pin_path(request).or_else(|| refuse_client(worker, peer, &routes, request))
        }
        Restrictions::TooAmbiguous => Some(reply::bad_request(
            "400 Bad Request: the path has more than 512 segments or matches more than 8 restricted routes",
        )),
    };
    refusal.or_else(|| too_large(target.settings.as_ref()?.max_body?, request))
}

/// Ensures that the app can take the path only from the part of the request that was matched.
fn pin_path<B>(request: &mut Request<B>) -> Option<Response<ReplyBody>> {
    // Apps join host and path to a URL, in which the host `shop.example:80/admin` would begin the path.
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    if !request::host(request).bytes().all(is_valid) {
        return Some(reply::bad_request("400 Bad Request: malformed Host header"));
    }
    if request.uri().authority().is_some() {
        let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
        let Ok(target) = PathAndQuery::try_from(format!("{}{query}", request.uri().path())) else {
            return Some(reply::bad_request("400 Bad Request: invalid path"));
        };
        *request.uri_mut() = target.into();
    }
    for name in PATH_HEADERS {
        request.headers_mut().remove(name);
    }
    None
}

/// Checks the allow lists, rate limits and users of all routes, in this order: refused addresses take no memory in
/// the limiters, and wrong passwords are counted.
fn refuse_client<B>(
    worker: &Worker,
    peer: &Peer,
    routes: &[Arc<Target>],
    request: &mut Request<B>,
) -> Option<Response<ReplyBody>> {
    let client = proxy_headers::client(worker, peer, request.headers());
    let settings = || routes.iter().filter_map(|route| route.settings.as_ref());
    let mut lists = settings().map(|settings| &settings.allow).filter(|list| !list.is_empty());
    if !lists.all(|list| list.iter().any(|network| network.contains(client))) {
        return Some(reply::refused(StatusCode::FORBIDDEN, "Forbidden\n"));
    }
    for rate_limit in routes.iter().filter_map(|route| route.rate_limit.as_ref()) {
        let mut limiter = rate_limit.limiter.lock();
        // The clock is read under the lock, so that the limiter's time never goes back.
        let now = worker.shared.clock.mono().since(worker.shared.started);
        if let Err(wait) = limiter.admit(client_of(client), now) {
            drop(limiter);
            return Some(reply::too_many_requests(rate_limit.limit, wait));
        }
    }
    let with_users = || settings().filter(|settings| !settings.users.is_empty());
    if !with_users().all(|settings| is_user(settings, request.headers())) {
        let mut response = reply::refused(StatusCode::UNAUTHORIZED, "Unauthorized\n");
        let wanted = HeaderValue::from_static("Basic realm=\"flynn\", charset=\"UTF-8\"");
        response.headers_mut().insert(WWW_AUTHENTICATE, wanted);
        return Some(response);
    }
    if with_users().next().is_some() {
        // The password is the route's, not the app's.
        request.headers_mut().remove(AUTHORIZATION);
    }
    None
}

/// Tells browsers to use HTTPS only, if the route does. The app's own header stays.
pub(super) fn add_hsts(target: &Target, is_https: bool, headers: &mut HeaderMap) {
    let hsts = target.settings.as_ref().and_then(|settings| settings.hsts);
    if let Some(seconds) = hsts.filter(|_| is_https)
        && !headers.contains_key(STRICT_TRANSPORT_SECURITY)
        && let Ok(value) = HeaderValue::from_str(&format!("max-age={seconds}"))
    {
        headers.insert(STRICT_TRANSPORT_SECURITY, value);
    }
}

/// Whether the client used HTTPS, to the router or to a trusted proxy in front of it.
pub(super) fn is_https(peer: &Peer, headers: &HeaderMap) -> bool {
    request::protocol_of_client(headers, peer) == "https"
}

fn is_user(settings: &router_api::HttpSettings, headers: &HeaderMap) -> bool {
    let given = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let encoded = given.and_then(|text| {
        let (scheme, rest) = text.split_once(' ')?;
        scheme.eq_ignore_ascii_case("basic").then_some(rest.trim())
    });
    let Some(pair) = encoded.and_then(|encoded| STANDARD.decode(encoded).ok()) else {
        return false;
    };
    let Some(colon) = pair.iter().position(|byte| *byte == b':') else { return false };
    let (name, password) = (&pair[..colon], &pair[colon + 1..]);
    settings.users.iter().any(|user| user.is(name, password))
}

/// Refuses bodies over the limit, and those that do not say how large they are.
fn too_large<B: Body>(limit: u64, request: &Request<B>) -> Option<Response<ReplyBody>> {
    if request.body().is_end_stream() {
        return None;
    }
    let length = request.headers().get(CONTENT_LENGTH).and_then(|value| value.to_str().ok());
    match length.and_then(|length| length.parse::<u64>().ok()) {
        Some(length) if length <= limit => None,
        Some(_) => Some(reply::refused(StatusCode::PAYLOAD_TOO_LARGE, "Payload Too Large\n")),
        None => Some(reply::refused(StatusCode::LENGTH_REQUIRED, "Length Required\n")),
    }
}
