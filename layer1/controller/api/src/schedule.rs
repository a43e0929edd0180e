//! Schedules, and runs: the jobs that the worker starts, follows and retries.

use kit_ids::{JobId, ReleaseId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::wire::absent;
use crate::{NewJob, Resources, Timestamp};

/// Metadata of releases: the `cron` entries of `app.json`, as a JSON list of [`NewSchedule`]. They replace the app's
/// earlier entries when the release becomes current.
pub const META_CRON: &str = "git.cron";

/// The characters of a schedule's or a run's ID that listings show. The API accepts them in place of the ID.
const SHORT_ID: usize = 8;

/// The beginning of the ID of a schedule or a run.
pub fn short_id(id: &str) -> &str {
    id.get(..SHORT_ID).unwrap_or(id)
}

crate::names::text_enum! {
    /// What happens when a run is due while an earlier one is active.
    Concurrency {
        /// The new run is skipped.
        Forbid = "forbid",
        Allow = "allow",
        /// The earlier run is stopped first.
        Replace = "replace",
    }
}

/// The settings of a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewSchedule {
    /// A cron expression, such as `0 3 * * *`.
    #[schemars(extend("x-required" = true))]
    pub schedule: String,
    /// A command line, or the name of a process type. Empty for viewers.
    #[schemars(extend("x-required" = true))]
    pub command: String,
    /// An IANA name. The default is UTC.
    #[serde(skip_serializing_if = "absent")]
    pub timezone: Option<String>,
    /// `forbid` by default.
    #[serde(skip_serializing_if = "absent")]
    pub concurrency_policy: Option<Concurrency>,
    /// In seconds, for each attempt. The default is a day.
    #[serde(skip_serializing_if = "absent")]
    pub time_limit: Option<u32>,
    /// How often a failed run is repeated.
    pub retries: u32,
    #[serde(skip_serializing_if = "absent")]
    pub resources: Resources,
    pub paused: bool,
}

/// A command that runs at recurring times.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Schedule {
    #[schemars(extend("format" = "uuid"))]
    pub id: String,
    /// With the defaults filled in.
    #[serde(flatten)]
    pub settings: NewSchedule,
    /// Whether deployments manage it.
    pub from_app_json: bool,
    /// Null while it is paused.
    pub next_run_at: Option<Timestamp>,
    /// Null except in listings.
    pub last_run: Option<Run>,
    pub created_at: Timestamp,
}

/// A one-off job that is repeated if it fails. It cannot have `tty`, `data` or `disable_log`. Its `time_limit` applies
/// to each attempt, and is a day by default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewRun {
    #[serde(flatten)]
    pub job: NewJob,
    pub retries: u32,
}

crate::names::text_enum! {
    /// The state of a run.
    RunState {
        /// It waits for a host, for an earlier run, or for its next attempt.
        Pending = "pending",
        Running = "running",
        Succeeded = "succeeded",
        Failed = "failed",
        /// It could not be started in time.
        Missed = "missed",
        /// It was not started, because an earlier run was active.
        Skipped = "skipped",
        Canceled = "canceled",
    }
}

impl RunState {
    pub fn is_finished(self) -> bool {
        !matches!(self, Self::Pending | Self::Running)
    }
}

/// One due time of a schedule, or one request to run a command. Each attempt is a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Run {
    #[schemars(extend("format" = "uuid"))]
    pub id: String,
    /// Null for a one-off job, and after the schedule was removed.
    #[schemars(extend("format" = "uuid"))]
    pub schedule: Option<String>,
    /// The command line; empty for viewers.
    pub command: String,
    pub state: RunState,
    /// Null if somebody requested the run.
    pub due_at: Option<Timestamp>,
    /// The current or last attempt, from 1.
    pub attempt: u32,
    /// The job of the last attempt that was started. `release`, `exit_status` and `started_at` describe it.
    pub job: Option<JobId>,
    pub release: Option<ReleaseId>,
    pub exit_status: Option<i32>,
    pub started_at: Option<Timestamp>,
    pub retries: u32,
    /// Why it waits, or did not succeed.
    pub error: Option<String>,
    pub created_at: Timestamp,
    pub finished_at: Option<Timestamp>,
}

impl Default for Run {
    fn default() -> Self {
        Self {
            id: String::new(),
            schedule: None,
            command: String::new(),
            state: RunState::Pending,
            due_at: None,
            attempt: 1,
            job: None,
            release: None,
            exit_status: None,
            started_at: None,
            retries: 0,
            error: None,
            created_at: Timestamp::default(),
            finished_at: None,
        }
    }
}
