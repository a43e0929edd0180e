//! The memory limit of builds, and the detection of jobs that are starved of memory.
//!
//! When a job's own allocations nearly fill its limit, the kernel does not kill it. It evicts the
//! job's program code from the page cache and reads it back at once, so the job barely progresses.
//! The cgroup counts these reads as refaults. A job that scans large files also refaults, but its
//! memory is mostly page cache, so both conditions are required.

use std::time::Duration;

use kit_units::Bytes;

/// The range of the default memory limit of builds, and the multiple it is rounded down to.
const BUILD_MIN: Bytes = Bytes::gib(1);
const BUILD_MAX: Bytes = Bytes::gib(8);
const BUILD_STEP: Bytes = Bytes::mib(128);

/// Refaulted pages per check from which a job is thrashing: 1 MB per second with 4 KB pages,
/// and 16 MB with 64 KB pages, where each fault also reads more.
const REFAULTS_PER_CHECK: u64 = 1280;
/// How many consecutive checks must find thrashing.
const CHECKS_BEFORE_REPORT: u32 = 2;
/// How many checks pass between two reports: five minutes.
const CHECKS_BETWEEN_REPORTS: u32 = 60;

/// The limit of a build that states none: three quarters of the host's available memory.
pub fn build_memory(available: Bytes) -> Bytes {
    let share = available.0 / 4 * 3;
    Bytes((share - share % BUILD_STEP.0).clamp(BUILD_MIN.0, BUILD_MAX.0))
}

/// Detects thrashing from successive readings of a cgroup's `memory.stat`.
#[derive(Clone, Debug)]
pub struct StarvationDetector {
    limit: Bytes,
    refaults: Option<u64>,
    thrashing_checks: u32,
    muted_checks: u32,
}

impl StarvationDetector {
    /// The time between two calls of [`check`](Self::check).
    pub const INTERVAL: Duration = Duration::from_secs(5);

    /// A detector for a job with this memory limit.
    pub fn new(limit: Bytes) -> Self {
        Self { limit, refaults: None, thrashing_checks: 0, muted_checks: 0 }
    }

    /// Takes the text of `memory.stat` (cgroup v1 or v2) and returns whether to report starvation.
    pub fn check(&mut self, stat: &str) -> bool {
        let sum = |names: &[&str]| {
            let lines = stat.lines().filter_map(|line| line.split_once(' '));
            let values = lines.filter(|(name, _)| names.contains(name));
            values.filter_map(|(_, value)| value.parse::<u64>().ok()).fold(0, u64::saturating_add)
        };
        let refaults = sum(&["workingset_refault", "workingset_refault_file"]);
        let unreclaimable = sum(&["anon", "rss", "shmem"]);
        let new = refaults.saturating_sub(self.refaults.replace(refaults).unwrap_or(refaults));
        let is_thrashing = new >= REFAULTS_PER_CHECK && unreclaimable >= self.limit.0 / 4 * 3;
        self.thrashing_checks =
            if is_thrashing { self.thrashing_checks.saturating_add(1) } else { 0 };
        self.muted_checks = self.muted_checks.saturating_sub(1);
        let is_due = self.thrashing_checks >= CHECKS_BEFORE_REPORT && self.muted_checks == 0;
        if is_due {
            self.muted_checks = CHECKS_BETWEEN_REPORTS;
        }
        is_due
    }

    /// The warning about `subject`, with the command that doubles the limit of its process type.
    pub fn warning(&self, subject: &str, process_type: Option<&str>) -> String {
        let megabytes = self.limit.0 >> 20;
        let more = Bytes::mib(megabytes.saturating_mul(2));
        let command = match process_type {
            Some(name) => format!("flynn limit set {name} memory={more}"),
            None => format!("flynn run --limits memory={more}"),
        };
        format!(
            "{subject} is starved of memory (limit {megabytes} MB) and runs very slowly: raise the \
             limit with `{command}`"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn build_memory_follows_the_host_within_bounds() {
        for (available, want) in
            [(0, 1024), (900, 1024), (1800, 1280), (4096, 3072), (65_536, 8192)]
        {
            assert_eq!(build_memory(Bytes::mib(available)), Bytes::mib(want), "{available}");
        }
    }

    /// The checks, out of 70, at which a job with a limit of 1 GB is reported.
    fn reports(key: &str, megabytes: u64, refaults_per_check: u64) -> Vec<u64> {
        let mut detector = StarvationDetector::new(Bytes::gib(1));
        let stat = |check: u64| {
            let (used, refaults) = (megabytes << 20, 1_000_000 + check * refaults_per_check);
            format!("{key} {used}\ntotal_rss {used}\nworkingset_refault_file {refaults}\n")
        };
        (0..70).filter(|check| detector.check(&stat(*check))).collect()
    }

    #[test]
    fn only_sustained_thrashing_is_reported() {
        assert_eq!(reports("anon", 1000, 50_000), [2, 62]);
        assert_eq!(reports("rss", 1000, 50_000), [2, 62]);
        assert!(reports("rss", 1000, 10).is_empty(), "full, but progressing");
        assert!(reports("rss", 500, 50_000).is_empty(), "a scan of large files");
    }

    #[test]
    fn the_warning_names_the_command() {
        let warning = StarvationDetector::new(Bytes::gib(1)).warning("the job", Some("web"));
        assert!(warning.contains("`flynn limit set web memory=2GB`"), "{warning}");
    }
}
