//! Requests and responses of the test authority.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use http::header::{CONTENT_TYPE, LOCATION, RETRY_AFTER};
use http::{HeaderValue, StatusCode};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The content of a signed request (JWS).
#[derive(Debug)]
pub(super) struct Signed {
    pub(super) nonce: String,
    pub(super) url: String,
    pub(super) account: Option<String>,
    /// The digest of the key that the request contains (RFC 7638).
    pub(super) thumbprint: String,
    pub(super) payload: Value,
}

impl Signed {
    pub(super) fn read(body: &[u8]) -> Option<Self> {
        let message: Value = serde_json::from_slice(body).ok()?;
        let part = |name: &str| decoded(message[name].as_str().unwrap_or_default());
        let head: Value = serde_json::from_slice(&part("protected")).ok()?;
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let key = &head["jwk"];
        let canonical = format!(
            r#"{{"crv":{},"kty":{},"x":{},"y":{}}}"#,
            key["crv"], key["kty"], key["x"], key["y"]
        );
        Some(Self {
            nonce: text(&head["nonce"])?,
            url: text(&head["url"])?,
            account: text(&head["kid"]),
            thumbprint: digest(&canonical),
            payload: serde_json::from_slice(&part("payload")).unwrap_or_default(),
        })
    }

    /// Whether the request has an external account binding with this key ID and a valid signature.
    pub(super) fn is_bound_to(&self, id: &str, key: &[u8]) -> bool {
        let part =
            |name: &str| self.payload["externalAccountBinding"][name].as_str().unwrap_or_default();
        let head: Value = serde_json::from_slice(&decoded(part("protected"))).unwrap_or_default();
        let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts any key");
        mac.update(format!("{}.{}", part("protected"), part("payload")).as_bytes());
        head["kid"] == id && mac.verify_slice(&decoded(part("signature"))).is_ok()
    }
}

pub(super) fn digest(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(text))
}

pub(super) fn decoded(text: &str) -> Vec<u8> {
    URL_SAFE_NO_PAD.decode(text).unwrap_or_default()
}

#[derive(Debug)]
pub(super) struct Reply {
    status: StatusCode,
    content_type: &'static str,
    location: Option<String>,
    retry_after: Option<Duration>,
    body: String,
}

/// A refusal (RFC 7807).
pub(super) fn problem(status: StatusCode, kind: &str, detail: &str) -> Reply {
    let kind = format!("urn:ietf:params:acme:error:{kind}");
    let body = json!({ "type": kind, "detail": detail, "status": status.as_u16() }).to_string();
    Reply { status, content_type: "application/problem+json", body, ..Reply::json(&Value::Null) }
}

impl Reply {
    pub(super) fn json(body: &Value) -> Self {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        Self {
            status: StatusCode::OK,
            content_type: "application/json",
            location: None,
            retry_after: None,
            body,
        }
    }

    pub(super) fn text(content_type: &'static str, body: Option<String>) -> Self {
        match body {
            Some(body) => Self { content_type, body, ..Self::json(&Value::Null) },
            None => problem(StatusCode::NOT_FOUND, "malformed", "not issued yet"),
        }
    }

    pub(super) fn created(self, location: String) -> Self {
        Self { status: StatusCode::CREATED, location: Some(location), ..self }
    }

    pub(super) fn retry_after(self, wait: Duration) -> Self {
        Self { retry_after: Some(wait), ..self }
    }

    pub(super) fn into_response(self, nonce: &str) -> Response {
        let mut response = Response::new(Body::from(self.body));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        let text = |text: &str| HeaderValue::from_str(text).expect("a header's value");
        headers.insert("replay-nonce", text(nonce));
        if let Some(location) = &self.location {
            headers.insert(LOCATION, text(location));
        }
        if let Some(wait) = self.retry_after {
            headers.insert(RETRY_AFTER, HeaderValue::from(wait.as_secs()));
        }
        response
    }
}
