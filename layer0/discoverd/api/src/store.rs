//! Wire types for a discoverd that keeps its log in etcd, in place of the embedded Raft.

use serde::{Deserialize, Serialize};

/// The variable with the store's URL. The names of its other settings begin with this name.
pub const STORE_VARIABLE: &str = "DISCOVERD_STORE";
/// The variable with the ID that all servers of one cluster share.
pub const STORE_CLUSTER_VARIABLE: &str = "DISCOVERD_STORE_CLUSTER";
/// The key that marks a prefix as used. Its value is a JSON object with the ID in the field `cluster`.
pub const STORE_HEAD_KEY: &str = "head";

/// The response of `GET /store` (an extension of the original API).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalStore {
    /// It contains no secret.
    pub url: String,
    /// The index of this server's copy of the registry.
    pub index: u64,
    /// Why this server cannot use the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<StoreProblem>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreProblem {
    pub kind: StoreProblemKind,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StoreProblemKind {
    /// No endpoint responds, or none has a quorum.
    Unavailable,
    /// The store has exceeded its quota.
    Full,
    /// The prefix belongs to another cluster, or has a newer format.
    Foreign,
    /// The store lacks data that it had acknowledged. A rebuild writes a server's copy to it.
    Lost,
    /// Any other error, such as a wrong password.
    #[serde(other)]
    Refused,
}
