//! Jobs of `flynn-host run --detach`. A host restarts a job under a new ID, so these jobs carry their first ID.

use std::time::{Duration, Instant};

use anyhow::bail;
use host_api::{ActiveJob, Job, JobStatus};
use kit_ids::JobId;

use crate::hosts::Host;
use crate::{hinted, stdout};

/// Metadata of a detached job: the ID that `run` printed.
const META_FIRST_ID: &str = "flynn-host.first-id";
/// Metadata of a detached job: the name of its image.
pub(crate) const META_IMAGE: &str = "flynn-host.image";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Includes the download of the layers from another host.
const START_TIMEOUT: Duration = Duration::from_secs(600);

/// Starts a job, waits until its process runs, and prints its ID.
pub(super) async fn start(mut job: Job, host: &Host) -> anyhow::Result<()> {
    let id = job.id.clone();
    job.metadata.insert(META_FIRST_ID.to_owned(), id.to_string());
    job.config.env.insert("FLYNN_JOB_ID".to_owned(), id.to_string());
    host.client.add_job(&job).await?;
    let started = Instant::now();
    loop {
        match host.client.job(&id).await {
            Ok(active) => match active.status {
                JobStatus::Starting => {}
                JobStatus::Running | JobStatus::Done => break,
                JobStatus::Crashed if job.resurrect => break,
                JobStatus::Crashed => {
                    let hint = format!("run `flynn-host log {id}`");
                    return Err(hinted(format!("job {id} has crashed"), hint));
                }
                JobStatus::Failed => {
                    stop_restarts(host, &id).await?;
                    bail!("job {id} did not start: {}", active.error.unwrap_or_default());
                }
            },
            Err(error) if error.is_not_found() => bail!("host {} has lost job {id}", host.id),
            // The daemon may be restarting.
            Err(_) => {}
        }
        if started.elapsed() > START_TIMEOUT {
            let message = format!("job {id} has not started after 10 minutes");
            return Err(hinted(message, format!("run `flynn-host inspect {id}`")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    stdout(&format!("{id}\n"));
    Ok(())
}

/// Stops a job of `--restart`, given any of the IDs that it has had. Returns false if there is no such job.
pub(crate) async fn stop_restarts(host: &Host, id: &JobId) -> anyhow::Result<bool> {
    let first = |active: &ActiveJob| active.job.meta(META_FIRST_ID).map(str::to_owned);
    let known = host.client.job(id).await.ok();
    let wanted = known.as_ref().map_or_else(|| Some(id.to_string()), first);
    if wanted.is_none() {
        return Ok(false);
    }
    let mut has_stopped = false;
    // The host may start a successor between the listing and the stop.
    for _ in 0..3 {
        let mut jobs = host.client.jobs().await?;
        jobs.retain(|_, it| it.job.resurrect && !it.force_stop && first(it) == wanted);
        for id in jobs.keys() {
            // For a job that has exited, the conflict still cancels the restart.
            match host.client.stop_job(id).await {
                Err(error) if !error.is_conflict() && !error.is_not_found() => bail!(error),
                Ok(()) | Err(_) => has_stopped = true,
            }
        }
    }
    Ok(has_stopped)
}
