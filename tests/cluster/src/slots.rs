//! Limits how many tests run at once, and measures each of them.
//!
//! `script/test` starts all tests together, each in its own thread. A test then waits here until the machine has
//! capacity for it, so a test that waits occupies nothing. Large tests start first, which keeps the end of a run short.

use std::io::Write as _;
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread::ThreadId;
use std::time::{Duration, Instant};

/// Overrides [`SLOTS`].
const SLOTS_ENV: &str = "FLYNN_TEST_SLOTS";
/// Four slots saturate two cores, and then tests that assert a latency fail.
const SLOTS: usize = 2;
/// Each host of a cluster runs a whole platform, and its faults have deadlines.
const MAX_CLUSTERS: usize = 1;
/// A test that takes longer is considered hung. The slowest takes about a third of this.
const DEADLINE: Duration = Duration::from_secs(20 * 60);

static QUEUE: Mutex<Queue> = Mutex::new(Queue { running: Vec::new(), waiting: Vec::new() });
static CHANGED: Condvar = Condvar::new();

/// What a test needs, in the order in which waiting tests start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Demand {
    /// Clusters run one at a time, so they determine the length of a run.
    Cluster,
    /// The shared platform, without other tests on it.
    Locked,
    Host,
    /// The shared platform, beside other tests. These tests are short, and fill the end of a run.
    Shared,
    /// The whole machine: the test measures latency or keeps all CPUs busy.
    Exclusive,
}

struct Queue {
    running: Vec<(Demand, ThreadId)>,
    /// In the order of arrival.
    waiting: Vec<(Demand, ThreadId)>,
}

impl Queue {
    /// The waiting test that may start now.
    fn next(&self, slots: usize) -> Option<(Demand, ThreadId)> {
        let count = |demand| self.running.iter().filter(|test| test.0 == demand).count();
        let fits = |demand| match demand {
            Demand::Exclusive => self.running.is_empty(),
            Demand::Cluster => count(Demand::Cluster) < MAX_CLUSTERS,
            Demand::Locked => count(Demand::Locked) + count(Demand::Shared) == 0,
            Demand::Shared => count(Demand::Locked) == 0,
            Demand::Host => true,
        };
        let is_full = self.running.len() >= slots || count(Demand::Exclusive) > 0;
        let candidates = self.waiting.iter().filter(|test| !is_full && fits(test.0));
        candidates.min_by_key(|test| test.0).copied()
    }
}

/// A test's share of the machine. Dropping it records the test's duration.
pub(crate) struct Slot {
    entry: (Demand, ThreadId),
    started: Instant,
    /// Dropping it ends the watchdog.
    _watchdog: SyncSender<()>,
}

impl Slot {
    pub(crate) fn acquire(demand: Demand) -> Self {
        let slots = std::env::var(SLOTS_ENV).map_or(SLOTS, |text| text.parse().expect(SLOTS_ENV));
        let mut queue = QUEUE.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = (demand, std::thread::current().id());
        queue.waiting.push(entry);
        let is_blocked = |queue: &mut Queue| queue.next(slots) != Some(entry);
        queue = CHANGED.wait_while(queue, is_blocked).unwrap_or_else(PoisonError::into_inner);
        queue.waiting.retain(|other| *other != entry);
        queue.running.push(entry);
        CHANGED.notify_all();
        Self { entry, started: Instant::now(), _watchdog: start_watchdog() }
    }
}

/// Ends the run if the calling test hangs, and shows what it may be waiting for. Long tests set their own limit.
fn start_watchdog() -> SyncSender<()> {
    let (running, ended) = sync_channel(0);
    let name = std::thread::current().name().unwrap_or_default().to_owned();
    let has_own_limit = std::env::var_os(harness::sandbox::LIMIT_ENV).is_some();
    std::thread::spawn(move || {
        if !has_own_limit && ended.recv_timeout(DEADLINE) == Err(RecvTimeoutError::Timeout) {
            print_now(&format!("\n---- {name} stdout ----\nit did not end within {DEADLINE:?}\n"));
            drop(Command::new("ps").args(["axf", "-o", "pid,etime,wchan:20,comm"]).status());
            std::process::exit(101);
        }
    });
    running
}

/// Writes past the test harness, which captures `println!` until the end of the run.
pub(crate) fn print_now(text: &str) {
    drop(std::io::stdout().write_all(text.as_bytes()));
}

/// Waits until no test has run or waited for a second. Tests take shorter than that to start, or to hand over a slot.
pub(crate) fn wait_until_idle() {
    let mut queue = QUEUE.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        let waited = CHANGED.wait_timeout(queue, Duration::from_secs(1));
        let (guard, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        queue = guard;
        if wait.timed_out() && queue.running.is_empty() && queue.waiting.is_empty() {
            return;
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or_default();
        print_now(&format!("\ntime {:.0} s {name}\n", self.started.elapsed().as_secs_f32()));
        let mut queue = QUEUE.lock().unwrap_or_else(PoisonError::into_inner);
        queue.running.retain(|other| *other != self.entry);
        CHANGED.notify_all();
    }
}
