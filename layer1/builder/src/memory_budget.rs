//! Keeps a build within its memory limit, and warns when it is starved of memory.
//!
//! Go, Cargo, the JVM, Node.js, Ninja and `nproc` all derive their parallelism from the CPU affinity.
//! Restricting it therefore covers every buildpack and every command of a Dockerfile, without
//! variables that would invalidate cached layers.

use std::convert::Infallible;
use std::hash::{BuildHasher as _, RandomState};
use std::{fs, io};

use host_job::StarvationDetector;
use kit_units::Bytes;
use rustix::thread::{CpuSet, Pid, sched_getaffinity, sched_setaffinity};

use crate::memory;
use crate::output::Output;

/// The memory that one compiler process is assumed to need.
const MEMORY_PER_CPU: u64 = 1 << 30;
/// The job's memory statistics, cgroup v2 first.
const STATS: [&str; 2] = ["/sys/fs/cgroup/memory.stat", "/sys/fs/cgroup/memory/memory.stat"];

/// Runs the steps of a build with as many CPUs as its memory limit allows.
pub(crate) async fn within<T>(output: &Output, steps: impl Future<Output = T>) -> T {
    let limit = memory::limit();
    if let Some(Err(error)) = limit.map(|limit| restrict_cpus(limit, output)) {
        output.warning(&format!("cannot limit the build's parallelism: {error}"));
    }
    tokio::select! {
        result = steps => result,
        never = warn_when_starved(limit, output) => match never {},
    }
}

/// The value of `GOMEMLIMIT`. Go's garbage collector ignores the cgroup's limit, and otherwise lets
/// the compiler's heap grow to twice its live size.
pub(crate) fn go_memory_limit() -> Option<String> {
    memory::limit().map(|limit| format!("{}MiB", (limit >> 20) / 4 * 3))
}

fn restrict_cpus(limit: u64, output: &Output) -> io::Result<()> {
    let allowed = sched_getaffinity(None)?;
    let all: Vec<usize> = (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu)).collect();
    let chosen = choose_cpus(&all, limit, RandomState::new().hash_one(0));
    if chosen.len() == all.len() {
        return Ok(());
    }
    let mut set = CpuSet::new();
    for cpu in &chosen {
        set.set(*cpu);
    }
    // A child process inherits the affinity of whichever thread starts it.
    for thread in fs::read_dir("/proc/self/task")? {
        let id = thread?.file_name().to_str().and_then(|id| Pid::from_raw(id.parse().ok()?));
        match sched_setaffinity(id, &set) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let (count, total, limit) = (chosen.len(), all.len(), Bytes(limit).rounded());
    output.note(&format!("Using {count} of {total} CPUs to fit the memory limit of {limit}"));
    Ok(())
}

/// The first CPU depends on `seed`, so that concurrent builds are spread over the machine.
fn choose_cpus(all: &[usize], limit: u64, seed: u64) -> Vec<usize> {
    let count = usize::try_from(limit / MEMORY_PER_CPU).unwrap_or(usize::MAX).max(1);
    let first = usize::try_from(seed).unwrap_or(0).checked_rem(all.len()).unwrap_or(0);
    all.iter().copied().cycle().skip(first).take(count.min(all.len())).collect()
}

async fn warn_when_starved(limit: Option<u64>, output: &Output) -> Infallible {
    let Some(limit) = limit else { return std::future::pending().await };
    let mut detector = StarvationDetector::new(Bytes(limit));
    loop {
        let stat = STATS.iter().find_map(|path| fs::read_to_string(path).ok());
        if stat.is_some_and(|stat| detector.check(&stat)) {
            output.warning(&detector.warning("The build", Some("slugbuilder")));
        }
        tokio::time::sleep(StarvationDetector::INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_gets_one_cpu_per_gigabyte() {
        let all = [0, 1, 4, 5];
        assert_eq!(choose_cpus(&all, 512 << 20, 2), [4]);
        assert_eq!(choose_cpus(&all, 2560 << 20, 7), [5, 0]);
        assert_eq!(choose_cpus(&all, 8 << 30, 0), all);
    }
}
