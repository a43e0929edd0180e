//! The errors of calls.

use std::time::Duration;

use http::StatusCode;

use crate::error::{ApiError, ErrorCode};

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server returned an API error. The text is that of the API error, as the command line
    /// prints it.
    #[error("{error}")]
    Api { status: StatusCode, error: Box<ApiError> },
    /// The server answered 404 without an error body.
    #[error("resource not found: {url}")]
    NotFound { url: String },
    /// The server returned another status than 2xx without an API error.
    #[error("unexpected HTTP status {status} from {url}{}", excerpt(.body))]
    Status {
        status: StatusCode,
        url: String,
        /// The beginning of the response's body.
        body: String,
    },
    /// The connection failed, so the request was not sent.
    #[error("cannot connect to {url}")]
    Connect { url: String, source: Box<dyn std::error::Error + Send + Sync> },
    /// The connection failed after the request was sent, which may have been executed.
    #[error("request to {url} failed")]
    Transport { url: String, source: Box<dyn std::error::Error + Send + Sync> },
    /// The server did not answer in time. The request may have been executed.
    #[error("timed out after {within:?} waiting for {what}")]
    Timeout {
        /// What did not arrive in time.
        what: &'static str,
        within: Duration,
    },
    /// The response is not the expected JSON.
    #[error("the response of {url} is not the expected JSON")]
    Decode { url: String, source: serde_json::Error },
    /// The request's body cannot be encoded as JSON.
    #[error("cannot encode the request as JSON")]
    Encode(#[source] serde_json::Error),
    /// The response is larger than the client's limit.
    #[error("the response of {url} is larger than {limit} bytes")]
    TooLarge {
        url: String,
        /// The limit in bytes.
        limit: usize,
    },
    /// Too many redirects, probably a loop.
    #[error("more than {limit} redirects")]
    TooManyRedirects {
        /// The number of redirects that were followed.
        limit: usize,
    },
    /// A streamed body was redirected; it cannot be sent again.
    #[error("streamed request was redirected to {location}")]
    BodyNotRepeatable {
        /// The target of the redirect.
        location: String,
    },
    /// The server did not upgrade the connection.
    #[error("server did not upgrade the connection: HTTP status {status}")]
    NotUpgraded { status: StatusCode },
    /// The server accepted the upgrade, but it did not complete.
    #[error("upgrade of {url} failed")]
    Upgrade { url: String, source: std::io::Error },
    /// The URL is invalid.
    #[error("bad URL {url:?}: it must be http://HOST[:PORT]/PATH or https://…")]
    BadUrl { url: String },
    /// A header's value has characters that headers cannot have.
    #[error("value of header {name} is not allowed in HTTP")]
    BadHeader { name: String },
    /// The client has no server.
    #[error("no server address is configured")]
    NoServer,
}

impl ClientError {
    /// The code of the server's error, if it sent one.
    pub fn api_code(&self) -> Option<ErrorCode> {
        self.api().map(|error| error.code)
    }

    /// The server's error, if it sent one.
    pub fn api(&self) -> Option<&ApiError> {
        if let Self::Api { error, .. } = self { Some(error) } else { None }
    }

    /// Whether the requested resource does not exist, with or without an API error.
    pub fn is_not_found(&self) -> bool {
        if let Self::Api { status, .. } = self {
            return *status == StatusCode::NOT_FOUND;
        }
        matches!(self, Self::NotFound { .. })
    }

    /// The kind of object that was not found, such as `app`.
    pub fn missing_kind(&self) -> Option<&str> {
        self.api()?.missing_kind()
    }

    /// Whether the request conflicts with the server's current state. Read it again before the next
    /// attempt.
    pub fn is_conflict(&self) -> bool {
        self.api_code() == Some(ErrorCode::Conflict)
    }

    /// Whether the connection failed, so that the request was certainly not executed.
    pub fn is_connect(&self) -> bool {
        matches!(self, Self::Connect { .. })
    }

    /// Whether the request can be repeated: it was not sent, or the server says that it may succeed
    /// later.
    pub fn is_retryable(&self) -> bool {
        self.is_connect() || self.api().is_some_and(|error| error.retry)
    }
}

fn excerpt(body: &str) -> String {
    let line = body.lines().next().unwrap_or_default().trim();
    if line.is_empty() { String::new() } else { format!(": {line}") }
}
