//! The records of jobs with a restart policy. A job and its successors form a lineage.
//!
//! The write that records an exit also records the pending restart with its successor's ID. The write that adds the
//! successor also ends the pending restart. Stops, drains and changes of the policy find the lineage's latest job and
//! change it under the same lock, so each of them meets either the pending restart or the successor, and a daemon that
//! is killed at any point leaves one of the two on disk.

use std::sync::Arc;

use host_api::{ActiveJob, Job, JobStatus, RestartPolicy, Timestamp, VolumeInfo};
use host_job::{Change, Event, Exit, ExitCause, decide_restart};
use kit_clock::Wall;
use kit_ids::{HostId, JobId};
use serde::{Deserialize, Serialize};

use super::{Inner, Jobs, Record};
use crate::store::{OLD_JOBS, StoreError};

/// The part of a record that only restarts need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Lineage {
    /// The lineage's first job, unless this is it.
    pub(super) first: Option<JobId>,
    /// The restart count of the pending successor.
    pub(crate) next_restarts: u32,
    /// The job was drained, and takes no policy any more.
    is_drained: bool,
    /// The job has passed its health checks at least once.
    pub(crate) was_up: bool,
    /// The host stops the job as unhealthy, with this reason.
    pub(crate) unhealthy: Option<String>,
    /// The `delete_on_stop` volumes, which a successor gets again, empty.
    pub(crate) temporary_volumes: Vec<VolumeInfo>,
}

/// The state of the host when a job exits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExitCircumstances {
    pub(crate) host_is_draining: bool,
    /// The job exited because the host shut down or lost power.
    pub(crate) is_boot: bool,
}

/// What a stop request has found.
#[derive(Debug)]
pub(crate) enum StopTarget {
    Unknown,
    /// The lineage has nothing left to stop.
    Ended,
    CancelledRestart,
    /// The job starts or runs, and its stop is recorded.
    Live {
        job: Box<Job>,
        is_repeated: bool,
    },
}

/// Why a job takes no restart policy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PolicyError {
    #[error("host: unknown job")]
    Unknown,
    #[error("host: cannot set a restart policy: {0}")]
    Refused(&'static str),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Record {
    /// The job's restart policy, if it has an effect.
    pub(crate) fn policy(&self) -> Option<RestartPolicy> {
        self.active.job.restart.filter(|_| !self.active.job.resurrect)
    }

    /// Whether the job starts, runs or awaits its restart. Such a job has its reservation, layers and volumes.
    pub(crate) fn is_current(&self) -> bool {
        !self.active.status.has_ended() || self.active.awaits_restart()
    }

    /// Whether the job's description may be needed for a start.
    pub(super) fn needs_file_contents(&self) -> bool {
        let active = &self.active;
        let may_restart = self.policy().is_some() && self.is_current() && !active.force_stop;
        active.status == JobStatus::Starting || active.job.resurrect || may_restart
    }

    pub(crate) fn cancel_restart(&mut self) {
        if self.active.restart_at.take().is_some() {
            self.active.successor = None;
            self.mark_interrupted();
        }
    }

    /// Marks a job that the host has ended and does not restart. If its policy does not cover the exit status, a
    /// scheduler would otherwise take the job for completed, and never replace it.
    fn mark_interrupted(&mut self) {
        let status = self.active.exit_status;
        self.active.force_stop |= self.policy().is_some_and(|policy| !policy.on.covers(status));
    }

    /// Records the pending restart of a job that has just exited, if its policy asks for one.
    pub(super) fn plan_restart(&mut self, host: &HostId, at: ExitCircumstances, now: Wall) {
        let Some(policy) = self.policy() else { return };
        let cause = if self.lineage.unhealthy.is_some() {
            ExitCause::Unhealthy
        } else if at.is_boot {
            ExitCause::Boot
        } else {
            ExitCause::Process { is_covered: policy.on.covers(self.active.exit_status) }
        };
        let exit = Exit {
            cause,
            stop_requested: self.active.force_stop,
            host_is_draining: at.host_is_draining,
            restarts: policy.restarts,
            ran_for: self.ran_for(),
        };
        let Some(restart) = decide_restart(exit) else {
            if !matches!(cause, ExitCause::Process { .. }) {
                self.mark_interrupted();
            }
            return;
        };
        let due = Wall::from_epoch(now.since_epoch() + restart.delay);
        self.active.restart_at = Some(Timestamp::from(due));
        self.active.successor = Some(JobId::random(host));
        self.lineage.next_restarts = restart.restarts;
    }

    /// The lineage's first job.
    fn first(&self) -> &JobId {
        self.lineage.first.as_ref().unwrap_or(&self.active.job.id)
    }

    /// Whether a successor was added for it.
    fn is_replaced(&self) -> bool {
        self.active.successor.is_some() && !self.active.awaits_restart()
    }

    pub(super) fn lineage_of_successor(&self) -> Lineage {
        Lineage {
            first: Some(self.first().clone()),
            temporary_volumes: self.lineage.temporary_volumes.clone(),
            ..Lineage::default()
        }
    }
}

