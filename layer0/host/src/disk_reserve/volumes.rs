//! Volumes without a size are directories, which nothing limits. One that grows into the platform's reserve is mounted
//! read-only until space is freed again. Its job is ended for that, and started again by its scheduler.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use host_api::Job;
use host_container::protocol::Order;

use super::{Action, decide, explain, jobs, reserve, space};
use crate::host::Host;
use crate::runner;
use crate::supervisor::order;

/// The time between two checks while a job could write its way into the reserve within [`super::INTERVAL`].
const SHORT_INTERVAL: Duration = Duration::from_millis(200);
/// More than a job writes within [`super::INTERVAL`].
const MAX_WRITTEN: u64 = 8 << 30;
/// The pause is this many times as long as the last measurement, because a volume may have millions of files.
const REST: u32 = 4;
/// How much a volume may grow once space is short.
const ALLOWANCE: u64 = 16 << 20;
const SIGKILL: i32 = 9;
const STOPPED: &str = "the host's disk is nearly full, and this job's volume has no size limit and is growing: the job is stopped, \
     and the volume is read-only until space is freed. `flynn-host disk` shows disk usage";
const RESUMED: &str = "the host's disk has free space again: this job is stopped so that its replacement can write to its volume";

/// Watches the volumes of apps for as long as the daemon runs.
pub(crate) async fn keep(host: Arc<Host>) {
    // The size of each volume when space became short. An earlier daemon may have left read-only ones.
    let mut sizes = Some(BTreeMap::new());
    let mut pause = SHORT_INTERVAL;
    loop {
        kit_tasks::tick(pause).await;
        let Some((free, total)) = space(&host.config.data_dir) else { continue };
        pause = interval(free, total);
        if decide(free, total) != Action::Release {
            let started = tokio::time::Instant::now();
            stop_growing(&host, sizes.get_or_insert_default(), free < reserve(total)).await;
            tokio::time::sleep(started.elapsed() * REST).await;
        } else if sizes.take().is_some() {
            resume(&host).await;
        }
    }
}

fn interval(free: u64, total: u64) -> Duration {
    let is_far = decide(free.saturating_sub(MAX_WRITTEN), total) == Action::Release;
    if is_far { super::INTERVAL } else { SHORT_INTERVAL }
}

async fn stop_growing(host: &Host, sizes: &mut BTreeMap<String, u64>, is_in_reserve: bool) {
    let jobs = jobs(host).await;
    for job in &jobs {
        for id in job.config.volumes.iter().map(|binding| &binding.volume) {
            if host.volumes.is_read_only(id) || (!is_in_reserve && sizes.contains_key(id)) {
                continue;
            }
            let Some(size) = host.volumes.unlimited_use(id).await else { continue };
            if size > *sizes.entry(id.clone()).or_insert(size) + ALLOWANCE {
                host.volumes.set_read_only(id, true);
                kill_writers(host, &jobs, id).await;
            }
        }
    }
}

/// With time to stop, they would fill the rest of the disk.
async fn kill_writers(host: &Host, jobs: &[Job], volume: &str) {
    for job in jobs {
        if job.config.volumes.iter().any(|bound| bound.volume == volume && bound.writeable) {
            explain(host, job, STOPPED);
            let kill = Order::Signal { signal: SIGKILL };
            if let Err(error) = order(&host.job_dir(&job.id), kill).await {
                tracing::warn!(job = %job.id, %error, "cannot kill the job");
            }
        }
    }
}

async fn resume(host: &Arc<Host>) {
    let mut volumes = host.volumes.list().await;
    volumes.retain(|volume| host.volumes.is_read_only(&volume.id));
    volumes.iter().for_each(|volume| host.volumes.set_read_only(&volume.id, false));
    for job in jobs(host).await {
        if job.config.volumes.iter().any(|bound| volumes.iter().any(|one| one.id == bound.volume)) {
            explain(host, &job, RESUMED);
            if let Err(error) = runner::stop(host, &job.id).await {
                tracing::warn!(job = %job.id, %error, "cannot stop the job");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_are_frequent_long_before_space_is_short() {
        for (free_gib, millis) in [(500, 1000), (10, 1000), (9, 200), (0, 200)] {
            assert_eq!(interval(free_gib << 30, 1000 << 30).as_millis(), millis, "{free_gib}");
        }
    }
}
