//! The cluster's domain, and its migration to another one.

use router_api::PrivateKeyPem;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::wire::{absent, lenient};

/// A change of the cluster's domain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DomainMigration {
    #[serde(deserialize_with = "lenient")]
    pub id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_tls_cert: Option<ClusterCertificate>,
    /// Without one in the request, the controller provides it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_cert: Option<ClusterCertificate>,
    /// The domain before the migration.
    #[serde(deserialize_with = "lenient")]
    #[schemars(extend("x-required" = true))]
    pub old_domain: String,
    #[serde(deserialize_with = "lenient")]
    #[schemars(extend("x-required" = true))]
    pub domain: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Timestamp>,
}

/// The certificate for the cluster's domain and the names below it, as PEM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClusterCertificate {
    /// The default is `cert`.
    pub ca_cert: String,
    #[schemars(extend("x-required" = true))]
    pub cert: String,
    pub pin: String,
    #[schemars(extend("x-required" = true))]
    pub key: PrivateKeyPem,
}

/// The data of a `domain_migration` event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DomainMigrationEvent {
    pub domain_migration: DomainMigration,
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub error: String,
}

/// The cluster's domain, and the state of its migration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DomainStatus {
    pub domain: String,
    /// The pin of the routers' certificate. It belongs to `domain` unless a migration is unfinished.
    pub pin: String,
    /// The new domain of an unfinished migration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub migrating_to: Option<String>,
    /// Why that migration has stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The CPU architecture of the cluster's hosts; omitted for amd64.
    #[serde(skip_serializing_if = "crate::architecture::is_default")]
    pub architecture: crate::Architecture,
}
