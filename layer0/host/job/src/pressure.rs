//! Detects that a host thrashes, and chooses the job to kill.
//!
//! The kernel's OOM killer acts only when nothing can be reclaimed. Before that, the kernel evicts
//! executable code from the page cache and reads it back, which can stall a host indefinitely.

use std::time::Duration;

use kit_units::Bytes;

/// How long a shortage must last before a job is killed, and between two kills.
const WINDOW: Duration = Duration::from_secs(5);
/// Memory is short below a tenth of the total, within these bounds.
const SHORT_MIN: Bytes = Bytes::mib(128);
const SHORT_MAX: Bytes = Bytes::mib(512);
/// Evictions per window: 10 MB with 4 KB pages, which even a slow disk reads back.
const EVICTED_PAGES: u64 = 2560;
const MAX_PROTECTED: Bytes = Bytes::gib(1);

/// How much of the platform's memory the kernel must not reclaim on a host with `total`.
pub fn protected_memory(total: Bytes) -> Bytes {
    Bytes(total.0 / 5).min(MAX_PROTECTED)
}

/// One reading of a host's memory.
#[derive(Clone, Copy, Debug)]
pub struct HostMemory {
    pub total: Bytes,
    pub available: Bytes,
    /// The part of `available` that is the platform's page cache and cannot be evicted.
    pub protected_cache: Bytes,
    /// How long tasks have waited for memory since the boot, if the kernel reports it.
    pub stalled: Option<Duration>,
    /// The pages evicted since the boot for the host's needs, without those at a job's own limit.
    pub evicted_pages: u64,
}

/// A host thrashes if, during a whole window, memory is short, the kernel evicts pages, and tasks
/// wait for memory half of the time. Waiting alone may come from a job at its own limit, and
/// evictions from any file I/O. Where waiting is not measured, the threshold is half as high.
#[derive(Clone, Debug, Default)]
pub struct ThrashingDetector {
    /// The start of the window, and the reading then.
    window: Option<(Duration, HostMemory)>,
}

impl ThrashingDetector {
    /// The time between two calls of [`check`](Self::check).
    pub const INTERVAL: Duration = Duration::from_secs(1);

    /// Whether a job must be killed. `now` is the time since any fixed moment.
    pub fn check(&mut self, now: Duration, memory: HostMemory) -> bool {
        let short = (memory.total.0 / 10).clamp(SHORT_MIN.0, SHORT_MAX.0);
        let short = if memory.stalled.is_some() { short } else { short / 2 };
        let available = memory.available.0.saturating_sub(memory.protected_cache.0);
        if memory.total.0 == 0 || available >= short {
            self.window = None;
            return false;
        }
        let (start, before) = *self.window.get_or_insert((now, memory));
        let elapsed = now.saturating_sub(start);
        if elapsed < WINDOW {
            return false;
        }
        self.window = Some((now, memory));
        let stalled = memory.stalled.zip(before.stalled);
        memory.evicted_pages.saturating_sub(before.evicted_pages) >= EVICTED_PAGES
            && stalled.is_none_or(|(after, before)| after.saturating_sub(before) >= elapsed / 2)
    }
}

/// The memory of a build or of an app's job.
#[derive(Clone, Copy, Debug)]
pub struct JobMemory {
    pub is_build: bool,
    /// Whether it is a team's database server, which exceeds its reservation as soon as its buffers fill.
    pub is_database: bool,
    pub used: Bytes,
    pub reserved: Bytes,
}

/// The job to kill: builds before apps before databases, and then the one that most exceeds its reservation.
/// A job within its reservation is not the cause of the shortage, and is never chosen.
pub fn choose_victim<T>(jobs: impl IntoIterator<Item = (T, JobMemory)>) -> Option<(T, JobMemory)> {
    let exceeding = jobs.into_iter().filter(|(_, job)| job.used > job.reserved);
    exceeding.max_by_key(|(_, job)| (job.is_build, !job.is_database, job.used.0 - job.reserved.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds, out of 12, at which a host of 1,831 MiB kills a job. `available` is without
    /// the protected page cache.
    fn kills(
        available: impl Fn(u64) -> u64,
        stalled_percent: Option<u64>,
        evictions: u64,
    ) -> Vec<u64> {
        let mut detector = ThrashingDetector::default();
        let memory = |second: u64| HostMemory {
            total: Bytes::mib(1831),
            available: Bytes::mib(available(second) + 200),
            protected_cache: Bytes::mib(200),
            stalled: stalled_percent.map(|it| Duration::from_millis(9000 + second * it * 10)),
            evicted_pages: 1_000_000 + second * evictions,
        };
        (0..12).filter(|it| detector.check(Duration::from_secs(*it), memory(*it))).collect()
    }

    #[test]
    fn only_a_lasting_shortage_with_stalls_kills() {
        assert_eq!(kills(|_| 150, Some(80), 9000), [5, 10]);
        assert_eq!(kills(|second| if second == 3 { 900 } else { 100 }, Some(80), 9000), [9]);
        assert!(kills(|_| 20, Some(10), 9000).is_empty(), "full, but progressing");
        assert!(kills(|_| 100, Some(100), 10).is_empty(), "a job thrashes at its own limit");
        assert!(kills(|_| 250, Some(100), 9000).is_empty(), "the same during a backup");
        assert_eq!(kills(|_| 20, None, 9000), [5, 10]);
        assert!(kills(|_| 100, None, 9000).is_empty());
    }

    #[test]
    fn builds_are_killed_first_and_reservations_are_respected() {
        let job = |name: &'static str, used, reserved| {
            let (used, reserved) = (Bytes::mib(used), Bytes::mib(reserved));
            (
                name,
                JobMemory {
                    is_build: name == "build",
                    is_database: name == "database",
                    used,
                    reserved,
                },
            )
        };
        let all =
            [job("build", 200, 96), job("leak", 500, 96), job("big", 700, 600), job("ok", 90, 96)];
        let victim = |first: usize| choose_victim(all.into_iter().skip(first)).map(|it| it.0);
        assert_eq!([0, 1, 2, 3].map(victim), [Some("build"), Some("leak"), Some("big"), None]);
        for (used, want) in [(180, "app"), (90, "database")] {
            let victim = choose_victim([job("database", 250, 48), job("app", used, 96)]);
            assert_eq!(victim.map(|it| it.0), Some(want));
        }
    }
}
