//! The memory that the server's buffers are sized for: the job's limit, but at most half of the machine's
//! memory.

use std::fs;

use kit_units::Bytes;

/// The files with the job's memory limit, for cgroup v2 and v1.
const LIMIT_FILES: [&str; 2] =
    ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
/// The memory assumed if neither limit nor machine memory can be read.
const FALLBACK: Bytes = Bytes::gib(1);

/// The memory that the server's buffers are sized for.
pub fn budget() -> Bytes {
    plannable(limit(), machine())
}

/// The most memory that the job can get, which the limits of a team's server follow.
pub fn capacity() -> Bytes {
    limit().into_iter().chain(machine()).min().unwrap_or(FALLBACK)
}

fn machine() -> Option<Bytes> {
    total(&fs::read_to_string("/proc/meminfo").ok()?)
}

/// The job's memory limit, if it has one.
pub fn limit() -> Option<Bytes> {
    LIMIT_FILES
        .iter()
        .find_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok())
        .map(Bytes)
}

fn plannable(limit: Option<Bytes>, machine: Option<Bytes>) -> Bytes {
    let half = machine.map(|machine| Bytes(machine.0 / 2));
    limit.into_iter().chain(half).min().unwrap_or(FALLBACK)
}

fn total(meminfo: &str) -> Option<Bytes> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    line.trim().strip_suffix(" kB")?.parse().ok().map(Bytes::kib)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smaller_of_the_limit_and_half_of_the_machine_counts() {
        let machine = total("MemFree: 1 kB\nMemTotal:        4194304 kB\n");
        assert_eq!(machine, Some(Bytes::gib(4)));
        assert_eq!(plannable(Some(Bytes::gib(1)), machine), Bytes::gib(1));
        assert_eq!(plannable(Some(Bytes::gib(64)), machine), Bytes::gib(2));
        assert_eq!(plannable(None, machine), Bytes::gib(2));
        assert_eq!(plannable(None, None), FALLBACK);
    }
}