impl Inner {
    /// The job whose pending restart will add this one.
    pub(super) fn awaiting(&self, successor: &JobId) -> Option<&Arc<Record>> {
        let awaits =
            |it: &ActiveJob| it.awaits_restart() && it.successor.as_ref() == Some(successor);
        self.records().find(|record| awaits(&record.active))
    }
}

impl Jobs {
    /// Records a stop of the job or of its latest successor.
    pub(crate) async fn request_stop(&self, id: &JobId) -> Result<StopTarget, StoreError> {
        let mut inner = self.inner.lock().await;
        let Some(mut record) = self.latest(&inner, id)? else { return Ok(StopTarget::Unknown) };
        if !record.active.status.has_ended() {
            let job = Box::new(record.active.job);
            let change = self.apply_locked(&mut inner, &job.id, Event::StopRequested, None).await?;
            return Ok(StopTarget::Live { job, is_repeated: change == Change::Nothing });
        }
        let was_pending = record.active.awaits_restart();
        // A job that crashes at once spends nearly all of its time waiting for its restart.
        record.active.force_stop |= was_pending || record.active.job.resurrect;
        record.cancel_restart();
        self.commit(&mut inner, record, None).await?;
        Ok(if was_pending { StopTarget::CancelledRestart } else { StopTarget::Ended })
    }

    /// Removes the policy of the job or of its latest successor for good, and returns that job's ID.
    pub(crate) async fn drain(&self, id: &JobId) -> Result<Option<JobId>, StoreError> {
        let mut inner = self.inner.lock().await;
        let Some(mut record) = self.latest(&inner, id)? else { return Ok(None) };
        let latest = record.active.job.id.clone();
        if record.is_current() && !record.active.job.resurrect {
            record.lineage.is_drained = true;
            record.cancel_restart();
            record.active.job.restart = None;
            self.commit(&mut inner, record, None).await?;
        }
        Ok(Some(latest))
    }

    /// Sets or removes the policy of the job or of its latest successor.
    pub(crate) async fn set_policy(
        &self,
        id: &JobId,
        policy: Option<RestartPolicy>,
    ) -> Result<(), PolicyError> {
        let mut inner = self.inner.lock().await;
        let mut record = self.latest(&inner, id)?.ok_or(PolicyError::Unknown)?;
        if let Some(reason) = policy.and_then(|_| refusal(&record)) {
            return Err(PolicyError::Refused(reason));
        }
        let own_count = record.policy().map(|own| own.restarts);
        if policy.is_none() {
            record.cancel_restart();
        }
        record.active.job.restart =
            policy.map(|new| RestartPolicy { restarts: own_count.unwrap_or(new.restarts), ..new });
        Ok(self.commit(&mut inner, record, None).await?)
    }

    /// The latest job of a lineage, by the ID of any of its jobs. That job may have left the list, or be pending.
    fn latest(&self, inner: &Inner, id: &JobId) -> Result<Option<Record>, StoreError> {
        let listed = inner.jobs.get(id).map(|entry| &entry.record).or_else(|| inner.awaiting(id));
        let record = match listed {
            Some(record) => Some(Record::clone(record)),
            None => self.store.get::<Record>(OLD_JOBS, id.as_str())?,
        };
        let Some(replaced) = record.as_ref().filter(|record| record.is_replaced()) else {
            return Ok(record);
        };
        let latest = inner.records().find(|it| it.first() == replaced.first() && !it.is_replaced());
        Ok(latest.map(|latest| Record::clone(latest)).or(record))
    }
}

/// Why the host could not restart this job.
fn refusal(record: &Record) -> Option<&'static str> {
    let job = &record.active.job;
    let has_files = job.config.files.iter().any(|file| !file.is_directory);
    if job.resurrect {
        Some("the job has `resurrect`")
    } else if record.active.force_stop || record.lineage.is_drained {
        Some("the job was stopped")
    } else if !record.is_current() {
        Some("the job has exited")
    } else if has_files && !record.needs_file_contents() {
        Some("the contents of the job's files were not kept")
    } else {
        None
    }
}
