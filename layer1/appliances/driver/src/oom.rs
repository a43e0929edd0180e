//! Notices when the kernel kills a process of the job for lack of memory. The driver survives that, so the job does not exit.

use std::fs;
use std::time::{Duration, Instant};

use kit_tasks::Tasks;
use tokio::sync::watch;

/// The files with the job's counter, for cgroup v2 and v1.
const EVENT_FILES: [&str; 2] =
    ["/sys/fs/cgroup/memory.events", "/sys/fs/cgroup/memory/memory.oom_control"];
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The time of the job's latest kill.
#[derive(Clone, Debug)]
pub struct OomKills(watch::Receiver<Option<Instant>>);

impl OomKills {
    /// Starts the task that reads the counter.
    pub fn watch(tasks: &Tasks) -> Self {
        let (sender, receiver) = watch::channel(None);
        tasks.spawn_until_stop("OOM kills", async move {
            let mut known = count();
            loop {
                kit_tasks::tick(CHECK_INTERVAL).await;
                let current = count();
                if current > known {
                    known = current;
                    tracing::warn!("a process was killed because the server ran out of memory");
                    sender.send_replace(Some(Instant::now()));
                }
            }
        });
        Self(receiver)
    }

    /// How many seconds ago the latest kill was.
    pub fn seconds_ago(&self) -> Option<u64> {
        self.0.borrow().map(|at| at.elapsed().as_secs())
    }
}

fn count() -> u64 {
    EVENT_FILES.iter().find_map(|file| parse(&fs::read_to_string(file).ok()?)).unwrap_or(0)
}

fn parse(events: &str) -> Option<u64> {
    events.lines().find_map(|line| line.strip_prefix("oom_kill "))?.parse().ok()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_counter_is_read_in_both_cgroup_versions() {
        assert_eq!(super::parse("max 70\noom 1\noom_kill 2\noom_group_kill 0\n"), Some(2));
        assert_eq!(super::parse("oom_kill_disable 0\nunder_oom 0\noom_kill 3\n"), Some(3));
    }
}
