//! Adopts the jobs of an earlier daemon at the stage they are in, and removes what else it left.

use std::collections::BTreeSet;
use std::sync::Arc;

use host_api::{Job, JobStatus, META_PREDECESSOR};
use kit_ids::JobId;

use super::follow::read_exit;
use super::{JobStage, cleanup, restart, spawn};
use crate::host::Host;
use crate::jobs::Record;
use crate::store::StoreError;
use crate::supervisor::Supervisor;

/// Adopts all jobs that are not cleaned up.
pub(crate) async fn adopt_all(host: &Arc<Host>) -> Result<(), StoreError> {
    let all = host.jobs.list().await;
    let mut stages = Vec::new();
    for record in all.iter().filter(|record| !record.cleaned) {
        stages.push((record, stage_of(host, record)));
    }
    let is_live = |stage: &JobStage| matches!(stage, JobStage::Running(_));
    let live = stages.iter().filter(|(_, stage)| is_live(stage));
    let live: Vec<JobId> = live.map(|(record, _)| record.active.job.id.clone()).collect();
    for (record, stage) in &stages {
        let job = &record.active.job;
        if record.is_current() {
            host.jobs.adopt(&job.id, host.limits(job).reservation).await;
        }
        if is_live(stage) {
            hold_layers(host, record).await;
        }
    }
    sweep_processes(host, &live).await;
    restore_network(host, &live).await;
    for (record, _) in &stages {
        crate::from_0_6::confine(host, &record.active.job).await;
    }
    host.scratch.sweep(&live).await;
    sweep_layers(host).await;
    sweep_folders(host, &stages.iter().map(|(record, _)| &record.active.job.id).collect());
    let needs_successor = |record: &&Record| restart::needs_successor(record, &all);
    let exited = all.iter().map(Arc::as_ref).filter(needs_successor);
    let exited: Vec<&Record> = exited.filter(|it| !live.contains(&it.active.job.id)).collect();
    let starting = |record: &&Record| record.active.status == JobStatus::Starting;
    host.restarts.set_order(exited.iter().copied().filter(|record| !starting(record)));
    let count = stages.len();
    for (record, stage) in stages {
        spawn(host, record.active.job.id.clone(), stage);
    }
    for record in exited.iter().filter(|record| record.cleaned) {
        restart::restart_if_due(host, &record.active.job.id, true).await?;
    }
    tracing::info!(jobs = count, live = live.len(), "adopted the jobs of an earlier daemon");
    Ok(())
}

fn stage_of(host: &Host, record: &Record) -> JobStage {
    let active = &record.active;
    let dir = host.job_dir(&active.job.id);
    if active.status.has_ended() {
        return JobStage::CleanUp;
    }
    if let Ok(supervisor) = Supervisor::connect(&dir) {
        return JobStage::Running(Box::new(supervisor));
    }
    let exit = read_exit(&dir);
    // The earlier daemon exited before it started the job: a supervisor creates the spool before the container.
    let never_started = active.status == JobStatus::Starting
        && exit.is_none()
        && !dir.join(host_container::protocol::SPOOL_NAME).exists();
    // A restart that was under way needs the same permission as a pending one.
    let is_restart = record.policy().is_some() && active.job.meta(META_PREDECESSOR).is_some();
    if never_started && !is_restart { JobStage::New(None) } else { JobStage::Ended(exit) }
}

/// The keys of a job's layers.
pub(crate) fn layer_keys(job: &Job) -> Vec<host_image::LayerKey> {
    let keys = job.mountspecs.iter().filter_map(|spec| {
        let size = u64::try_from(spec.size).unwrap_or(0);
        let hashes = spec.hashes.clone();
        host_image::Layer { id: spec.id.clone(), url: String::new(), size, hashes }.key().ok()
    });
    keys.collect()
}

/// Keeps the layers of a running job mounted.
async fn hold_layers(host: &Arc<Host>, record: &Record) {
    let job = &record.active.job;
    let mounts = host.mounts.clone();
    let keys = layer_keys(job);
    let acquired = tokio::task::spawn_blocking(move || {
        keys.iter().map(|key| mounts.adopt(key)).collect::<Result<Vec<_>, _>>()
    });
    match acquired.await {
        Ok(Ok(layers)) => host.hold(&job.id, layers),
        Ok(Err(error)) => {
            tracing::warn!(job = %job.id, %error, "cannot keep the layers of a running job mounted");
        }
        Err(error) => {
            tracing::warn!(job = %job.id, %error, "cannot keep the layers of a running job mounted");
        }
    }
}

/// Ends processes of jobs whose supervisor is gone, before their disks and addresses are reused.
async fn sweep_processes(host: &Arc<Host>, live: &[JobId]) {
    let (host, live) = (host.clone(), live.iter().cloned().collect());
    let sweep = move || host.launcher.sweep(&host.config.cgroup_prefix, &live);
    match tokio::task::spawn_blocking(sweep).await {
        Ok(Ok(0)) => {}
        Ok(Ok(jobs)) => tracing::warn!(jobs, "killed the processes of jobs without a supervisor"),
        Ok(Err(error)) => {
            tracing::warn!(%error, "cannot kill the processes of jobs without a supervisor");
        }
        Err(error) => {
            tracing::warn!(%error, "cannot kill the processes of jobs without a supervisor");
        }
    }
}

async fn restore_network(host: &Arc<Host>, live: &[JobId]) {
    let running: BTreeSet<_> = live.iter().cloned().collect();
    match host.network.restore(&running).await {
        Ok(restored) => {
            for job in restored.lost {
                tracing::debug!(%job, "a running job has no network of its own");
            }
        }
        Err(error) => tracing::error!(%error, "cannot restore the networks of jobs"),
    }
}

/// Removes directories of ended jobs, which an earlier daemon kept for clients that might
/// reconnect.
fn sweep_folders(host: &Arc<Host>, taken_up: &BTreeSet<&JobId>) {
    let Ok(entries) = std::fs::read_dir(host.config.data_dir.join("jobs")) else { return };
    for entry in entries.flatten() {
        let name = entry.file_name().into_string().ok();
        let job = name.and_then(|name| name.parse::<JobId>().ok());
        if let Some(job) = job.filter(|job| !taken_up.contains(job)) {
            cleanup::remove_dir_later(host, &job);
        }
    }
}

async fn sweep_layers(host: &Arc<Host>) {
    let mounts = host.mounts.clone();
    match tokio::task::spawn_blocking(move || mounts.sweep()).await {
        Ok(Ok(0)) => {}
        Ok(Ok(count)) => tracing::info!(count, "unmounted unused layers"),
        Ok(Err(error)) => tracing::warn!(%error, "cannot unmount unused layers"),
        Err(error) => tracing::warn!(%error, "cannot unmount unused layers"),
    }
}
