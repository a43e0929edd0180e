//! The restart policy of a job, and the scheduler's permission to restart such jobs after a boot.

use std::time::Duration;

use kit_http::{ClientError, Ignored};
use kit_ids::JobId;
use serde::{Deserialize, Serialize};

use crate::omit::empty;
use crate::{ActiveJob, HealthCheck, HostClient, Job, Nanoseconds};

/// Starts the error of a job that was stopped because it failed its health check. Job errors are stored as text only,
/// so this prefix is part of the protocol.
pub const UNHEALTHY_PREFIX: &str = "it failed its health check for ";

/// Added to a check's interval and timeout, whose defaults only hosts know.
const RECOVERY_MARGIN: Duration = Duration::from_secs(10);

/// When the host restarts a job. It has no effect on a job with `resurrect`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestartPolicy {
    pub on: RestartOn,
    /// The number of restarts since a predecessor last ran stably. It determines the back-off.
    #[serde(skip_serializing_if = "empty")]
    pub restarts: u32,
    /// Without it, the host does not restart the job for failing its health check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthPolicy>,
}

/// Which exits of the process lead to a restart. A job that failed to start, was lost in a boot or was stopped as
/// unhealthy is always restarted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestartOn {
    #[default]
    Always,
    OnFailure,
    No,
}

/// When a job that fails its health check is restarted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthPolicy {
    /// How long the job must fail its check without interruption.
    pub restart_after: Nanoseconds,
    /// How long a new job may take to pass its check.
    pub start_timeout: Nanoseconds,
}

/// The body of `PUT /host/scheduler-heartbeat`. It tells the host that a scheduler restarts unhealthy jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SchedulerHeartbeat {
    /// Replaces the stored token. `None` removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<RestartToken>,
}

/// Permits a host to restart its jobs after a boot, for as long as discoverd has the same value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartToken {
    /// The service whose metadata contains the token.
    pub service: String,
    /// The token's place in the metadata, as a JSON pointer such as `/restart_tokens/host1`.
    pub key: String,
    pub value: String,
}

impl RestartOn {
    /// Whether a job is restarted after this exit. A job without an exit status never ran, or was lost.
    pub fn covers(self, exit_status: Option<i32>) -> bool {
        match self {
            Self::Always => true,
            Self::OnFailure => exit_status != Some(0),
            Self::No => exit_status.is_none(),
        }
    }
}

impl Job {
    /// The time within which the job passes its health checks again once the cause of a failure is gone.
    pub fn recovery_time(&self) -> Duration {
        let periods = self.checks().map(|it| it.interval.duration() + it.timeout.duration());
        periods.max().unwrap_or_default() + RECOVERY_MARGIN
    }

    /// The health checks of its services and of the job itself.
    pub fn checks(&self) -> impl Iterator<Item = &HealthCheck> {
        self.config.services().filter_map(|service| service.check.as_ref())
    }
}

impl ActiveJob {
    /// Whether the job has exited and its host will start a successor.
    pub fn awaits_restart(&self) -> bool {
        self.restart_at.is_some()
    }

    /// The reason for stopping a job that fails its check. It is sent to alert channels, so it omits a command and its
    /// output, which may contain secrets.
    pub fn unhealthy_reason(&self, restart_after: Duration) -> String {
        let has_command = self.job.checks().any(|check| check.kind == "command");
        let error = self.error.as_ref().filter(|_| !has_command);
        let detail = error.map(|error| format!(" ({error})")).unwrap_or_default();
        format!("{UNHEALTHY_PREFIX}{} s{detail}", restart_after.as_secs())
    }
}

impl HostClient {
    /// Sets or removes the restart policy of a job, or of its latest successor. A job that has a policy keeps its
    /// restart count, and removing the policy cancels a pending restart. A `conflict` says that the host will not
    /// restart this job.
    pub async fn set_restart_policy(
        &self,
        id: &JobId,
        policy: Option<&RestartPolicy>,
    ) -> Result<(), ClientError> {
        let path = format!("/host/jobs/{id}/restart-policy");
        match policy {
            Some(policy) => self.http().put_json::<_, Ignored>(&path, policy).await.map(drop),
            None => self.http().delete(&path).await,
        }
    }

    /// Returns when the token is on the host's disk.
    pub async fn scheduler_heartbeat(&self, beat: &SchedulerHeartbeat) -> Result<(), ClientError> {
        self.http().put_json::<_, Ignored>("/host/scheduler-heartbeat", beat).await.map(drop)
    }
}
