//! The dashboard's cookies. Apps share its parent domain; the prefix `__Host-` keeps them from setting these.

use http::header::COOKIE;
use http::{HeaderMap, HeaderValue};

/// The visitor's session token.
pub(crate) const SESSION: Cookie = Cookie { name: "__Host-session", seconds: 30 * 24 * 3600 };
/// The result of an action, for the page that follows its redirect.
pub(crate) const NOTICE: Cookie = Cookie { name: "__Host-notice", seconds: 60 };
/// A login that is in progress at the identity provider. `SameSite=Lax` lets the provider's redirect carry it.
pub(crate) const SSO: Cookie = Cookie { name: "__Host-sso", seconds: 600 };

#[derive(Clone, Copy, Debug)]
pub(crate) struct Cookie {
    pub(crate) name: &'static str,
    pub(crate) seconds: u32,
}

impl Cookie {
    /// None if the request has no such cookie, or several.
    pub(crate) fn get(self, headers: &HeaderMap) -> Option<String> {
        // Apps can add cookies that are not ASCII to the same header.
        let lines = headers.get_all(COOKIE).iter();
        let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let mut values = pairs.filter_map(|pair| {
            pair.trim_ascii().strip_prefix(self.name.as_bytes())?.strip_prefix(b"=")
        });
        let value = values.next().filter(|_| values.next().is_none())?;
        let text = percent_encoding::percent_decode(value).decode_utf8().ok()?;
        (!text.is_empty()).then(|| text.into_owned())
    }

    /// A value for `Set-Cookie`. An empty text deletes the cookie.
    pub(crate) fn set(self, text: &str) -> HeaderValue {
        let seconds = if text.is_empty() { 0 } else { self.seconds };
        let (name, value) = (self.name, kit_http::encode_component(text));
        let line =
            format!("{name}={value}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite=Lax");
        let mut line = HeaderValue::try_from(line).expect("the value is percent-encoded");
        line.set_sensitive(true);
        line
    }
}
