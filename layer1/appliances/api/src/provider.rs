//! The API of a provider, which creates and removes resources for apps.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Timestamp, is_default, nullable};

/// The header that identifies a provisioning request. A provider that supports it returns the same resource when the
/// request is repeated; others create a second one.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The body of a provisioning request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProvisionRequest {
    /// Whether the resource is for the platform itself.
    #[serde(skip_serializing_if = "is_default")]
    pub platform: bool,
    /// The id of a removed resource to restore instead.
    #[serde(skip_serializing_if = "is_default")]
    pub restore: Option<String>,
}

/// A resource that a provider created or restored, or whose credentials it rotated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provisioned {
    /// The provider's own id for the resource.
    pub id: String,
    #[serde(default)]
    pub env: BTreeMap<String, String>,
}

/// A removed resource whose data the provider still keeps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemovedResource {
    /// The provider's own id, which a restore request names.
    pub id: String,
    pub removed_at: Option<Timestamp>,
    /// When its data will be destroyed.
    pub destroyed_at: Option<Timestamp>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    pub bytes: i64,
    /// Names of the apps that used it when it was removed. The controller adds them.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    pub apps: Vec<String>,
}

/// The size and health of a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourceUsage {
    /// Its size on disk.
    pub bytes: i64,
    /// Why it is not working normally.
    #[serde(skip_serializing_if = "is_default")]
    pub problem: Option<String>,
}
