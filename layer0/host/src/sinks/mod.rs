//! Sinks: the cluster's log aggregators, to which the host sends its jobs' log lines. They follow discoverd. Each has
//! a task of its own, so that a slow one delays no other. Receivers outside the platform are [`Drains`].

mod aggregator;
mod aggregators;
mod drains;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kit_ids::HostId;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::logs::{Logs, Position};

use aggregator::Aggregator;
pub(crate) use aggregators::follow_aggregators;
pub(crate) use drains::Drains;

/// How long the event about a job's end waits until its last lines are sent. Slower receivers get
/// them later.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of aggregators: each has a connection and reads all log files.
const MAX_SINKS: usize = 64;

/// All sinks of the host.
#[derive(Debug)]
pub(crate) struct Sinks {
    host: HostId,
    logs: Arc<Logs>,
    tasks: Tasks,
    running: Mutex<BTreeMap<String, Running>>,
}

#[derive(Debug)]
struct Running {
    tasks: Tasks,
    progress: watch::Receiver<Progress>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// Connected, and all older lines are sent.
    is_live: bool,
    sent: Option<Position>,
}

impl Sinks {
    pub(crate) fn new(host: HostId, logs: Arc<Logs>, tasks: &Tasks) -> Self {
        Self { host, logs, tasks: tasks.child("sinks"), running: Mutex::default() }
    }

    /// Waits for a short time until all lines written so far are sent to every receiver that keeps
    /// up.
    pub(crate) async fn flushed(&self) {
        let newest = self.logs.newest();
        let waits: Vec<_> =
            self.running.lock().values().map(|running| running.progress.clone()).collect();
        let all = async {
            for mut progress in waits {
                // The sink was removed.
                drop(progress.wait_for(|now| !now.is_live || now.sent >= newest).await);
            }
        };
        if tokio::time::timeout(FLUSH_TIMEOUT, all).await.is_err() {
            tracing::debug!("a job exited before all its lines were sent");
        }
    }

    /// Replaces the aggregators, which are keyed by their addresses.
    fn set(&self, wanted: BTreeMap<String, Aggregator>) {
        let mut running = self.running.lock();
        running.retain(|addr, sink| {
            let stays = wanted.contains_key(addr);
            if !stays {
                tracing::info!(sink = %addr, "log aggregator left");
                sink.tasks.stop();
            }
            stays
        });

        for (addr, aggregator) in wanted {
            if running.contains_key(&addr) {
                continue;
            }
            if running.len() >= MAX_SINKS {
                tracing::warn!(sink = %addr, "log aggregator gets no lines: the limit is {MAX_SINKS}");
                continue;
            }
            tracing::info!(sink = %addr, "log aggregator found");
            let tasks = self.tasks.child(&addr);
            let (sender, progress) = watch::channel(Progress::default());
            let send = aggregator.keep_sending(self.host.clone(), self.logs.clone(), sender);
            tasks.spawn_until_stop("send", send);
            running.insert(addr, Running { tasks, progress });
        }
    }
}
