//! Starts successors: for a job with `resurrect` that ended without a stop request, and for a job whose restart policy
//! has left a pending restart in its record.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use host_api::{Job, META_PREDECESSOR, META_RESTARTS, Timestamp, VolumeInfo};
use host_job::{Decision, MAX_RESTART_DELAY, Outcome};
use kit_backoff::Backoff;
use kit_ids::JobId;

use super::{JobStage, boot, spawn};
use crate::host::Host;
use crate::jobs::{AddError, Record};
use crate::store::StoreError;

/// Delay before a pending restart is tried again: a one-off job uses a volume, or the disk is full.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);

/// Starts a successor after its delay, in a task of its own. `is_adopted` says that the daemon found the job exited.
pub(super) async fn restart_if_due(
    host: &Arc<Host>,
    id: &JobId,
    is_adopted: bool,
) -> Result<(), StoreError> {
    if host.shutting_down.load(Ordering::SeqCst) {
        return Ok(());
    }
    let Some(record) = host.jobs.get(id).await? else { return Ok(()) };
    if let Some(due) = record.active.restart_at {
        host.tasks
            .spawn_until_stop("restart", restart_at(host.clone(), id.clone(), due, is_adopted));
        return Ok(());
    }
    if host.config.resurrect
        && let Decision::Restart { delay, quick_ends } =
            host.config.restart.decide(outcome(&record), rand::random())
        // An earlier daemon may have started one before it finished the clean-up.
        && !has_successor(id, &host.jobs.list().await)
    {
        restart_after(host, record, delay, quick_ends);
    }
    Ok(())
}

/// Whether the record is of a job with `resurrect` that needs a successor once it has exited.
pub(super) fn needs_successor(record: &Record, all: &[Arc<Record>]) -> bool {
    let active = &record.active;
    active.job.resurrect && !active.force_stop && !has_successor(&active.job.id, all)
}

fn has_successor(id: &JobId, all: &[Arc<Record>]) -> bool {
    all.iter().any(|other| other.active.job.meta(META_PREDECESSOR) == Some(id.as_str()))
}

/// Carries out or cancels a pending restart.
async fn restart_at(host: Arc<Host>, id: JobId, due: Timestamp, is_adopted: bool) {
    let is_allowed = host.config.resurrect && (!is_adopted || boot::may_restart(&host).await);
    if is_allowed {
        let due = due.wall().unwrap_or_default().since_epoch();
        // The clock may have been set back.
        let left = due.saturating_sub(host.clock.wall().since_epoch()).min(MAX_RESTART_DELAY);
        tokio::time::sleep(left).await;
    }
    let mut pause = Backoff::new(RETRY_DELAY, RETRY_DELAY_MAX, rand::random());
    while let Err(error) = try_restart(&host, &id, is_allowed, is_adopted).await {
        if pause.attempts() == 0 {
            tracing::warn!(job = %id, %error, "job cannot be restarted yet");
        }
        tokio::time::sleep(pause.next_delay()).await;
    }
}

async fn try_restart(
    host: &Arc<Host>,
    id: &JobId,
    is_allowed: bool,
    is_adopted: bool,
) -> Result<(), AddError> {
    let permit = if is_allowed && is_adopted { boot::permit(host).await } else { None };
    let Some(record) = host.jobs.get(id).await? else { return Ok(()) };
    if host.shutting_down.load(Ordering::SeqCst) {
        return Ok(());
    }
    if !is_allowed || host.settings.now().draining || !has_volumes(host, &record.active.job).await {
        tracing::info!(job = %id, "cancelling the restart of a job: its scheduler decides");
        host.jobs.change(id, Record::cancel_restart).await?;
        return Ok(());
    }
    let added = host.jobs.add_successor(id, |record, id| {
        let mut job = successor(record, id);
        job.restart.iter_mut().for_each(|policy| policy.restarts = record.lineage.next_restarts);
        let reservation = host.limits(&job).reservation;
        (job, reservation)
    });
    if let Some(job) = added.await? {
        tracing::info!(%job, predecessor = %id, "restarting a job");
        spawn(host, job, JobStage::New(permit));
    }
    Ok(())
}

/// Whether the job's data is still on this host. The scheduler starts it where a sealed volume is after its move.
async fn has_volumes(host: &Host, job: &Job) -> bool {
    for binding in job.config.volumes.iter().filter(|binding| !binding.delete_on_stop) {
        if host.volumes.get(&binding.volume).await.is_none() {
            return false;
        }
    }
    true
}

fn outcome(record: &Record) -> Outcome {
    let active = &record.active;
    Outcome {
        resurrect: active.job.resurrect,
        stop_requested: active.force_stop,
        ran_for: record.ran_for(),
        quick_ends: record.quick_ends,
    }
}

fn restart_after(host: &Arc<Host>, record: Record, delay: Duration, quick_ends: u32) {
    let host_of_task = host.clone();
    host.tasks.spawn_until_stop("restart", async move {
        tokio::join!(
            tokio::time::sleep(delay),
            boot::server_turn(&host_of_task, &record.active.job.id)
        );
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
    let job = successor(record, JobId::random(&host.config.id));
    let id = job.id.clone();
    tracing::info!(job = %id, predecessor = %record.active.job.id, quick_ends, "restarting a job");
    let reservation = host.limits(&job).reservation;
    renew_volumes(host, &job, &[]).await;
    host.jobs.add(job, reservation, quick_ends).await?;
    spawn(host, id, JobStage::New(None));
    Ok(())
}

/// Creates the volumes that were destroyed with the predecessor, empty and with their `former` size and metadata. If
/// that fails, the start of the job will report the missing volume.
pub(super) async fn renew_volumes(host: &Host, job: &Job, former: &[VolumeInfo]) {
    for binding in job.config.volumes.iter().filter(|binding| binding.delete_on_stop) {
        if host.volumes.get(&binding.volume).await.is_some() {
            continue;
        }
        let now = Timestamp::from(host.clock.wall());
        let info = former.iter().find(|info| info.id == binding.volume).cloned();
        let info = VolumeInfo { id: binding.volume.clone(), ..info.unwrap_or_default() };
        if let Err(error) = host.volumes.create(info, now).await {
            tracing::warn!(job = %job.id, volume = %binding.volume, %error, "cannot create the volume again");
        }
    }
}

/// The same job with a new id; its metadata names the old one.
fn successor(record: &Record, id: JobId) -> Job {
    let old = &record.active.job;
    let mut job = Job { id, ..old.clone() };
    // The predecessor's start wrote its address there, unless the user has set a value.
    let address = record.active.internal_ip.map(|ip| ip.to_string());
    if job.config.env.get("EXTERNAL_IP") == address.as_ref() {
        job.config.env.remove("EXTERNAL_IP");
    }
    let restarts = old.meta(META_RESTARTS).and_then(|count| count.parse::<u64>().ok()).unwrap_or(0);
    job.metadata.insert(META_PREDECESSOR.to_owned(), old.id.to_string());
    job.metadata.insert(META_RESTARTS.to_owned(), (restarts + 1).to_string());
    if let Some(id) = job.config.env.get_mut("FLYNN_JOB_ID") {
        *id = job.id.to_string();
    }
    job
}
