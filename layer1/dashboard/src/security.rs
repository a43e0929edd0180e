//! What protects visitors from apps, which share the dashboard's site and so receive no SameSite restriction.

use axum::response::Response;
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, ORIGIN, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use crate::cookies;
use crate::error::{Error, Result};

/// Every form of a page contains the page's URL, which multiplies its size.
const MAX_URL: usize = 8 << 10;

/// A response extension that relaxes the content security policy of one page.
#[derive(Clone, Debug, Default)]
pub(crate) struct Policy {
    /// xterm.js creates style elements.
    pub(crate) inline_styles: bool,
    /// Another origin that the page's forms may post to.
    pub(crate) form_target: Option<String>,
}

pub(crate) async fn add_headers(mut response: Response) -> Response {
    let policy = response.extensions_mut().remove::<Policy>().unwrap_or_default();
    let styles = if policy.inline_styles { " 'unsafe-inline'" } else { "" };
    let is_origin =
        |text: &String| text.bytes().all(|b| b.is_ascii_graphic() && !b";,'".contains(&b));
    let target = policy.form_target.filter(is_origin).unwrap_or_default();
    let policy = format!(
        "default-src 'none'; script-src 'self'; style-src 'self'{styles}; img-src 'self'; \
         connect-src 'self'; base-uri 'none'; frame-ancestors 'none'; form-action 'self' {target}"
    );
    let policy = HeaderValue::try_from(policy.trim_end()).expect("the policy is ASCII");
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, policy);
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    for (name, value) in [
        ("x-content-type-options", "nosniff"),
        // With `no-referrer`, browsers would send `Origin: null`.
        ("referrer-policy", "same-origin"),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Other origins may only link to the dashboard. Everything else must come from its own pages.
pub(crate) fn check_origin(request: &Parts, origin: &str) -> Result<()> {
    let header = |name: &str| request.headers.get(name).map(HeaderValue::as_bytes);
    let is_read = matches!(request.method, Method::GET | Method::HEAD)
        && !request.headers.contains_key(UPGRADE);
    let is_allowed = match header(ORIGIN.as_str()) {
        Some(sent) => sent == origin.as_bytes(),
        None if is_read => {
            matches!(header("sec-fetch-site"), None | Some(b"same-origin" | b"none"))
                || header("sec-fetch-dest") == Some(b"document")
        }
        None => false,
    };
    match is_allowed {
        true => Ok(()),
        false => Err(Error::Refused(format!(
            "This request did not come from the dashboard, so nothing was changed. Use the dashboard at {origin}."
        ))),
    }
}

pub(crate) fn check_url_length(request: &Parts) -> Result<()> {
    if request.uri.path_and_query().is_some_and(|url| url.as_str().len() > MAX_URL) {
        let message = format!("The URL exceeds the limit of {} KiB. Shorten it.", MAX_URL >> 10);
        return Err(Error::Limit(StatusCode::URI_TOO_LONG, message));
    }
    Ok(())
}

/// The token that forms carry. It follows from the session, so every dashboard job accepts it without a shared secret.
/// Forms before the login depend on the origin check alone.
pub fn form_token(headers: &HeaderMap) -> String {
    let session = cookies::SESSION.get(headers).unwrap_or_default();
    hex::encode(&Sha256::new().chain_update("form token ").chain_update(session).finalize()[..16])
}

pub(crate) fn check_form_token(headers: &HeaderMap, token: &str) -> Result<()> {
    match bool::from(form_token(headers).as_bytes().ct_eq(token.as_bytes())) {
        true => Ok(()),
        false => Err(Error::Refused(
            "This form belongs to an earlier session, so nothing was changed. Reload the page and try again."
                .to_owned(),
        )),
    }
}

/// `path` if browsers resolve it within the dashboard, or else the start page.
pub fn local_path(path: &str) -> &str {
    let is_local = path.starts_with('/')
        && path.len() <= MAX_URL
        && !path.starts_with("//")
        && path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_local { path } else { "/" }
}
