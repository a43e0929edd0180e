//! Reads the OOM kill count and the memory limit from the job's cgroup (v1 or v2).

use std::fs;

/// The files with the kill count and the limit, cgroup v2 first.
const COUNTERS: [&str; 2] =
    ["/sys/fs/cgroup/memory.events", "/sys/fs/cgroup/memory/memory.oom_control"];
const LIMITS: [&str; 2] =
    ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
const V1_PEAK: &str = "/sys/fs/cgroup/memory/memory.max_usage_in_bytes";

/// How many processes the OOM killer has killed so far.
pub(crate) fn kills() -> u64 {
    COUNTERS.iter().find_map(|path| count(&fs::read_to_string(path).ok()?, "oom_kill")).unwrap_or(0)
}

/// The job's limit in bytes, if it has one.
pub(crate) fn limit() -> Option<u64> {
    let text = LIMITS.iter().find_map(|path| fs::read_to_string(path).ok())?;
    // No limit reads as `max`, or as a number larger than any machine.
    text.trim().parse().ok().filter(|limit| *limit < 1 << 60)
}

/// Whether the job has been at its own limit. If not, its processes were killed because the host ran out of memory.
pub(crate) fn has_reached_limit() -> bool {
    if let Ok(events) = fs::read_to_string(COUNTERS[0]) {
        return count(&events, "oom") != Some(0);
    }
    let peak = fs::read_to_string(V1_PEAK).ok().and_then(|text| text.trim().parse::<u64>().ok());
    peak.zip(limit()).is_none_or(|(peak, limit)| peak >= limit / 10 * 9)
}

fn count(text: &str, event: &str) -> Option<u64> {
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    lines.find(|(name, _)| *name == event)?.1.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kills_are_counted_in_both_versions() {
        for (text, want) in [
            ("low 0\nhigh 0\nmax 9\noom 2\noom_kill 1\noom_group_kill 0\n", Some(1)),
            ("oom_kill_disable 0\nunder_oom 0\noom_kill 3\n", Some(3)),
            ("", None),
        ] {
            assert_eq!(count(text, "oom_kill"), want);
        }
    }
}
