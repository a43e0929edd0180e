//! The changes that keep a scheduler's view of formations, jobs and volumes current.

use kit_ids::AppId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ExpandedFormation, Job, Volume};

/// The most records in one batch.
pub const MAX_JOB_RECORDS: usize = 100;

/// An item in the list of changes. Formations and volumes are read at one point in time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SchedulerChange {
    /// Precedes all other items.
    Scope(ChangeScope),
    Formation(Box<ExpandedFormation>),
    /// An active formation that the caller has already. It has no artifacts, and its release has only an ID.
    KnownFormation(Box<ExpandedFormation>),
    Job(Box<Job>),
    Volume(Box<Volume>),
}

/// What a list of changes replaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeScope {
    /// For the next request.
    pub cursor: String,
    /// The list has all active formations, active jobs and volumes of these apps. If absent, it has those of all apps.
    pub apps: Option<Vec<AppId>>,
}
