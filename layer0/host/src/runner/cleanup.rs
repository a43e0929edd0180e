//! Releases the resources of an ended job. Every step needs only the job's id and can be repeated,
//! so that another daemon can finish it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use host_api::Job;
use kit_ids::JobId;

use super::prepare::{owner, parse_partition};
use crate::host::{Host, is_direct};
use crate::store::StoreError;

/// How long a client that lost its connection can attach to an ended job without a log.
const REATTACH_TIME: Duration = Duration::from_secs(60);

/// Why some resources of a job are not released.
#[derive(Debug, thiserror::Error)]
pub(super) enum CleanUpError {
    /// Its processes cannot be ended; nothing else was released.
    #[error("cannot kill the job's processes: {0}")]
    Processes(std::io::Error),
    /// Some resources could not be released; this is tried again.
    #[error("the job still has its {0}")]
    Left(String),
    /// The host's state could not be written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Releases everything. Every step is tried even if others fail; the job is marked as cleaned up
/// when all have succeeded.
pub(super) async fn clean_up(
    host: &Arc<Host>,
    id: &JobId,
    silent: bool,
) -> Result<(), CleanUpError> {
    let Some(record) = host.jobs.get(id).await? else { return Ok(()) };
    let awaits_restart = record.active.awaits_restart();
    let job = record.active.job;
    end_processes(host, &job).await.map_err(CleanUpError::Processes)?;
    if awaits_restart {
        remember_temporary_volumes(host, &job).await?;
    }
    let mut left = Vec::new();
    if let Err(error) = host.network.detach_job(id).await {
        left.push(format!("network: {error}"));
    }
    left.extend(destroy_volumes(host, &job).await);
    crate::build_caches::save(host, &job).await;
    if let Err(error) = host.scratch.remove(id).await {
        left.push(format!("scratch disk: {error}"));
    }
    if let Some(layers) = host.release(id) {
        // Unmounting blocks, so it is kept off the event loop.
        drop(tokio::task::spawn_blocking(move || drop(layers)).await);
    }
    if !left.is_empty() {
        return Err(CleanUpError::Left(left.join("; ")));
    }
    free_range(host, &job).await?;
    remove_dir(host, &job).await;
    host.logs.close_idle();
    Ok(host.jobs.cleaned(id, silent).await?)
}

/// Ends processes that a killed supervisor left, before another job gets their address, disk and
/// user ids.
async fn end_processes(host: &Arc<Host>, job: &Job) -> std::io::Result<()> {
    let Some(partition) = parse_partition(&job.partition) else { return Ok(()) };
    let (host, id) = (host.clone(), job.id.clone());
    let end = move || host.launcher.end(&host.config.cgroup_prefix, partition, &id);
    tokio::task::spawn_blocking(end).await.map_err(std::io::Error::other)?
}

/// Stores the size and metadata of the volumes that are destroyed with the job, for its successor.
async fn remember_temporary_volumes(host: &Host, job: &Job) -> Result<(), StoreError> {
    for binding in job.config.volumes.iter().filter(|binding| binding.delete_on_stop) {
        let Some(info) = host.volumes.get(&binding.volume).await else { continue };
        let remembered = host.jobs.change(&job.id, |record| {
            let volumes = &mut record.lineage.temporary_volumes;
            volumes.retain(|known| known.id != info.id);
            volumes.push(info);
        });
        remembered.await?;
    }
    Ok(())
}

/// Destroys the job's own volumes and returns those that stay, with the reason. Volumes of a
/// running successor are kept.
async fn destroy_volumes(host: &Host, job: &Job) -> Vec<String> {
    let jobs = host.jobs.list().await;
    let active = jobs.iter().filter(|record| !record.active.status.has_ended());
    let used: Vec<&str> = active
        .flat_map(|record| &record.active.job.config.volumes)
        .map(|binding| binding.volume.as_str())
        .collect();
    let mut left = Vec::new();
    for binding in job.config.volumes.iter().filter(|binding| binding.delete_on_stop) {
        if !used.contains(&binding.volume.as_str())
            && host.volumes.get(&binding.volume).await.is_some()
            && let Err(error) = host.volumes.destroy(&binding.volume).await
        {
            left.push(format!("volume {}: {error}", binding.volume));
        }
    }
    left
}

/// Frees the range of user ids when no other job of its owner has files.
async fn free_range(host: &Host, job: &Job) -> Result<(), StoreError> {
    let mine = owner(job);
    let jobs = host.jobs.list().await;
    let shared = jobs.iter().any(|record| {
        !record.cleaned && record.active.job.id != job.id && owner(&record.active.job) == mine
    });
    if shared { Ok(()) } else { host.uid_ranges.free(&mine).await }
}

/// Removes the supervisor's directory: at once for a job with a log, later for one whose output is
/// only there.
async fn remove_dir(host: &Arc<Host>, job: &Job) {
    if is_direct(job) {
        remove_dir_later(host, &job.id);
    } else {
        remove(&host.job_dir(&job.id)).await;
    }
}

/// Leaves clients the time to reconnect and read the rest of the output.
pub(super) fn remove_dir_later(host: &Arc<Host>, job: &JobId) {
    let (dir, attaches, job) = (host.job_dir(job), host.attaches.clone(), job.clone());
    host.tasks.spawn_until_stop("remove job directory", async move {
        tokio::time::sleep(REATTACH_TIME).await;
        while attaches.has_exclusive(&job) {
            tokio::time::sleep(REATTACH_TIME).await;
        }
        remove(&dir).await;
    });
}

async fn remove(dir: &Path) {
    match tokio::fs::remove_dir_all(dir).await {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(dir = %dir.display(), %error, "cannot remove the directory of an ended job");
        }
        Ok(()) | Err(_) => {}
    }
}
