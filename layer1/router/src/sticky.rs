//! Sticky sessions: a cookie that identifies a backend without revealing its address. Its value is a keyed
//! digest of service and address, computed once for each backend. All routers with the same key compute the
//! same value.

use std::fmt;

use ::http::header::COOKIE;
use ::http::{HeaderMap, HeaderValue};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

const COOKIE_NAME: &str = "_backend";

/// The length of tokens, which makes collisions within a cluster unlikely.
const TOKEN_BYTES: usize = 24;

/// The cookie key, the same for all routers of a cluster.
#[derive(Clone)]
pub struct CookieKey([u8; 32]);

impl CookieKey {
    /// Parses the key: base64 of exactly 32 bytes.
    pub fn from_base64(text: &str) -> Option<Self> {
        let bytes = STANDARD.decode(text.trim()).ok()?;
        Some(Self(bytes.try_into().ok()?))
    }

    pub(crate) fn token(&self, service: &str, addr: &str) -> String {
        // HMAC accepts keys of any length: the fallback is never used.
        let Ok(mut mac) = Hmac::<Sha256>::new_from_slice(&self.0) else { return String::new() };
        mac.update(service.as_bytes());
        mac.update(b"\0");
        mac.update(addr.as_bytes());
        STANDARD.encode(&mac.finalize().into_bytes()[..TOKEN_BYTES])
    }
}

impl fmt::Debug for CookieKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CookieKey([redacted])")
    }
}

/// The token in the client's cookie, if any.
pub(crate) fn token_of(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = cookies.flat_map(|value| value.split(';')).filter_map(|c| c.split_once('='));
    pairs.find(|(name, _)| name.trim() == COOKIE_NAME).map(|(_, token)| token.trim())
}

/// The `Set-Cookie` header that binds a client to a backend.
pub(crate) fn set_cookie(token: &str) -> Option<HeaderValue> {
    HeaderValue::from_str(&format!("{COOKIE_NAME}={token}; Path=/")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_names_service_and_address_and_needs_the_key() {
        let key = |byte: u8| CookieKey::from_base64(&STANDARD.encode([byte; 32])).unwrap();
        let token = key(1).token("web", "10.0.0.1:80");
        assert_eq!(token, key(1).token("web", "10.0.0.1:80"));
        for other in [
            key(2).token("web", "10.0.0.1:80"),
            key(1).token("web", "10.0.0.2:80"),
            key(1).token("api", "10.0.0.1:80"),
        ] {
            assert_ne!(token, other);
        }
        assert!(CookieKey::from_base64(&STANDARD.encode([1; 31])).is_none());
        assert!(CookieKey::from_base64("?").is_none());
        assert!(!format!("{:?}", key(1)).contains("1, 1"));
    }

    #[test]
    fn the_cookie_is_found_among_others() {
        let mut headers = HeaderMap::new();
        assert_eq!(token_of(&headers), None);
        headers.append(COOKIE, HeaderValue::from_static("a=b; x_backend=n"));
        headers.append(COOKIE, HeaderValue::from_static("c=d;_backend=ab+/=; e=f"));
        assert_eq!(token_of(&headers), Some("ab+/="));
        assert_eq!(set_cookie("t=").unwrap(), "_backend=t=; Path=/");
    }
}
