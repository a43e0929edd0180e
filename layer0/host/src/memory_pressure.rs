//! Kills a build or an app's job when the host thrashes (see [`ThrashingDetector`]).

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use host_api::{Job, JobStatus};
use host_container::protocol::HOST_OOM_FILE_NAME;
use host_job::{HostMemory, JobMemory, ThrashingDetector, choose_victim};
use host_network::Partition;
use kit_units::Bytes;
use tokio::time::Instant;

use crate::host::Host;
use crate::runner::{cgroup_of, parse_partition};

const PRESSURE: &str = "/proc/pressure/memory";
const VMSTAT: &str = "/proc/vmstat";

pub(crate) async fn keep_relieving(host: Arc<Host>) {
    let (start, mut detector) = (Instant::now(), ThrashingDetector::default());
    loop {
        kit_tasks::tick(ThrashingDetector::INTERVAL).await;
        let space = crate::http::health::memory();
        let stalled = fs::read_to_string(PRESSURE).ok().and_then(|text| stall_time(&text));
        let evicted_pages =
            fs::read_to_string(VMSTAT).ok().and_then(|text| evictions(&text)).unwrap_or(0);
        let (total, available) = (Bytes(space.total), Bytes(space.free));
        let protected_cache = crate::runner::protected_cache(&host);
        let memory = HostMemory { total, available, protected_cache, stalled, evicted_pages };
        if !detector.check(start.elapsed(), memory) {
            continue;
        }
        let (host, records) = (host.clone(), host.jobs.list().await);
        let killed = tokio::task::spawn_blocking(move || {
            let all = records.iter().map(|record| &record.active);
            let running = all.filter(|active| active.status == JobStatus::Running);
            kill_one(&host, running.map(|active| &active.job));
        });
        if let Err(error) = killed.await {
            tracing::error!(%error, "cannot relieve the memory pressure");
        }
    }
}

/// The total in `some avg10=0.00 avg60=0.00 avg300=0.00 total=27981656`, which is in microseconds.
fn stall_time(text: &str) -> Option<Duration> {
    let line = text.lines().find(|line| line.starts_with("some "))?;
    line.split_once("total=")?.1.trim().parse().ok().map(Duration::from_micros)
}

/// Only kswapd's counter: recent kernels add reclaim at a cgroup's limit to `pgsteal_direct`.
fn evictions(vmstat: &str) -> Option<u64> {
    vmstat.lines().find_map(|line| line.strip_prefix("pgsteal_kswapd "))?.parse().ok()
}

fn kill_one<'a>(host: &Host, jobs: impl Iterator<Item = &'a Job>) {
    let measured = jobs.filter_map(|job| {
        let partition = parse_partition(&job.partition)?;
        if partition == Partition::System || job.is_confined() {
            return None;
        }
        let cgroup = cgroup_of(host, job)?;
        let used = crate::usage::working_set(cgroup.memory()?.used.0, &cgroup.memory_stat()?);
        let memory = JobMemory {
            is_build: partition == Partition::Background,
            is_database: job.database_server().is_some(),
            used: Bytes(used),
            reserved: host.limits(job).reservation.memory,
        };
        Some(((&job.id, cgroup), memory))
    });
    let Some(((job, cgroup), memory)) = choose_victim(measured) else {
        tracing::warn!("the host is out of memory, but no app or build exceeds its reservation");
        return;
    };
    if let Err(error) = fs::write(host.job_dir(job).join(HOST_OOM_FILE_NAME), "") {
        tracing::warn!(%job, %error, "cannot record why the job is killed");
    }
    let (used, reserved) = (memory.used.rounded(), memory.reserved.rounded());
    match cgroup.kill() {
        Ok(()) => tracing::warn!(%job, %used, %reserved, "killed a job: the host is out of memory"),
        Err(error) => {
            tracing::error!(%job, %error, "the host is out of memory, and cannot kill a job")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stall_time_is_that_of_any_task() {
        let text =
            "some avg10=0.00 avg60=0.00 avg300=0.00 total=2500000\nfull avg10=0.00 total=7\n";
        assert_eq!(stall_time(text), Some(Duration::from_millis(2500)));
        assert_eq!(stall_time(""), None);
    }

    #[test]
    fn only_the_evictions_of_the_host_are_counted() {
        assert_eq!(evictions("pgsteal_kswapd 5\npgsteal_direct 2\npgsteal_file 900\n"), Some(5));
    }
}
