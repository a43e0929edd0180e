//! Sizes the memory limit of builds, and reports in the app's log that a job is starved of memory.

use std::sync::LazyLock;

use host_api::{Job, ResourceKind};
use host_container::{Cgroups, JobCgroup};
use host_job::StarvationDetector;
use kit_units::Bytes;
use tokio::time::Instant;

use super::description::partition_of;
use crate::host::Host;

/// Metadata of a background job: with the value `auto`, the host chooses its memory limit.
const META_MEMORY: &str = "flynn-host.memory";

static CGROUPS: LazyLock<Option<Cgroups>> = LazyLock::new(|| Cgroups::detect().ok());

/// Sets the limit of a build that leaves it to the host. The request equals the limit, so the build
/// reserves no more than any other job and can be placed on a small or busy host.
pub(super) fn size_build(job: &mut Job, capacity: Bytes) {
    if job.partition == "background" && job.meta(META_MEMORY) == Some("auto") {
        let available = Bytes(crate::http::health::memory().free).min(capacity);
        let limit = i64::try_from(host_job::build_memory(available).0).ok();
        job.resources.set(ResourceKind::Memory, limit, limit);
    }
}

/// A job's cgroups, which need not exist. `None` on a machine without cgroups.
pub(crate) fn cgroup_of(host: &Host, job: &Job) -> Option<JobCgroup> {
    let (prefix, partition) = (&host.config.cgroup_prefix, partition_of(job).ok()?);
    CGROUPS.as_ref()?.job(prefix, partition.as_str(), job.id.as_str()).ok()
}

/// The platform's page cache that the kernel reports as available, but cannot evict.
pub(crate) fn protected_cache(host: &Host) -> Bytes {
    let trees = CGROUPS.as_ref();
    trees.and_then(|trees| trees.protected_cache(&host.config.cgroup_prefix)).unwrap_or_default()
}

/// Watches one job's cgroup for thrashing.
#[derive(Debug)]
pub(super) struct MemoryWatch {
    cgroup: JobCgroup,
    detector: StarvationDetector,
    process_type: Option<String>,
    next: Instant,
}

impl MemoryWatch {
    /// `None` on a machine without cgroups.
    pub(super) fn new(host: &Host, job: &Job) -> Option<Self> {
        let process_type = job.meta("flynn-controller.type").filter(|name| !name.is_empty());
        Some(Self {
            cgroup: cgroup_of(host, job)?,
            detector: StarvationDetector::new(host.limits(job).memory),
            process_type: process_type.map(str::to_owned),
            next: Instant::now(),
        })
    }

    /// The warning to log, if any. Calls within the detector's interval do nothing.
    pub(super) fn check(&mut self) -> Option<String> {
        if Instant::now() < self.next {
            return None;
        }
        self.next = Instant::now() + StarvationDetector::INTERVAL;
        let is_starved = self.detector.check(&self.cgroup.memory_stat()?);
        is_starved.then(|| self.detector.warning("the job", self.process_type.as_deref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_builds_without_a_limit_are_sized_by_the_host() {
        for (partition, meta, want) in
            [("background", "auto", 1 << 30), ("background", "", 5), ("user", "auto", 5)]
        {
            let mut job = Job::new("host1-a".parse().unwrap());
            job.partition = partition.to_owned();
            job.metadata.insert(META_MEMORY.to_owned(), meta.to_owned());
            job.resources.set(ResourceKind::Memory, Some(5), Some(5));
            size_build(&mut job, Bytes::mib(512));
            let memory = job.resources.get(ResourceKind::Memory);
            assert_eq!((memory.request, memory.limit), (Some(want), Some(want)));
        }
    }
}
