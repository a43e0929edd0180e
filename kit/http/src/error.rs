//! The errors of Flynn's APIs with their HTTP statuses. Errors in a client are
//! [`crate::ClientError`].

use std::error::Error;
use std::fmt;

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// This header contains the message of 404 responses that have no body.
pub const NOT_FOUND_HEADER: http::HeaderName = http::HeaderName::from_static("flynn-not-found");
/// This header contains the kind of the missing object, such as `app`, in the same responses.
pub const NOT_FOUND_KIND_HEADER: http::HeaderName =
    http::HeaderName::from_static("flynn-not-found-kind");

/// The code of an error. Unknown codes become [`Unknown`](Self::Unknown).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ErrorCode {
    /// The requested resource does not exist.
    #[serde(rename = "not_found")]
    NotFound,
    /// The object named in the request does not exist.
    #[serde(rename = "object_not_found")]
    ObjectNotFound,
    /// An object with this name or id exists already.
    #[serde(rename = "object_exists")]
    ObjectExists,
    /// The request conflicts with the current state.
    #[serde(rename = "conflict")]
    Conflict,
    /// A condition of the request is not met.
    #[serde(rename = "precondition_failed")]
    PreconditionFailed,
    /// The body is not the expected JSON.
    #[serde(rename = "syntax_error")]
    Syntax,
    /// A value in the request is invalid.
    #[serde(rename = "validation_error")]
    Validation,
    /// The body is larger than the service's limit.
    #[serde(rename = "request_body_too_big")]
    RequestBodyTooBig,
    /// The key or token is missing or invalid.
    #[serde(rename = "unauthorized")]
    Unauthorized,
    /// The credential is valid, but does not permit the request.
    #[serde(rename = "forbidden")]
    Forbidden,
    /// Too many requests at the same time.
    #[serde(rename = "ratelimited")]
    RateLimited,
    /// The service is not available now. The request can be repeated.
    #[serde(rename = "service_unavailable")]
    ServiceUnavailable,
    /// Any other error that the caller has not caused.
    #[serde(rename = "unknown_error", other)]
    Unknown,
}

