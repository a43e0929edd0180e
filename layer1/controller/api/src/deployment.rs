//! Deployments: one change of an app from a release to another, and the events that tell of it.

use kit_ids::{AppId, DeploymentId, ReleaseId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::app::Strategy;
use crate::formation::{ProcessCounts, ProcessTags};
use crate::job::{Job, JobState};
use crate::wire::{absent, blank_as_none, lenient};

/// The `reason` of the error for a deployment that is requested while another is in progress.
pub const REASON_DEPLOY_IN_PROGRESS: &str = "deploy_in_progress";

/// The replacement of an app's jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Deployment {
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub id: Option<DeploymentId>,
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub app: Option<AppId>,
    /// What ran before; absent when nothing did.
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub old_release: Option<ReleaseId>,
    /// The release that runs afterwards.
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub new_release: Option<ReleaseId>,
    /// The app's strategy when the deployment was created.
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub strategy: Option<Strategy>,
    /// The status of its latest event.
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub status: Option<DeploymentStatus>,
    /// The counts to reach.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub processes: ProcessCounts,
    /// The tags to keep.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub tags: ProcessTags,
    /// Seconds one step may take.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub deploy_timeout: i32,
    /// Jobs replaced at a time with the strategy `in-batches`.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub deploy_batch_size: Option<i32>,
    /// Present if it is a restart, which replaces jobs of the current release.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub restart: Option<crate::Restart>,
    /// Present if it returns to an earlier release.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "Option::is_none")]
    pub rollback: Option<crate::Rollback>,
    /// When it was created.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub created_at: Option<Timestamp>,
    /// When it completed or failed.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub finished_at: Option<Timestamp>,
    /// Present once it has finished, if the requests could be counted exactly.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub requests: Option<DeploymentRequests>,
    /// The ID of the run of the release command, if the controller runs one before it replaces jobs.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "Option::is_none")]
    pub command_run: Option<String>,
    /// The deployment of the app's kept build, if this change of its configuration has started one.
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub next_deployment: Option<DeploymentId>,
    /// Problems of the new release that did not fail the deployment.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub warnings: Vec<String>,
    /// Whether its jobs have taken so long to come up that a newer change can replace it.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "std::ops::Not::not")]
    pub stuck: bool,
    /// Present if it was canceled or replaced. Its status becomes `failed` when it has been rolled back.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "Option::is_none")]
    pub cancellation: Option<Cancellation>,
}

impl Deployment {
    /// How many of its new jobs are up, and how many it starts. `jobs` are the app's.
    pub fn progress(&self, jobs: &[Job]) -> (usize, usize) {
        let up = jobs.iter().filter(|job| job.state == Some(JobState::Up));
        let (done, total) = match &self.restart {
            Some(restart) => {
                let old =
                    up.filter(|job| job.uuid.as_ref().is_some_and(|id| restart.jobs.contains(id)));
                (restart.jobs.len().saturating_sub(old.count()), restart.jobs.len())
            }
            None => {
                let new = up.filter(|job| job.release == self.new_release);
                let new = new.filter(|job| self.processes.contains_key(&job.process_type));
                (new.count(), self.processes.values().map(|count| *count as usize).sum())
            }
        };
        (done.min(total), total)
    }
}

/// A request to cancel a deployment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CancelDeployment {
    /// What the client deploys next. With it, only a deployment whose jobs have not come up is canceled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replacement: Option<Replacement>,
}

crate::names::text_enum! {
    /// What takes the place of a deployment whose jobs have not come up.
    Replacement {
        /// It replaces only a deployment that is `stuck`.
        Change = "change",
        Rollback = "rollback",
    }
}

/// Who has canceled a deployment, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Cancellation {
    /// The user or token that requested it. With the cluster key, it is unverified and may be empty.
    pub author: String,
    /// Present if another deployment takes its place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replacement: Option<Replacement>,
    /// The deployment's release and its description, such as `v8 (Set DEBUG)`. Empty for a restart.
    pub change: String,
}

