//! The errors of etcd. Like etcd's own client, this one recognizes some of them by their text, because
//! several share a gRPC code.

use serde_json::Value;

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EtcdError {
    /// No endpoint gave a result. The request may have been executed, or may still be.
    #[error("etcd is unavailable: {0}")]
    Unavailable(String),
    /// The alarm NOSPACE is active.
    #[error("etcd has exceeded its storage quota and accepts no writes")]
    Full,
    #[error("etcd refused the request: {0}")]
    Refused(String),
}

/// The gRPC codes Canceled, Unknown, DeadlineExceeded, Internal and Unavailable.
const INCONCLUSIVE: [u64; 5] = [1, 2, 4, 13, 14];

impl EtcdError {
    /// Reads an error body. Streaming calls nest it in `error`, and name the code `grpc_code` before etcd 3.6.
    pub(crate) fn from_json(body: &Value) -> Option<Self> {
        let error = if body["error"].is_object() { &body["error"] } else { body };
        let code = error["code"].as_u64().or_else(|| error["grpc_code"].as_u64())?;
        let message = error["message"].as_str()?.trim_start_matches("etcdserver: ");
        Some(match message {
            "mvcc: database space exceeded" => Self::Full,
            // Another member may succeed. Since etcd 3.6, the last two have the code FailedPrecondition.
            "too many requests" | "not capable" | "rpc not supported for learner" => {
                Self::Unavailable(message.to_owned())
            }
            "user name is empty" => Self::Refused(NO_USER.to_owned()),
            _ if INCONCLUSIVE.contains(&code) && !TOKEN_ERRORS.contains(&message) => {
                Self::Unavailable(message.to_owned())
            }
            _ => Self::Refused(message.to_owned()),
        })
    }

    pub(crate) fn is(&self, message: &str) -> bool {
        matches!(self, Self::Refused(refusal) if refusal == message)
    }

    /// Whether a new token may help.
    pub(crate) fn needs_token(&self) -> bool {
        TOKEN_ERRORS.iter().any(|message| self.is(message))
    }
}

const NO_USER: &str = "a user and a password are required";

/// Authentication was just enabled, the token has expired, or a user or role has changed since it was issued.
const TOKEN_ERRORS: [&str; 4] = [
    NO_USER,
    "invalid auth token",
    "revision of auth store is old",
    "auth: revision in header is old",
];
