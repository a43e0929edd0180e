//! A team's quota and its usage.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The reason of the error for a change that would exceed a quota.
pub const REASON_QUOTA_EXCEEDED: &str = "quota_exceeded";

/// What a team may use. Null is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QuotaLimits {
    pub apps: Option<u64>,
    /// The sum of the memory limits of its jobs, in bytes.
    pub memory: Option<u64>,
    pub databases: Option<u64>,
}

/// What a team uses. System apps are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QuotaUsage {
    pub apps: u64,
    /// The sum of the memory limits of jobs, in bytes.
    pub memory: u64,
    pub databases: u64,
}

/// What a team may use, and what it uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TeamQuota {
    pub team: String,
    pub limits: QuotaLimits,
    pub usage: QuotaUsage,
}
