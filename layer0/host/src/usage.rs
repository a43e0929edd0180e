//! `GET /host/usage`: the resource usage of the machine and its jobs, read from the kernel for each request.
//!
//! Counters belong to a job, not to the daemon, so a restart of the daemon changes nothing. Log aggregators add
//! them up (docs/adr/0027-metrics-collection.md).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use host_api::{ActiveJob, HostUsage, JobUsage, Timestamp};
use host_container::JobCgroup;
use kit_clock::Wall;
use kit_http::{ApiError, Json};
use kit_ids::JobId;
use parking_lot::Mutex;

use crate::host::{Host, app_of};
use crate::http::health;
use crate::runner::cgroup_of;

/// How long a job is reported after it has exited.
const EXITED_FOR: Duration = Duration::from_secs(600);
/// A job that exited this recently may be newer than the list that it is missing from.
const UNLISTED_GRACE: Duration = Duration::from_secs(60);

/// The unit of `/proc/stat` (USER_HZ), which is the same on all supported architectures.
const MICROS_PER_TICK: u64 = 10_000;

/// The last counters of recently exited jobs, whose cgroups are gone.
#[derive(Debug, Default)]
pub(crate) struct ExitedJobs(Mutex<BTreeMap<JobId, (Wall, Counters)>>);

impl ExitedJobs {
    /// Drops the counters of jobs that have left the list, and so are never reported again.
    fn retain_listed(&self, listed: &BTreeSet<&JobId>, now: Wall) {
        self.0.lock().retain(|id, (at, _)| {
            listed.contains(id)
                || now.since_epoch().saturating_sub(at.since_epoch()) < UNLISTED_GRACE
        });
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Counters {
    cpu_micros: u64,
    oom_kills: u64,
}

impl Counters {
    fn read(cgroup: &JobCgroup) -> Self {
        let cpu = cgroup.cpu_time().unwrap_or_default().as_micros();
        Self { cpu_micros: u64::try_from(cpu).unwrap_or(u64::MAX), oom_kills: cgroup.oom_kills() }
    }
}

/// Keeps the counters of a job whose process has just exited.
pub(crate) async fn record_exit(host: &Host, id: &JobId, oom_kills: u64) {
    let job = host.jobs.get(id).await.ok().flatten();
    let cgroup = job.and_then(|record| cgroup_of(host, &record.active.job));
    let counters =
        Counters { oom_kills, ..cgroup.as_ref().map(Counters::read).unwrap_or_default() };
    let now = host.clock.wall();
    let mut exited = host.exited.0.lock();
    exited.retain(|_, (at, _)| now.since_epoch().saturating_sub(at.since_epoch()) < EXITED_FOR);
    exited.insert(id.clone(), (now, counters));
}

/// Runs on a blocking thread, because a broken disk may not respond.
pub(crate) async fn get(State(host): State<Arc<Host>>) -> Result<Json<HostUsage>, ApiError> {
    let now = host.clock.wall();
    let records = host.jobs.list().await;
    host.exited.retain_listed(&records.iter().map(|record| &record.active.job.id).collect(), now);
    let read = move || {
        let (cpus, cpu_micros) = parse_stat(&fs::read_to_string("/proc/stat").unwrap_or_default());
        HostUsage {
            cpus,
            cpu_micros,
            memory: health::memory(),
            disk: health::disk(&host.config.data_dir),
            jobs: records.iter().filter_map(|record| job_usage(&host, &record.active)).collect(),
        }
    };
    tokio::task::spawn_blocking(read).await.map(Json).map_err(|lost| ApiError::internal(&lost))
}

/// `None` for jobs without an app, and for jobs that exited long ago.
fn job_usage(host: &Host, active: &ActiveJob) -> Option<JobUsage> {
    let now = host.clock.wall().since_epoch();
    let age = |time: Timestamp| now.saturating_sub(time.wall().unwrap_or_default().since_epoch());
    let (job, running) = (&active.job, !active.status.has_ended());
    if !running && age(active.ended_at) >= EXITED_FOR {
        return None;
    }
    let app = app_of(job)?;
    let cgroup = running.then(|| cgroup_of(host, job)).flatten();
    let at_exit = || host.exited.0.lock().get(&job.id).map(|(_, counters)| *counters);
    let counters = cgroup.as_ref().map(Counters::read).or_else(at_exit).unwrap_or_default();
    let memory = cgroup.and_then(|cgroup| {
        Some(working_set(cgroup.memory()?.used.0, &cgroup.memory_stat().unwrap_or_default()))
    });
    let meta = |key| job.meta(key).filter(|text| !text.is_empty());
    let is_replaced = job.resurrect || meta("flynn-controller.formation") == Some("true");
    let services = job.config.ports.iter().filter_map(|port| port.service.as_ref());
    Some(JobUsage {
        id: job.id.clone(),
        app,
        process_type: meta("flynn-controller.type").unwrap_or("run").to_owned(),
        name: meta("flynn-controller.name").unwrap_or_default().to_owned(),
        services: services.map(|service| service.name.clone()).collect(),
        age_seconds: age(active.created_at).as_secs(),
        running,
        restarted: !running && is_replaced && !active.force_stop,
        cpu_micros: counters.cpu_micros,
        memory_bytes: memory.unwrap_or(0),
        memory_limit_bytes: host.limits(job).memory.0,
        oom_kills: counters.oom_kills,
    })
}

/// Used memory without the inactive page cache, as in Kubernetes. In cgroup v1, only the `total_` line includes
/// child cgroups.
pub(crate) fn working_set(used: u64, stat: &str) -> u64 {
    let value = |key: &str| {
        stat.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' ')?.parse::<u64>().ok())
    };
    used.saturating_sub(
        value("total_inactive_file").or_else(|| value("inactive_file")).unwrap_or(0),
    )
}

