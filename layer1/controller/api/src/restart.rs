//! Restarts: deployments that replace jobs without changing the release.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::JobUuid;

/// A request to restart jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RestartRequest {
    /// A process type, a job's name or a job's ID; empty for all jobs of the app.
    pub target: String,
}

/// What a restart replaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Restart {
    /// The target of the request.
    pub target: String,
    /// The jobs that ran when it was requested.
    pub jobs: Vec<JobUuid>,
    /// A message for each process type whose jobs must stop before their replacements start.
    pub warnings: Vec<String>,
}

/// A restart's current instructions for the scheduler. They apply until the next step, or until the restart finishes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestartStep {
    /// Jobs that keep running but no longer count toward the formation, so that replacements start beside them.
    pub replace: Vec<JobUuid>,
    /// The old jobs that this step stops.
    pub stop: Vec<JobUuid>,
}
