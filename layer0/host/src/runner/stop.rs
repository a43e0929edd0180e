//! Stops jobs: first by SIGTERM, later by SIGKILL.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use host_api::{Job, MAX_STOP_TIMEOUT};
use host_container::protocol::Order;
use kit_ids::JobId;

use super::description::stop_signal;
use crate::host::Host;
use crate::jobs::{Phase, StopTarget};
use crate::store::StoreError;
use crate::supervisor::{OrderError, order};

const TERM: i32 = libc::SIGTERM;
const KILL: i32 = libc::SIGKILL;
/// How long the processes of a killed job may take to end.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a shutdown waits for a job to start.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a job was not stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StopError {
    #[error("host: unknown job")]
    Unknown,
    #[error("host: job is already stopped")]
    AlreadyStopped,
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Stops a job or its latest successor, or cancels its pending restart. One that runs gets SIGTERM and after its stop
/// timeout SIGKILL; one that is still starting is stopped as soon as possible.
pub(crate) async fn stop(host: &Arc<Host>, job: &JobId) -> Result<(), StopError> {
    match host.jobs.request_stop(job).await? {
        StopTarget::Unknown => Err(StopError::Unknown),
        StopTarget::Ended => Err(StopError::AlreadyStopped),
        StopTarget::CancelledRestart => Ok(()),
        StopTarget::Live { job, is_repeated } => {
            // Programs may take a second SIGTERM as a request to end at once.
            if !(is_repeated && ended_in_time(host, &job).await) {
                end(host, &job.id).await;
            }
            Ok(())
        }
    }
}

/// Stops every running job, and cancels the pending restarts.
pub(crate) async fn stop_all(host: &Arc<Host>) {
    let records = host.jobs.list().await;
    let current = records.iter().filter(|record| record.is_current());
    let stops = current.map(|record| stop_or_log(host, record.active.job.id.clone()));
    futures_util::future::join_all(stops).await;
}

/// Ends every job because the host shuts down. Jobs with `resurrect` or a restart policy are not marked as stopped, so
/// that the next daemon restarts them. Discoverd ends last, because all others deregister their
/// services there.
pub(crate) async fn shut_down(host: &Arc<Host>) {
    host.shutting_down.store(true, Ordering::SeqCst);
    let discoverd =
        host.settings.now().discoverd.map(|discoverd| discoverd.job_id).unwrap_or_default();
    let (last, first): (Vec<Job>, Vec<Job>) =
        running(host).await.into_iter().partition(|job| job.id.as_str() == discoverd);
    for jobs in [first, last] {
        let ends = jobs.iter().map(|job| stop_for_restart(host, job));
        futures_util::future::join_all(ends).await;
    }
}

/// Stops a job without cancelling the restart of one with `resurrect` or a restart policy.
pub(crate) async fn stop_for_restart(host: &Arc<Host>, job: &Job) {
    let has_policy = job.restart.is_some() && host.config.resurrect;
    if job.resurrect || (has_policy && has_started(host, &job.id).await) {
        end(host, &job.id).await;
    } else {
        stop_or_log(host, job.id.clone()).await;
    }
}

/// Waits a moment for a job that is still starting, because only a stop request can end its preparation.
async fn has_started(host: &Host, job: &JobId) -> bool {
    let Some(mut phase) = host.jobs.phase(job).await else { return true };
    let started = phase.wait_for(|phase| *phase >= Phase::Running);
    tokio::time::timeout(START_TIMEOUT, started).await.is_ok()
}

async fn running(host: &Host) -> Vec<Job> {
    let records = host.jobs.list().await;
    let jobs = records.iter().map(|record| &record.active);
    jobs.filter(|active| !active.status.has_ended()).map(|active| active.job.clone()).collect()
}

async fn stop_or_log(host: &Arc<Host>, job: JobId) {
    if let Err(error) = stop(host, &job).await {
        tracing::warn!(%job, %error, "cannot stop the job");
    }
}

/// Ends a job whose record says why, without waiting for it.
pub(super) fn end_in_background(host: &Arc<Host>, job: &JobId) {
    let (host_of_task, job) = (host.clone(), job.clone());
    host.tasks.spawn_until_stop("stop", async move { end(&host_of_task, &job).await });
}

async fn end(host: &Host, job: &JobId) {
    let Some(mut phase) = host.jobs.phase(job).await else { return };
    if *phase.borrow() < Phase::Running {
        return;
    }
    let record = host.jobs.get(job).await.ok().flatten();
    let job_config = record.as_ref().map(|record| &record.active.job);
    let grace = job_config.map_or(host.config.stop_grace, |job| grace(host, job));
    let signal = job_config.and_then(|job| stop_signal(&job.config).ok()).unwrap_or(TERM);
    let dir = host.job_dir(job);
    // Services first: the supervisor delivers the signal after discoverd has confirmed that they
    // are deregistered.
    send(job, order(&dir, Order::Deregister).await);
    send(job, order(&dir, Order::Signal { signal }).await);
    let ended = phase.wait_for(|phase| *phase >= Phase::Ended);
    if tokio::time::timeout(grace, ended).await.is_ok() {
        return;
    }
    send(job, order(&dir, Order::Signal { signal: KILL }).await);
    let ended = phase.wait_for(|phase| *phase >= Phase::Ended);
    if tokio::time::timeout(KILL_TIMEOUT, ended).await.is_err() {
        tracing::error!(%job, "the job still runs after it was killed");
    }
}

/// Whether a job that another request stops ends within its stop timeout.
async fn ended_in_time(host: &Host, job: &Job) -> bool {
    let Some(mut phase) = host.jobs.phase(&job.id).await else { return true };
    let ended = phase.wait_for(|phase| *phase >= Phase::Ended);
    tokio::time::timeout(grace(host, job) + KILL_TIMEOUT, ended).await.is_ok()
}

/// The stop timeout of the job.
pub(super) fn grace(host: &Host, job: &Job) -> Duration {
    match job.config.stop_timeout.duration() {
        Duration::ZERO => host.config.stop_grace,
        wanted => wanted.min(MAX_STOP_TIMEOUT),
    }
}

/// Reports a signal that was not delivered. Without a supervisor there is no job, which is fine.
fn send(job: &JobId, result: Result<(), OrderError>) {
    if let Err(error) = result {
        tracing::debug!(%job, %error, "cannot deliver a signal");
    }
}
