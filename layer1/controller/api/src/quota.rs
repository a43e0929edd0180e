//! A team's quota and its usage.

use serde::{Deserialize, Serialize};

/// The reason of the error for a change that would exceed a quota.
pub const REASON_QUOTA_EXCEEDED: &str = "quota_exceeded";

/// What a team may use; `None` is unlimited. The body of `PUT /teams/T/quota`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QuotaLimits {
    pub apps: Option<u64>,
    /// The sum of the memory limits of its jobs, in bytes.
    pub memory: Option<u64>,
    pub databases: Option<u64>,
}

/// What a team uses, in the units of [`QuotaLimits`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QuotaUsage {
    pub apps: u64,
    pub memory: u64,
    pub databases: u64,
}

/// The response of `GET` and `PUT /teams/T/quota`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TeamQuota {
    pub team: String,
    pub limits: QuotaLimits,
    pub usage: QuotaUsage,
}
