//! The copies of data that providers keep for some days, and the request that destroys one earlier.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::RemovedResource;

crate::names::text_enum! {
    /// Why a provider keeps a copy.
    KeptReason {
        /// The resource was removed, and can be restored.
        Removed = "removed",
        /// The database was moved to another server. Its old copy has the same ID.
        Moved = "moved",
        /// A restore from a backup has replaced the database, and can be undone.
        Replaced = "replaced",
    }
}

/// Data that no app uses, and that takes space on its server until it expires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeptCopy {
    #[serde(flatten)]
    pub removed: RemovedResource,
    /// The name of a team's server or of the shared one. It is empty for Redis and for an operator's provider.
    #[serde(default)]
    pub server: String,
    #[serde(default = "removed")]
    pub reason: KeptReason,
}

/// Controllers up to 0.5.0 report no reason.
fn removed() -> KeptReason {
    KeptReason::Removed
}

/// A request to destroy a kept copy at once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PurgeRequest {
    /// The ID of the copy, as listed.
    pub id: String,
    /// Its server, as listed. It is required if several servers keep a copy with this ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
}
