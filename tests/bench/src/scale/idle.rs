//! What the platform uses while nothing changes: CPU time and wake-ups, by program.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::{Duration, Instant};

use cluster_tests::Platform;
use tokio::time::sleep;

use crate::figures::{self, Column};
use crate::memory;

/// Lets the bootstrap or the last deployment finish.
const SETTLE: Duration = Duration::from_secs(10);
/// Includes work that is done once a minute, such as the scheduler's full read.
const WINDOW: Duration = Duration::from_secs(60);

/// The counters of one process since its start.
#[derive(Debug, Default)]
struct Counters {
    cpu_seconds: f64,
    /// By thread ID, because a thread's count disappears when it exits.
    wake_ups: BTreeMap<OsString, u32>,
}

impl Counters {
    fn read(pid: i32) -> Option<Self> {
        let threads = std::fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten();
        let wake_ups = threads.filter_map(|thread| {
            let status = std::fs::read_to_string(thread.path().join("status")).ok()?;
            Some((thread.file_name(), voluntary_switches(&status)?))
        });
        Some(Self { cpu_seconds: figures::processor_time(pid)?, wake_ups: wake_ups.collect() })
    }

    fn wake_ups_since(&self, earlier: &Self) -> u32 {
        let added = self.wake_ups.iter().map(|(thread, count)| {
            count.saturating_sub(earlier.wake_ups.get(thread).copied().unwrap_or(0))
        });
        added.sum()
    }
}

/// How often a thread has blocked. Its other context switches depend on the machine's load.
fn voluntary_switches(status: &str) -> Option<u32> {
    let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
    count.trim().parse().ok()
}

fn read_all(platform: &Platform) -> BTreeMap<i32, Counters> {
    let pids = platform.node.host.everything().into_iter();
    pids.filter_map(|pid| Some((pid, Counters::read(pid)?))).collect()
}

pub(super) async fn measure(platform: &Platform) -> Column {
    sleep(SETTLE).await;
    let mut before = read_all(platform);
    let started = Instant::now();
    sleep(WINDOW).await;
    let seconds = started.elapsed().as_secs_f64();
    let mut cpu = BTreeMap::<String, f64>::new();
    let mut wake_ups = BTreeMap::<String, f64>::new();
    for (pid, after) in read_all(platform) {
        let before = before.remove(&pid).unwrap_or_default();
        let program = memory::program(pid);
        *cpu.entry(program.clone()).or_default() +=
            (after.cpu_seconds - before.cpu_seconds) * 100.0 / seconds;
        *wake_ups.entry(program).or_default() += f64::from(after.wake_ups_since(&before)) / seconds;
    }
    [rows("% of a CPU", cpu, 0.2), rows("wake-ups/s", wake_ups, 1.0)].concat()
}

/// A row for each program with at least `minimum`, and the total of all programs.
fn rows(unit: &str, by_program: BTreeMap<String, f64>, minimum: f64) -> Column {
    let all = ("all".to_owned(), by_program.values().sum());
    let rows = by_program.into_iter().filter(|(_, value)| *value >= minimum).chain([all]);
    rows.map(|(name, value)| (format!("{unit} when idle, {name}"), value)).collect()
}