impl Cancellation {
    /// The error with which the deployment fails.
    pub fn error(&self) -> String {
        let Self { author, replacement, change } = self;
        let subject = match change.as_str() {
            "" => "the restart".to_owned(),
            change => format!("the deployment of {change}"),
        };
        let named = |word| match author.as_str() {
            "" => String::new(),
            author => format!(" {word} {author}"),
        };
        let successor = match replacement {
            None => return format!("{subject} was canceled{}", named("by")),
            Some(Replacement::Change) => "a newer change",
            Some(Replacement::Rollback) => "a rollback",
        };
        let result = if change.is_empty() { "" } else { ", and its change was not applied" };
        format!(
            "{subject} was replaced by {successor}{}: its jobs had not come up{result}",
            named("from")
        )
    }

    /// What the client that has replaced the deployment tells its user.
    pub fn replacement_notice(&self) -> String {
        match self.change.as_str() {
            "" => "Canceled a restart whose jobs have not come up.".to_owned(),
            change => format!(
                "Canceled the deployment of {change}, whose jobs have not come up. Its change is not included."
            ),
        }
    }
}

/// The HTTP requests that an app's routes received during a deployment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeploymentRequests {
    pub total: u64,
    /// Responses with status 5xx, from the app or from a router.
    pub failed: u64,
    /// Other requests without a complete response: their client gave up, the response broke off, or they were still
    /// hanging at the end.
    pub incomplete: u64,
}

impl DeploymentRequests {
    /// `4,120 requests during the deployment, 0 failed`; `None` without requests.
    pub fn sentence(&self) -> Option<String> {
        let noun = if self.total == 1 { "request" } else { "requests" };
        let [total, failed, incomplete] = [self.total, self.failed, self.incomplete].map(grouped);
        let problems = match (self.failed, self.incomplete) {
            (_, 0) => format!("{failed} failed"),
            (0, _) => format!("{incomplete} aborted or still open"),
            (_, _) => format!("{failed} failed, {incomplete} more aborted or still open"),
        };
        (self.total > 0).then(|| format!("{total} {noun} during the deployment, {problems}"))
    }
}

/// A number with thousands separators.
pub fn grouped(number: u64) -> String {
    match number {
        0..1000 => number.to_string(),
        1000.. => format!("{},{:03}", grouped(number / 1000), number % 1000),
    }
}

/// The data of an event `deployment`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeploymentEvent {
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub app: Option<AppId>,
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub deployment: Option<DeploymentId>,
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub release: Option<ReleaseId>,
    /// How far it is.
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub status: Option<DeploymentStatus>,
    /// The process type a `running` event is about.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub job_type: String,
    /// What happened to the job a `running` event is about.
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub job_state: Option<JobState>,
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub error: String,
    /// As in [`Deployment`]; only in the last event (ours).
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub requests: Option<DeploymentRequests>,
    /// As in [`Deployment`]; only in the event of its completion (ours).
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub warnings: Vec<String>,
    /// Whether the deployment was canceled or replaced (ours).
    #[serde(deserialize_with = "lenient", skip_serializing_if = "std::ops::Not::not")]
    pub canceled: bool,
}

/// For a client that polls because it has missed events.
impl From<Deployment> for DeploymentEvent {
    fn from(deployment: Deployment) -> Self {
        let Deployment { status, requests, warnings, cancellation, .. } = deployment;
        let canceled = cancellation.is_some();
        let error = cancellation.map_or_else(|| "deployment failed".to_owned(), |it| it.error());
        Self { status, requests, warnings, error, canceled, ..Self::default() }
    }
}

impl DeploymentEvent {
    /// Whether it reports that new web jobs accept requests while the deployment waits for the minimum uptime.
    pub fn is_serving(&self) -> bool {
        self.status == Some(DeploymentStatus::Pending)
            && self.job_state == Some(JobState::Up)
            && self.error.is_empty()
    }
}

crate::names::text_enum! {
    /// The state of a deployment.
    DeploymentStatus {
        /// Made, or under way.
        Pending = "pending",
        /// Under way with news of single jobs.
        Running = "running",
        /// The new release runs.
        Complete = "complete",
        /// The old release runs (again).
        Failed = "failed",
    }
}
