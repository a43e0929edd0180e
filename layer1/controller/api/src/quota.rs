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
    /// The sum of the volume sizes of its database servers, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database_disk: Option<u64>,
}

/// What a team uses. Its database servers are counted, other system apps are not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QuotaUsage {
    pub apps: u64,
    /// The sum of the memory limits of jobs, in bytes.
    pub memory: u64,
    pub databases: u64,
    /// The sum of the volume sizes of its database servers, in bytes.
    #[serde(skip_serializing_if = "is_zero")]
    pub database_disk: u64,
}

/// What a team may use, and what it uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TeamQuota {
    pub team: String,
    pub limits: QuotaLimits,
    pub usage: QuotaUsage,
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}
