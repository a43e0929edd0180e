//! Certificates with private keys, as routes contain them. Components with a TLS library verify that they
//! match; the error messages are defined here.

use std::fmt;
use std::str::FromStr;

use chrono::{DateTime, Utc};
use kit_ids::RouteId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::zero_time;

/// A certificate with its key, in PEM. A route has at most one; several routes may share it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Certificate {
    /// The id, which the controller assigns to each certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<CertificateId>,
    /// Routes that get this certificate; in requests only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<RouteId>,
    /// The certificate chain, leaf first.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cert: String,
    /// The private key in PEM. Only cluster admins get it back.
    #[serde(default, skip_serializing_if = "PrivateKeyPem::is_empty")]
    pub key: PrivateKeyPem,
    /// Year 1 until stored.
    #[serde(with = "crate::time", default = "zero_time")]
    #[schemars(with = "DateTime<Utc>")]
    pub created_at: DateTime<Utc>,
    /// Year 1 until stored.
    #[serde(with = "crate::time", default = "zero_time")]
    #[schemars(with = "DateTime<Utc>")]
    pub updated_at: DateTime<Utc>,
}

impl Certificate {
    /// A new certificate, trimmed like stored ones.
    pub fn new(cert: &str, key: &str) -> Self {
        Self {
            id: None,
            routes: Vec::new(),
            cert: cert.trim().to_owned(),
            key: PrivateKeyPem::new(key.trim()),
            created_at: zero_time(),
            updated_at: zero_time(),
        }
    }

    /// Whether certificate and key are both empty: such an object counts as none.
    pub fn is_empty(&self) -> bool {
        self.cert.is_empty() && self.key.is_empty()
    }
}

/// A private key in PEM. Its debug output does not contain it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline, description = "")]
pub struct PrivateKeyPem(String);

impl PrivateKeyPem {
    /// Wraps a key's text.
    pub fn new(pem: &str) -> Self {
        Self(pem.to_owned())
    }

    /// The key's text, for the TLS library and for requests; never for logs.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Whether the text is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Debug for PrivateKeyPem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_empty() { "[none]" } else { "[redacted]" })
    }
}

/// A certificate's id: a UUID.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "String", into = "String")]
#[schemars(inline, description = "")]
pub struct CertificateId(String);

impl CertificateId {
    /// The id as it stands on the wire.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for CertificateId {
    type Err = kit_ids::ParseIdError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::try_from(text.to_owned())
    }
}

impl TryFrom<String> for CertificateId {
    type Error = kit_ids::ParseIdError;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        let valid = kit_ids::is_uuid(&text);
        if valid { Ok(Self(text)) } else { Err(kit_ids::ParseIdError::NotAUuid(text)) }
    }
}

impl From<CertificateId> for String {
    fn from(id: CertificateId) -> Self {
        id.0
    }
}

impl fmt::Display for CertificateId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The reason why certificate and key do not form a pair. Clients may rely on the messages.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateProblem {
    /// Both are valid, but do not match.
    #[error("tls: private key does not match public key")]
    KeyMismatch,
    /// The text contains no certificate.
    #[error("tls: failed to find any PEM data in certificate input")]
    NoCertificate,
    /// The text contains no key.
    #[error("tls: failed to find any PEM data in key input")]
    NoKey,
    /// The PEM data is invalid.
    #[error("tls: {0}")]
    Unusable(String),
}
