//! Raises the CPU weight of quiet apps, and restores it when they become busy (see [`CpuUse`]).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use host_api::{Job, JobStatus};
use host_job::{CpuUse, quiet_allowance};
use host_network::Partition;
use kit_ids::JobId;

use crate::host::Host;
use crate::runner::{cgroup_of, parse_partition};

const INTERVAL: Duration = Duration::from_secs(2);

/// The CPU use of each running job, and the shares that were last written to its cgroup.
type Weights = BTreeMap<JobId, (CpuUse, u64)>;

pub(crate) async fn keep_adjusting(host: Arc<Host>) {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let available = INTERVAL * u32::try_from(cpus).unwrap_or(1);
    let mut weights = Weights::new();
    loop {
        kit_tasks::tick(INTERVAL).await;
        let (host, records) = (host.clone(), host.jobs.list().await);
        let adjusted = tokio::task::spawn_blocking(move || {
            let all = records.iter().map(|record| &record.active);
            let running = all.filter(|active| active.status == JobStatus::Running);
            adjust(&host, running.map(|active| &active.job), available, &weights)
        });
        weights = adjusted.await.unwrap_or_default();
    }
}

fn adjust<'a>(
    host: &Host,
    jobs: impl Iterator<Item = &'a Job>,
    available: Duration,
    before: &Weights,
) -> Weights {
    // Not among the platform's jobs, where a push would outweigh a busy router.
    let jobs = jobs.filter(|job| parse_partition(&job.partition) == Some(Partition::User));
    let jobs: Vec<_> = jobs.map(|job| (job, host_job::shares(host.limits(job).cpu))).collect();
    let all = jobs.iter().map(|(_, shares)| shares).sum();
    let adjust_one = |&(job, configured): &(&Job, u64)| {
        let cgroup = cgroup_of(host, job)?;
        let (total, known) = (cgroup.cpu_time()?, before.get(&job.id));
        let allowance = quiet_allowance(available, configured, all);
        let mut usage = known.map_or_else(|| CpuUse::new(total, allowance), |(usage, _)| *usage);
        usage.check(total, allowance);
        let shares = usage.shares(configured);
        // An unknown job may have been boosted by the previous daemon. The write fails if the job has just exited.
        if known.is_none_or(|(_, written)| *written != shares) {
            cgroup.set_cpu_shares(shares).ok()?;
        }
        Some((job.id.clone(), (usage, shares)))
    };
    jobs.iter().filter_map(adjust_one).collect()
}
