//! Stops a job at its time limit. The deadline follows from the stored start time, so a new daemon keeps it, and no
//! other component is involved.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use host_api::{ActiveJob, Job, TIME_LIMIT_STATUS};
use host_job::Event;
use kit_ids::JobId;

use super::retry_until_stored;
use super::stop::{StopError, stop};
use crate::host::Host;
use crate::jobs::Phase;
use crate::store::StoreError;

/// Metadata of a job that was stopped at its time limit.
const META_TIMED_OUT: &str = "flynn-host.timed-out";

/// Starts the job's timer, if it has a limit.
pub(super) fn enforce(host: &Arc<Host>, job: &Job) {
    let Some(limit) = job.time_limit() else { return };
    let (host_of_task, job) = (host.clone(), job.id.clone());
    host.tasks.spawn_until_stop("time limit", async move {
        if is_exceeded(&host_of_task, &job, limit).await {
            tracing::info!(%job, ?limit, "stopping a job at its time limit");
            retry_until_stored(&job, || expire(&host_of_task, &job)).await;
        }
    });
}

/// Waits until the job has exited or has run for `limit`.
async fn is_exceeded(host: &Host, job: &JobId, limit: Duration) -> bool {
    let Some(mut phase) = host.jobs.phase(job).await else { return false };
    drop(phase.wait_for(|phase| *phase >= Phase::Running).await);
    let record = host.jobs.get(job).await.ok().flatten();
    let started = record.and_then(|record| record.active.started_at.wall());
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let elapsed = started.map_or(Duration::ZERO, |at| now.saturating_sub(at.since_epoch()));
    let ended = phase.wait_for(|phase| *phase >= Phase::Ended);
    tokio::time::timeout(limit.saturating_sub(elapsed), ended).await.is_err()
}

async fn expire(host: &Arc<Host>, job: &JobId) -> Result<(), StoreError> {
    let mark = |active: &mut ActiveJob| {
        // A job that is already being stopped keeps that reason.
        if !active.force_stop {
            active.job.metadata.insert(META_TIMED_OUT.to_owned(), "true".to_owned());
        }
    };
    host.jobs.update(job, mark).await?;
    match stop(host, job).await {
        Ok(()) | Err(StopError::Unknown | StopError::AlreadyStopped) => Ok(()),
        Err(StopError::Store(error)) => Err(error),
    }
}

/// The exit of a job that was stopped at its limit. It is a failure even if the process exits with 0 on SIGTERM.
pub(super) async fn exit_event(host: &Host, job: &JobId) -> Option<Event> {
    let job = host.jobs.get(job).await.ok()??.active.job;
    let seconds = job.meta(META_TIMED_OUT).and(job.time_limit())?.as_secs();
    let reason = Some(format!("stopped: it exceeded its time limit of {seconds} s"));
    Some(Event::Exited { status: TIME_LIMIT_STATUS, reason })
}
