//! Keeps a part of the host's disk for the platform: when less is free, jobs of apps and builds
//! cannot write to their scratch disks until space is freed again, and logs do not grow.

pub(crate) mod damage;
pub(crate) mod volumes;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use host_api::frame::Stream;
use host_api::{Job, JobStatus};
use host_network::Partition;
use kit_ids::JobId;

use crate::host::Host;

/// Short, because a job can write much in a second.
const INTERVAL: Duration = Duration::from_secs(1);
/// The part of the disk that is kept, and its bounds in bytes.
const PART: u64 = 50;
const MIN_RESERVE: u64 = 64 << 20;
const MAX_RESERVE: u64 = 1 << 30;
/// With less free space, nothing is changed any more: taking space needs some itself.
const TOO_LATE: u64 = 8 << 20;

/// What to do about the scratch disks of apps and builds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// Take their free space.
    Hold,
    Release,
    Nothing,
}

/// Decides by the free and the total bytes of the host's disk.
fn decide(free: u64, total: u64) -> Action {
    let reserve = reserve(total);
    if free >= reserve * 2 {
        Action::Release
    } else if (TOO_LATE..reserve).contains(&free) {
        Action::Hold
    } else {
        Action::Nothing
    }
}

/// The bytes of a disk that are kept for the platform.
pub(crate) fn reserve(total: u64) -> u64 {
    (total / PART).clamp(MIN_RESERVE, MAX_RESERVE)
}

/// Watches the host's disk for as long as the daemon runs.
pub(crate) async fn keep(host: Arc<Host>) {
    // Unknown at first: an earlier daemon may have held the disks.
    let mut held = None;
    loop {
        kit_tasks::tick(INTERVAL).await;
        let Some((free, total)) = space(&host.config.data_dir) else { continue };
        match decide(free, total) {
            Action::Hold => {
                if held.replace(true) != Some(true) {
                    tracing::warn!(
                        "the disk is nearly full: apps cannot write outside of volumes until space is freed"
                    );
                }
                host.scratch.hold(job_ids(&host).await).await;
            }
            Action::Release if held != Some(false) => {
                held = Some(false);
                host.scratch.release(job_ids(&host).await).await;
            }
            Action::Release | Action::Nothing => {}
        }
    }
}

/// The free and the total bytes of a directory's disk.
pub(crate) fn space(dir: &Path) -> Option<(u64, u64)> {
    let disk = rustix::fs::statvfs(dir).ok()?;
    Some((disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize))
}

/// Keeps the logs within their limit, and at their present size while their disk is short of space.
pub(crate) async fn limit_logs(host: Arc<Host>) {
    let mut was_short = false;
    loop {
        kit_tasks::tick(INTERVAL).await;
        let is_short = space(host.logs.dir())
            .is_some_and(|(free, total)| decide(free, total) != Action::Release);
        if std::mem::replace(&mut was_short, is_short) == is_short && !host.logs.has_grown() {
            continue;
        }
        let logs = host.logs.clone();
        let limited = tokio::task::spawn_blocking(move || logs.limit(is_short)).await;
        if let Err(error) = limited.map_err(std::io::Error::other).flatten() {
            tracing::warn!(%error, "cannot remove old log files");
        }
    }
}

async fn job_ids(host: &Host) -> Vec<JobId> {
    jobs(host).await.into_iter().map(|job| job.id).collect()
}

/// The running jobs of apps and builds. One that is being prepared needs its disk.
async fn jobs(host: &Host) -> Vec<Job> {
    let records = host.jobs.list().await;
    let jobs = records.iter().map(|record| &record.active);
    let others = jobs.filter(|active| {
        active.status == JobStatus::Running && active.job.partition.parse() != Ok(Partition::System)
    });
    others.map(|active| active.job.clone()).collect()
}

/// Writes to the daemon's log and to the app's.
fn explain(host: &Host, job: &Job, text: &str) {
    tracing::warn!(job = %job.id, "{text}");
    let now = host_api::Timestamp::from(host.clock.wall()).0;
    drop(host.logs.append(
        &host.origin(job),
        now,
        Stream::Stderr,
        (0, format!("flynn: {text}").into()),
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_fits_the_disk() {
        let gib = 1 << 30;
        assert_eq!(reserve(gib), MIN_RESERVE);
        assert_eq!(reserve(20 * gib), 20 * gib / PART);
        assert_eq!(reserve(4000 * gib), MAX_RESERVE);
        for (free, action) in [
            (50 * gib, Action::Release),
            (2 * gib, Action::Release),
            (2 * gib - 1, Action::Nothing),
            (gib, Action::Nothing),
            (gib - 1, Action::Hold),
            (TOO_LATE, Action::Hold),
            (0, Action::Nothing),
        ] {
            assert_eq!(decide(free, 100 * gib), action, "{free}");
        }
    }
}
