//! Why a receiver was not reached.

use std::time::Duration;

use http::StatusCode;

use crate::Refusal;

/// Why a receiver was not reached. Each text is complete, and safe to show to the user who gave the
/// address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text omits the URL, which may contain a secret.
    #[error("invalid URL: {0}")]
    Url(&'static str),
    #[error("invalid header: {0}")]
    Header(String),
    /// The given CA certificate is invalid, or the system has no root certificates.
    #[error("cannot verify TLS certificates: {0}")]
    Roots(String),
    #[error("{host}:{port} is not allowed: {reason}")]
    Refused { host: String, port: u16, reason: Refusal },
    #[error("cannot resolve {host}")]
    Resolve { host: String },
    /// Refused, unreachable or timed out. The difference would help to map a network.
    #[error("cannot connect to {host}:{port}")]
    Connect { host: String, port: u16 },
    #[error("TLS handshake with {host} failed: {reason}")]
    Tls { host: String, reason: &'static str },
    /// The receiver may have processed the request.
    #[error("no valid HTTP response from {host}")]
    NoResponse { host: String },
    /// A status other than 2xx.
    #[error("{host} responded with {status}{detail}")]
    Status {
        host: String,
        status: StatusCode,
        /// Empty, or a colon and a short explanation.
        detail: String,
        /// The header `Retry-After`, if it has a number of seconds.
        retry_after: Option<Duration>,
    },
}

impl Error {
    /// The status of the receiver's response, if there was one.
    pub fn status(&self) -> Option<StatusCode> {
        if let Self::Status { status, .. } = self { Some(*status) } else { None }
    }
}