/// The number of CPUs and their busy time in microseconds, from `/proc/stat` (proc_stat(5)).
fn parse_stat(text: &str) -> (u32, u64) {
    // The columns user, nice, system, irq, softirq and steal. Guest time is part of user time.
    const BUSY: [usize; 6] = [0, 1, 2, 5, 6, 7];
    let total = text.lines().find_map(|line| line.strip_prefix("cpu ")).unwrap_or_default();
    let busy = total.split_whitespace().enumerate().filter(|(column, _)| BUSY.contains(column));
    let ticks: u64 = busy.filter_map(|(_, ticks)| ticks.parse::<u64>().ok()).sum();
    let cpus = text.lines().filter(|line| line.starts_with("cpu") && !line.starts_with("cpu "));
    (u32::try_from(cpus.count()).unwrap_or(u32::MAX), ticks.saturating_mul(MICROS_PER_TICK))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_of_unlisted_jobs_are_dropped() {
        let [listed, new, removed] =
            ["host1-a", "host1-b", "host1-c"].map(|id| id.parse::<JobId>().unwrap());
        let (exited, now) = (ExitedJobs::default(), Wall::from_epoch(UNLISTED_GRACE));
        for (id, at) in [(&listed, Wall::EPOCH), (&new, now), (&removed, Wall::EPOCH)] {
            exited.0.lock().insert(id.clone(), (at, Counters::default()));
        }
        exited.retain_listed(&BTreeSet::from([&listed]), now);
        let kept: Vec<JobId> = exited.0.lock().keys().cloned().collect();
        assert_eq!(kept, [listed, new]);
    }

    #[test]
    fn busy_time_excludes_idle_and_io_wait() {
        let text = "cpu  1 2 4 1000 2000 8 16 32 64 0\ncpu0 1 2\ncpu1 3 4\nintr 5\n";
        assert_eq!(parse_stat(text), (2, 63 * 10_000));
        assert_eq!(parse_stat(""), (0, 0));
    }

    #[test]
    fn the_working_set_excludes_the_inactive_page_cache() {
        assert_eq!(working_set(100, "anon 60\ninactive_file 30\n"), 70);
        assert_eq!(working_set(100, "inactive_file 5\ntotal_inactive_file 40\n"), 60);
        assert_eq!(working_set(100, "inactive_file 300\n"), 0);
        assert_eq!(working_set(100, ""), 100);
    }
}
