//! Entries of the audit log, and the result of verifying its hash chain.

use kit_ids::AppId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// A request as the audit log recorded it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    /// Entries are numbered without gaps.
    pub id: i64,
    pub created_at: Timestamp,
    /// A user, token, key or component.
    pub actor: String,
    /// The client's address as the router saw it. Empty for requests from inside the cluster.
    pub address: String,
    /// The endpoint's summary, such as "Deploy a release".
    pub action: String,
    /// The method and path.
    pub request: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_id: Option<AppId>,
    /// The app's name at that time.
    pub app: String,
    /// `succeeded`, `refused`, `failed`, or `interrupted` if the client disconnected before the result was known.
    #[schemars(extend("enum" = ["succeeded", "refused", "failed", "interrupted"]))]
    pub outcome: String,
    /// Facts about the change, such as the names of changed variables. Never secret values.
    pub detail: serde_json::Map<String, serde_json::Value>,
    /// The SHA-256 of the entry and the previous hash, in hexadecimal.
    pub hash: String,
}

/// Selects entries, which are returned newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditFilter {
    /// An app's name or ID.
    pub app: Option<String>,
    /// An actor. A user's address also selects that user's tokens.
    pub actor: Option<String>,
    /// Only entries with a lower ID.
    pub before_id: Option<i64>,
    /// At most 1,000; the default is 100.
    pub count: Option<i64>,
}

/// The result of verifying the hash chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditVerification {
    /// The number of entries that were verified.
    pub entries: i64,
    /// The newest entry as `ID:HASH`. Stored elsewhere, it reveals a rewritten chain in a later verification.
    pub checkpoint: String,
    /// The first inconsistency. Absent if the chain is intact.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}
