//! Runs jobs: prepares, starts and follows each in a task of its own, cleans up and restarts it if
//! needed. When the daemon stops, the task is dropped without ending the job, and the next daemon
//! adopts the job.

mod adopt;
mod boot;
mod cleanup;
mod description;
mod disk_watch;
mod ending;
mod follow;
mod healing;
mod https;
mod memory;
mod pause;
mod prepare;
mod pump;
mod restart;
mod short_names;
mod stop;
mod time_limit;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use host_api::Timestamp;
use host_container::protocol::ExitRecord;
use kit_backoff::Backoff;
use kit_ids::JobId;
use tokio::sync::OwnedSemaphorePermit;

use crate::host::Host;
use crate::jobs::ExitCircumstances;
use crate::store::StoreError;
use crate::supervisor::Supervisor;

pub(crate) use adopt::{adopt_all, layer_keys};
pub(crate) use boot::{Restarts, heartbeat};
use cleanup::CleanUpError;
use follow::End;
pub(crate) use follow::{read_exit, wire_stream};
pub(crate) use healing::keep_healing;
pub(crate) use memory::{cgroup_of, protected_cache};
pub(crate) use pause::HostJobs;
pub(crate) use prepare::{describe_running, parse_partition, watched};
use pump::LogStart;
pub(crate) use stop::{StopError, shut_down, stop, stop_all, stop_for_restart};

/// Delay before a failed write of a job's state is tried again.
const STORE_RETRY_DELAY: Duration = Duration::from_millis(200);
const STORE_RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// The times of a job are corrected when its end was noticed later than this.
const END_TIME_TOLERANCE: chrono::TimeDelta = chrono::TimeDelta::seconds(2);

/// The stage at which a job's task begins.
#[derive(Debug)]
pub(crate) enum JobStage {
    /// Nothing is prepared yet.
    New(Option<OwnedSemaphorePermit>),
    Running(Box<Supervisor>),
    /// Its supervisor has ended, with a record of the end or without.
    Ended(Option<ExitRecord>),
    /// The job ended under an earlier daemon, which did not clean up.
    CleanUp,
}

/// The result of running a job.
struct Outcome {
    event: Option<host_job::Event>,
    /// When the program started and ended.
    ran: Option<(Timestamp, Timestamp)>,
    /// Nothing was prepared, so no event about the clean-up is emitted.
    silent: bool,
}

/// Runs a job in a task of its own.
pub(crate) fn spawn(host: &Arc<Host>, job: JobId, stage: JobStage) {
    let (name, host_of_task) = (format!("job {job}"), host.clone());
    host.tasks.spawn_until_stop(&name, async move { run(&host_of_task, &job, stage).await });
}

async fn run(host: &Arc<Host>, job: &JobId, stage: JobStage) {
    let is_adopted = matches!(stage, JobStage::Ended(_) | JobStage::CleanUp);
    let is_boot = match &stage {
        JobStage::Ended(None) => true,
        // When a machine shuts down, its init system ends the jobs after the daemon.
        JobStage::Ended(Some(_)) => {
            host.jobs.get(job).await.ok().flatten().is_some_and(|it| boot::predates_boot(&it))
        }
        JobStage::New(_) | JobStage::Running(_) | JobStage::CleanUp => false,
    };
    let outcome = match stage {
        JobStage::New(permit) => run_new(host, job, permit).await,
        JobStage::Running(supervisor) => {
            outcome_of(follow::follow(host, job, *supervisor, LogStart::Resumed).await)
        }
        JobStage::Ended(record) => {
            outcome_of(follow::finish_ended(host, job, record, LogStart::Resumed).await)
        }
        JobStage::CleanUp => Outcome { event: None, ran: None, silent: false },
    };
    if let Some(event) = outcome.event {
        // Clients may ask log aggregators for the job's last lines as soon as the event is out.
        host.sinks.flushed().await;
        if let host_job::Event::Failed { reason } = &event {
            tracing::warn!(%job, %reason, "job failed");
        }
        let circumstances = host.config.resurrect.then(|| ExitCircumstances {
            host_is_draining: host.settings.now().draining,
            is_boot: is_boot || host.shutting_down.load(Ordering::SeqCst),
        });
        retry_until_stored(job, || host.jobs.apply_exit(job, event.clone(), circumstances)).await;
        if let Some(ran) = outcome.ran {
            retry_until_stored(job, || correct_times(host, job, ran)).await;
        }
    }
    let silent = outcome.silent;
    let restart = || restart::restart_if_due(host, job, is_adopted);
    let Err(error) = cleanup::clean_up(host, job, silent).await else {
        retry_until_stored(job, restart).await;
        return;
    };
    tracing::warn!(%job, %error, "cannot release all resources of the job, trying again");
    if matches!(error, CleanUpError::Processes(_)) {
        // A successor beside processes of this job would share its data.
        retry_until_stored(job, || cleanup::clean_up(host, job, silent)).await;
        retry_until_stored(job, restart).await;
    } else {
        retry_until_stored(job, restart).await;
        retry_until_stored(job, || cleanup::clean_up(host, job, silent)).await;
    }
}

/// Repeats a change of the host's state until it is stored. When a full disk has room again, no
/// change may be missing.
async fn retry_until_stored<F, E>(job: &JobId, change: impl Fn() -> F)
where
    F: Future<Output = Result<(), E>>,
    E: std::error::Error,
{
    let mut pause = Backoff::new(STORE_RETRY_DELAY, STORE_RETRY_DELAY_MAX, rand::random());
    while let Err(error) = change().await {
        if pause.attempts() == 0 {
            let cause = std::error::Error::source(&error).map(ToString::to_string);
            tracing::error!(%job, %error, cause, "cannot store the job's state, trying again");
        }
        tokio::time::sleep(pause.next_delay()).await;
    }
}

/// Corrects the times of a job that ended while no daemon was running.
async fn correct_times(
    host: &Host,
    job: &JobId,
    (started, ended): (Timestamp, Timestamp),
) -> Result<(), StoreError> {
    let Some(record) = host.jobs.get(job).await? else { return Ok(()) };
    if record.active.ended_at.0 - ended.0 < END_TIME_TOLERANCE {
        return Ok(());
    }
    host.jobs
        .update(job, move |active| (active.started_at, active.ended_at) = (started, ended))
        .await
}

fn outcome_of(end: End) -> Outcome {
    Outcome { event: Some(end.event), ran: end.ran, silent: false }
}

/// Prepares a job, starts it and follows it, unless it is stopped before it has a container.
async fn run_new(host: &Arc<Host>, job: &JobId, permit: Option<OwnedSemaphorePermit>) -> Outcome {
    let made = tokio::select! {
        biased;
        () = host.jobs.stop_requested(job) => {
            let event = Some(host_job::Event::StoppedBeforeStart);
            return Outcome { event, ran: None, silent: true };
        }
        made = prepare::prepare(host, job, permit) => made,
    };
    let started = match made {
        Ok((spec, permit)) => {
            let started = prepare::launch(host, &spec);
            drop(permit);
            started
        }
        Err(error) => Err(error),
    };
    match started {
        Ok(Some(supervisor)) => {
            outcome_of(follow::follow(host, job, supervisor, LogStart::New).await)
        }
        Ok(None) => {
            let record = read_exit(&host.job_dir(job));
            outcome_of(follow::finish_ended(host, job, record, LogStart::New).await)
        }
        Err(error) => Outcome {
            silent: error.made_nothing(),
            ran: None,
            event: Some(host_job::Event::Failed { reason: error.reason() }),
        },
    }
}