impl ErrorCode {
    /// The code's text in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NotFound => "not_found",
            Self::ObjectNotFound => "object_not_found",
            Self::ObjectExists => "object_exists",
            Self::Conflict => "conflict",
            Self::PreconditionFailed => "precondition_failed",
            Self::Syntax => "syntax_error",
            Self::Validation => "validation_error",
            Self::RequestBodyTooBig => "request_body_too_big",
            Self::Unauthorized => "unauthorized",
            Self::Forbidden => "forbidden",
            Self::Unknown => "unknown_error",
            Self::RateLimited => "ratelimited",
            Self::ServiceUnavailable => "service_unavailable",
        }
    }

    /// The HTTP status of the code.
    pub fn status(self) -> StatusCode {
        match self {
            Self::NotFound | Self::ObjectNotFound => StatusCode::NOT_FOUND,
            Self::ObjectExists | Self::Conflict => StatusCode::CONFLICT,
            Self::PreconditionFailed => StatusCode::PRECONDITION_FAILED,
            Self::Syntax | Self::Validation | Self::RequestBodyTooBig => StatusCode::BAD_REQUEST,
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::Unknown => StatusCode::INTERNAL_SERVER_ERROR,
            Self::RateLimited => StatusCode::TOO_MANY_REQUESTS,
            Self::ServiceUnavailable => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The error body: `{"code","message","detail"?,"retry"}`, in this order.
///
/// Its text is `<code>: <message>`, as the command line prints it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("{code}: {message}")]
pub struct ApiError {
    /// The kind of the error.
    pub code: ErrorCode,
    /// The message for users.
    #[serde(default)]
    pub message: String,
    /// Additional data for programs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<Value>,
    /// Whether the same request may succeed later.
    #[serde(default)]
    pub retry: bool,
}

const SYNTAX: &str = "The provided JSON input is invalid";
const TOO_BIG: &str = "The provided request body is too big";
const UNKNOWN: &str = "Something went wrong";

impl ApiError {
    /// An error without detail, for a request that should not be repeated.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), detail: None, retry: false }
    }

    /// Adds data for programs.
    #[must_use]
    pub fn with_detail(self, detail: Value) -> Self {
        Self { detail: Some(detail), ..self }
    }

    /// Adds a machine-readable reason, as the member `reason` of `detail`.
    #[must_use]
    pub fn with_reason(self, reason: &str) -> Self {
        self.with_member("reason", reason)
    }

    /// The machine-readable reason, which is more specific than the code.
    pub fn reason(&self) -> Option<&str> {
        self.member("reason")
    }

    /// Adds the kind of the missing object, as the member `kind` of `detail`.
    #[must_use]
    pub fn with_missing_kind(self, kind: &str) -> Self {
        self.with_member("kind", kind)
    }

    /// The kind of object that was not found, such as `app` or `release`, if the server sent it.
    pub fn missing_kind(&self) -> Option<&str> {
        self.member("kind").filter(|_| self.status() == StatusCode::NOT_FOUND)
    }

    fn with_member(mut self, name: &str, value: &str) -> Self {
        if let Value::Object(detail) = self.detail.get_or_insert_with(|| serde_json::json!({})) {
            detail.insert(name.to_owned(), value.into());
        }
        self
    }

    fn member(&self, name: &str) -> Option<&str> {
        self.detail.as_ref()?.get(name)?.as_str()
    }

    /// Sets whether the same request may succeed later.
    #[must_use]
    pub fn with_retry(self, retry: bool) -> Self {
        Self { retry, ..self }
    }

    /// A field's value is invalid: message `<field> <what>`, detail `{"field":"<field>"}`.
    pub fn validation(field: &str, what: impl fmt::Display) -> Self {
        let detail = serde_json::json!({ "field": field });
        Self::new(ErrorCode::Validation, format!("{field} {what}")).with_detail(detail)
    }

    /// The request as a whole is invalid.
    pub fn validation_plain(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Validation, message)
    }

    /// The object named in the request does not exist.
    pub fn object_not_found(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::ObjectNotFound, message)
    }

    /// The requested resource does not exist.
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::NotFound, message)
    }

    /// The request conflicts with the current state.
    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Conflict, message)
    }

    /// An object with this name or id exists already.
    pub fn object_exists(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::ObjectExists, message)
    }

    /// A condition of the request is not met.
    pub fn precondition_failed(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::PreconditionFailed, message)
    }

    /// The body is not the expected JSON.
    pub fn syntax() -> Self {
        Self::new(ErrorCode::Syntax, SYNTAX)
    }

    /// The body is larger than the service's limit.
    pub fn request_body_too_big() -> Self {
        Self::new(ErrorCode::RequestBodyTooBig, TOO_BIG)
    }

    /// The key or token is missing or invalid.
    pub fn unauthorized(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Unauthorized, message)
    }

    /// The credential is valid, but does not permit the request.
    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Forbidden, message)
    }

    /// Too many requests at the same time. The request can be repeated.
    pub fn rate_limited(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::RateLimited, message).with_retry(true)
    }

    /// The service is not available now. The request can be repeated.
    pub fn service_unavailable(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::ServiceUnavailable, message).with_retry(true)
    }

    /// "Something went wrong", for errors that the caller cannot solve.
    pub fn unknown() -> Self {
        Self::new(ErrorCode::Unknown, UNKNOWN)
    }

    /// Logs `error` with its causes, and returns "Something went wrong", because callers should not
    /// see internal details.
    pub fn internal(error: &dyn Error) -> Self {
        tracing::error!(error = %kit_diagnostics::with_causes(error), "request failed");
        Self::unknown()
    }

    /// The HTTP status of the error.
    pub fn status(&self) -> StatusCode {
        self.code.status()
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        crate::json::respond(self.status(), &self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [ErrorCode; 13] = [
        ErrorCode::NotFound,
        ErrorCode::ObjectNotFound,
        ErrorCode::ObjectExists,
        ErrorCode::Conflict,
        ErrorCode::PreconditionFailed,
        ErrorCode::Syntax,
        ErrorCode::Validation,
        ErrorCode::RequestBodyTooBig,
        ErrorCode::Unauthorized,
        ErrorCode::Forbidden,
        ErrorCode::Unknown,
        ErrorCode::RateLimited,
        ErrorCode::ServiceUnavailable,
    ];

    #[test]
    fn codes_have_one_text_on_the_wire_and_in_messages() {
        let statuses = [404, 404, 409, 409, 412, 400, 400, 400, 401, 403, 500, 429, 503];
        for (code, status) in ALL.into_iter().zip(statuses) {
            let wire = serde_json::to_string(&code).unwrap();
            assert_eq!(wire, format!("\"{code}\""));
            assert_eq!(serde_json::from_str::<ErrorCode>(&wire).unwrap(), code);
            assert_eq!(code.status().as_u16(), status, "{code}");
        }
        assert_eq!(serde_json::from_str::<ErrorCode>("\"odd\"").unwrap(), ErrorCode::Unknown);
    }

    #[test]
    fn the_body_has_the_order_of_the_wire() {
        for (error, want) in [
            (
                ApiError::validation("lines", "must be small"),
                r#"{"code":"validation_error","message":"lines must be small","detail":{"field":"lines"},"retry":false}"#,
            ),
            (
                ApiError::service_unavailable("later"),
                r#"{"code":"service_unavailable","message":"later","retry":true}"#,
            ),
            (
                ApiError::unknown(),
                r#"{"code":"unknown_error","message":"Something went wrong","retry":false}"#,
            ),
        ] {
            assert_eq!(serde_json::to_string(&error).unwrap(), want);
            assert_eq!(serde_json::from_str::<ApiError>(want).unwrap(), error);
        }
    }

    #[test]
    fn the_text_is_what_the_command_line_prints() {
        let error = ApiError::conflict("Duplicate route");
        assert_eq!(error.to_string(), "conflict: Duplicate route");
    }
}
