//! The state of a certificate that the controller orders for a route's domain (ACME, RFC 8555).

use chrono::{DateTime, Utc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of an automatic certificate. Set by the controller, ignored in requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ManagedCertificate {
    /// Whether the route's `certificate` is the automatic one. If not, it is an upload that is served until then.
    #[serde(default)]
    pub issued: bool,
    /// Why the last request failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// When the certificate is next requested: initially, after a failure or for renewal.
    #[serde(with = "crate::time")]
    #[schemars(with = "DateTime<Utc>")]
    pub next_order: DateTime<Utc>,
    /// What routers respond to the CA while a request is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub challenge: Option<AcmeChallenge>,
}

/// The proof that the cluster serves a domain. Routers present it by HTTP (http-01) and by TLS (tls-alpn-01).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AcmeChallenge {
    /// The last part of the path that the CA requests.
    pub token: String,
    /// The response: the token and a digest of the account's public key. It is not secret.
    pub key_authorization: String,
}
