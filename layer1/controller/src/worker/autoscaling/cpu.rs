//! The CPU usage of process types, which is read from the log aggregator only while a policy needs it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use autoscaler::Load;
use kit_ids::AppId;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(10);
/// An older reading counts as missing.
const LIFETIME: Duration = Duration::from_secs(30);

/// The latest reading. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct CpuUsage {
    reading: Arc<Mutex<Option<Reading>>>,
    is_needed: Arc<Notify>,
}

struct Reading {
    at: Instant,
    has_all_hosts: bool,
    /// The CPUs in use and the number of jobs, by app and process type.
    processes: BTreeMap<(AppId, String), (f64, usize)>,
}

impl CpuUsage {
    pub(super) fn follow(discoverd: &discoverd_api::Client, tasks: &Tasks) -> Self {
        let (usage, aggregator) =
            (Self::default(), logaggregator_api::Client::new(discoverd.clone()));
        tasks.spawn_until_stop("cpu", usage.clone().keep_reading(aggregator));
        usage
    }

    /// The usage of a process type that should have `count` jobs.
    pub(super) fn of(&self, process: &(AppId, String), count: u32) -> Load {
        self.is_needed.notify_one();
        let reading = self.reading.lock();
        let load = reading.as_ref().filter(|it| it.at.elapsed() < LIFETIME).and_then(|reading| {
            let (total, jobs) = *reading.processes.get(process)?;
            let is_complete = jobs >= count as usize || (jobs > 0 && reading.has_all_hosts);
            Some(Load { total, is_complete })
        });
        load.unwrap_or_default()
    }

    async fn keep_reading(self, aggregator: logaggregator_api::Client) {
        loop {
            self.is_needed.notified().await;
            if let Ok(Ok(current)) = timeout(LIFETIME, aggregator.current()).await {
                let processes = current.processes.iter().map(|it| {
                    ((it.app.clone(), it.process_type.clone()), (it.cpu_cores(), it.jobs.len()))
                });
                let (at, has_all_hosts) = (Instant::now(), current.missing_hosts.is_empty());
                *self.reading.lock() =
                    Some(Reading { at, has_all_hosts, processes: processes.collect() });
            } else {
                tracing::info!("cannot read the CPU usage of jobs, retrying");
            }
            sleep(INTERVAL).await;
        }
    }
}
