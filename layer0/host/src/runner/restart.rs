//! Restarts jobs: one with `resurrect` that ended without a stop request gets a successor.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use host_api::{Job, META_PREDECESSOR, META_RESTARTS, Timestamp, VolumeInfo};
use host_job::{Decision, Outcome};
use kit_backoff::Backoff;
use kit_ids::JobId;

use super::{JobStage, spawn};
use crate::host::Host;
use crate::jobs::{AddError, Record};
use crate::store::StoreError;

/// Starts a successor after the delay that the restart rule gives, in a task of its own.
pub(super) async fn restart_if_due(host: &Arc<Host>, id: &JobId) -> Result<(), StoreError> {
    if !host.config.resurrect || host.shutting_down.load(Ordering::SeqCst) {
        return Ok(());
    }
    let Some(record) = host.jobs.get(id).await? else { return Ok(()) };
    // An earlier daemon may have started one before it finished the clean-up.
    if has_successor(id, &host.jobs.list().await) {
        return Ok(());
    }
    match host.config.restart.decide(outcome(&record), rand::random()) {
        Decision::Leave(_) => {}
        Decision::Restart { delay, quick_ends } => restart_after(host, record, delay, quick_ends),
    }
    Ok(())
}

/// Whether the record is of a job that should have a successor and has none.
pub(super) fn is_due(record: &Record, all: &[Arc<Record>]) -> bool {
    let active = &record.active;
    let is_wanted = record.cleaned && active.job.resurrect && !active.force_stop;
    is_wanted && !has_successor(&active.job.id, all)
}

fn has_successor(id: &JobId, all: &[Arc<Record>]) -> bool {
    all.iter().any(|other| other.active.job.meta(META_PREDECESSOR) == Some(id.as_str()))
}

fn outcome(record: &Record) -> Outcome {
    let active = &record.active;
    let ran_for = match (active.started_at.wall(), active.ended_at.wall()) {
        (Some(start), Some(end)) => end.since_epoch().saturating_sub(start.since_epoch()),
        (None, _) | (_, None) => Duration::ZERO,
    };
    Outcome {
        resurrect: active.job.resurrect,
        stop_requested: active.force_stop,
        ran_for,
        quick_ends: record.quick_ends,
    }
}

fn restart_after(host: &Arc<Host>, record: Record, delay: Duration, quick_ends: u32) {
    let host_of_task = host.clone();
    host.tasks.spawn_until_stop("restart", async move {
        tokio::time::sleep(delay).await;
        let mut pause =
            Backoff::new(Duration::from_secs(1), Duration::from_secs(60), rand::random());
        while let Err(error) = start_successor(&host_of_task, &record, quick_ends).await {
            tracing::warn!(job = %record.active.job.id, %error, "job cannot be restarted yet");
            tokio::time::sleep(pause.next_delay()).await;
        }
    });
}

async fn start_successor(
    host: &Arc<Host>,
    record: &Record,
    quick_ends: u32,
) -> Result<(), AddError> {
    if host.jobs.get(&record.active.job.id).await?.is_some_and(|now| now.active.force_stop) {
        return Ok(());
    }
    // The move stops the jobs of its volume, and the scheduler starts them where the volume is afterwards.
    if record.active.job.config.volumes.iter().any(|it| host.volumes.is_sealed(&it.volume)) {
        return Ok(host.jobs.update(&record.active.job.id, |job| job.force_stop = true).await?);
    }
    let job = successor(host, &record.active.job);
    let id = job.id.clone();
    tracing::info!(job = %id, predecessor = %record.active.job.id, quick_ends, "restarting a job");
    let reservation = host.limits(&job).reservation;
    renew_volumes(host, &job).await;
    host.jobs.add(job, reservation, quick_ends).await?;
    spawn(host, id, JobStage::New(None));
    Ok(())
}

/// Creates the volumes that were destroyed with the predecessor, empty. If that fails, the start of
/// the job will report the missing volume.
async fn renew_volumes(host: &Host, job: &Job) {
    for binding in job.config.volumes.iter().filter(|binding| binding.delete_on_stop) {
        if host.volumes.get(&binding.volume).await.is_some() {
            continue;
        }
        let now = Timestamp::from(host.clock.wall());
        let info = VolumeInfo { id: binding.volume.clone(), ..VolumeInfo::default() };
        if let Err(error) = host.volumes.create(info, now).await {
            tracing::warn!(job = %job.id, volume = %binding.volume, %error, "cannot create the volume again");
        }
    }
}

/// The same job with a new id; its metadata names the old one.
fn successor(host: &Host, old: &Job) -> Job {
    let mut job = old.clone();
    job.id = JobId::random(&host.config.id);
    let restarts = old.meta(META_RESTARTS).and_then(|count| count.parse::<u64>().ok()).unwrap_or(0);
    job.metadata.insert(META_PREDECESSOR.to_owned(), old.id.to_string());
    job.metadata.insert(META_RESTARTS.to_owned(), (restarts + 1).to_string());
    if let Some(id) = job.config.env.get_mut("FLYNN_JOB_ID") {
        *id = job.id.to_string();
    }
    job
}
