//! Providers (services that make databases and the like) and the resources they made.

use std::collections::BTreeMap;

use appliance_api::provider::Provisioned;
use kit_ids::{AppId, ProviderId, ResourceId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::wire::{absent, blank_as_none, lenient, texts};
use crate::{DatabaseServer, ProviderDescription, ResourceUsage, Timestamp};

/// A service that creates resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Provider {
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub id: Option<ProviderId>,
    /// The URL at which it creates resources. Only cluster admins see it.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub url: String,
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub name: String,
    /// When it was created.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub created_at: Option<Timestamp>,
    /// When it was last changed.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub updated_at: Option<Timestamp>,
}

/// What a provider offers, and whether it is running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProviderStatus {
    /// False for an engine of the platform before its first use.
    pub started: bool,
    /// Null until it is started, and for providers that know only the original's protocol.
    pub description: Option<ProviderDescription>,
    /// How many servers a new database gets on this cluster.
    pub servers: u32,
    /// Why the engine cannot run on this cluster; omitted if it can.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unavailable: Option<String>,
}

/// A request to replace a resource's data with that of another resource of the same provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CopyRequest {
    /// A resource of the same provider.
    pub from: ResourceId,
}

/// The state of an app's database. It contains no credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ResourceInfo {
    pub id: Option<ResourceId>,
    /// The provider's name, not its ID.
    pub provider: String,
    /// While the servers are unavailable, it has a problem, and no size, version or connections.
    #[serde(flatten)]
    pub usage: ResourceUsage,
    /// The app's variables that hold its URL.
    pub variables: Vec<String>,
    /// The names of the other apps that it is attached to, or whose variables contain its password.
    pub shared_with: Vec<String>,
    pub servers: Vec<DatabaseServer>,
    /// The team's server that has the database, with its disk space. Null on a shared server, and for Redis.
    pub team_server: Option<crate::TeamServer>,
}

/// The URLs of a database. Each contains a password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ResourceUrls {
    /// With the owner's credentials.
    pub owner: LoginUrls,
    /// With those of the read-only login; null if there is none.
    pub read_only: Option<LoginUrls>,
}

/// Where one login reaches a database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LoginUrls {
    pub primary: String,
    /// It reads from a replica, which may lag, or from the primary while none is ready. Null without replicas.
    pub replica: Option<String>,
}

/// A request for a resource.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "NewResource")]
pub struct ResourceReq {
    /// Ids or names of apps that get it.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub apps: Vec<String>,
    /// Options for the provider. All keys but `restore` and `locale` are for cluster admins.
    #[serde(deserialize_with = "lenient")]
    pub config: Option<serde_json::Value>,
}

/// A database or another service of an app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Resource {
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub id: Option<ResourceId>,
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub provider: Option<ProviderId>,
    /// The provider's own id of it.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub external_id: String,
    /// The variables with which an app uses it. The values are empty for viewers.
    #[serde(deserialize_with = "texts", skip_serializing_if = "absent")]
    pub env: BTreeMap<String, String>,
    /// The apps that use it.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub apps: Vec<AppId>,
    /// When it was created.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub created_at: Option<Timestamp>,
}

impl Resource {
    /// The name of both the app and the service of its database servers, from a variable such as `FLYNN_POSTGRES`.
    pub fn database_service(&self) -> Option<&str> {
        self.env
            .iter()
            .find(|(name, _)| name.starts_with("FLYNN_"))
            .map(|(_, value)| value.as_str())
    }

    /// The resource as its provider knows it.
    pub fn provisioned(&self) -> Provisioned {
        Provisioned { id: self.external_id.clone(), env: self.env.clone() }
    }
}
