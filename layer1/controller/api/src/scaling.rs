//! Scaling policies: process types that sleep while they are idle, or whose count follows their load.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Nanoseconds, Timestamp};

/// How the platform scales a process type. It has no effect while the process type is scaled to zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ScalingPolicy {
    /// Nanoseconds without a request after which its jobs are stopped. The next request starts them again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sleep_after: Option<Nanoseconds>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<Autoscale>,
}

impl ScalingPolicy {
    pub fn is_empty(&self) -> bool {
        self.sleep_after.is_none() && self.autoscale.is_none()
    }
}

/// The range of a process type's count, and the load that each job should have. With both targets, the one that needs
/// more jobs decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Autoscale {
    /// At least 1.
    pub min: u32,
    pub max: u32,
    /// The target of concurrent requests per job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<u32>,
    /// The target of CPU usage per job, in percent of one CPU.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<u32>,
}

/// An app's scaling policies and what they have decided.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppScaling {
    /// The process types that have a policy, by name.
    pub processes: Vec<ProcessScaling>,
    /// The last 100 decisions, the newest first.
    pub decisions: Vec<ScalingDecision>,
}

/// A process type with a scaling policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProcessScaling {
    #[serde(rename = "type")]
    pub process_type: String,
    pub policy: ScalingPolicy,
    /// The count in the formation. A sleeping process type keeps it, and wakes with that many jobs.
    pub count: u32,
    pub sleeping: bool,
    /// Why the policy, or a part of it, has no effect at present.
    pub warnings: Vec<String>,
}

/// A change that a scaling policy made, or could not make.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ScalingDecision {
    pub created_at: Timestamp,
    #[serde(rename = "type")]
    pub process_type: String,
    /// The number of jobs before; 0 if the process type woke.
    pub from: u32,
    /// The number of jobs after; 0 if it went to sleep, and equal to `from` if the team's quota prevented the change.
    pub to: u32,
    /// For example `no requests for 15m`.
    pub reason: String,
}

impl std::fmt::Display for ScalingDecision {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { process_type, from, to, reason, created_at: _ } = self;
        match (from, to) {
            (_, 0) => write!(f, "{process_type} is going to sleep: {reason}"),
            (0, _) => write!(f, "{process_type} is waking up: {reason}"),
            _ if from == to => write!(f, "{process_type} stays at {from}: {reason}"),
            _ => write!(f, "{process_type} scaled from {from} to {to}: {reason}"),
        }
    }
}
