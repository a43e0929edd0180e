//! The cluster key: its status, rotation and replacement.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The accepted cluster keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClusterKeyStatus {
    pub enabled: bool,
    /// The keys that are accepted, current ones first.
    pub keys: Vec<ClusterKey>,
}

/// A key that is accepted as the cluster key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterKey {
    /// The first 12 hexadecimal digits of the key's SHA-256.
    pub fingerprint: String,
    /// When the controller generated it; null for a key in `AUTH_KEY`.
    pub created_at: Option<Timestamp>,
    /// The end of its grace period; null for a current key.
    pub expires_at: Option<Timestamp>,
}

/// A request for a new cluster key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ClusterKeyRotation {
    /// How long the former keys keep working. The default is one hour.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace_seconds: Option<u64>,
}

/// A new cluster key. The controller stores only its digest.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IssuedClusterKey {
    pub key: String,
    /// When the last former key stops working; null if none works any longer.
    pub grace_ends_at: Option<Timestamp>,
}

impl fmt::Debug for IssuedClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IssuedClusterKey").finish_non_exhaustive()
    }
}
