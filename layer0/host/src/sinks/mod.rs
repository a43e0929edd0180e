//! Sinks: where the host sends its jobs' log lines. Sinks that were added over HTTP are stored;
//! those of the cluster's log aggregators follow discoverd. Each has a task of its own, so that a
//! slow receiver delays no other. Receivers outside the platform are [`Drains`].

mod aggregator;
mod aggregators;
mod drains;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use host_api::{Sink, SinkInfo};
use kit_ids::HostId;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::logs::{Logs, Position};
use crate::store::{SINKS, Store, StoreError};

use aggregator::Aggregator;
pub(crate) use aggregators::follow_aggregators;
pub(crate) use drains::{Drains, check as check_syslog_drain};

/// How long the event about a job's end waits until its last lines are sent. Slower receivers get
/// them later.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of aggregators: each has a connection and reads all log files.
const MAX_SINKS: usize = 64;

/// Why a sink is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SinkError {
    #[error("must be logaggregator or syslog")]
    Kind,
    #[error("needs an address: {{\"addr\":\"IP:PORT\"}}")]
    Config,
    #[error("there are {MAX_SINKS} sinks already")]
    TooMany,
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// All sinks of the host.
#[derive(Debug)]
pub(crate) struct Sinks {
    host: HostId,
    store: Store,
    logs: Arc<Logs>,
    tasks: Tasks,
    running: Mutex<BTreeMap<String, Running>>,
}

#[derive(Debug)]
struct Running {
    info: SinkInfo,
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
    /// Starts the sinks that are stored.
    pub(crate) fn open(
        host: HostId,
        store: Store,
        logs: Arc<Logs>,
        tasks: &Tasks,
    ) -> Result<Self, StoreError> {
        let stored: Vec<(String, SinkInfo)> = store.all(SINKS)?;
        let tasks = tasks.child("sinks");
        let sinks = Self { host, store, logs, tasks, running: Mutex::default() };
        for (id, info) in stored {
            if let Err(error) = sinks.start(&id, info) {
                tracing::warn!(sink = %id, %error, "cannot start a stored sink");
            }
        }
        Ok(sinks)
    }

    /// All sinks, as the API lists them.
    pub(crate) fn list(&self) -> Vec<Sink> {
        let shown = |running: &Running| Sink {
            id: running.info.id.clone(),
            kind: running.info.kind.clone(),
            config: running.info.config.clone(),
            host_managed: running.info.host_managed,
        };
        self.lock().values().map(shown).collect()
    }

    /// Adds a sink. An existing one with this id stays as it is.
    pub(crate) async fn put(&self, id: &str, info: SinkInfo) -> Result<(), SinkError> {
        let durable = (!info.host_managed).then(|| info.clone());
        if self.start(id, info)?
            && let Some(info) = durable
        {
            self.store.put(SINKS, id, &info).await?;
        }
        Ok(())
    }

    /// Removes a sink; false when there is none.
    pub(crate) async fn remove(&self, id: &str) -> Result<bool, StoreError> {
        let Some(removed) = self.lock().remove(id) else { return Ok(false) };
        removed.tasks.stop();
        if !removed.info.host_managed {
            self.store.delete(SINKS, id).await?;
        }
        Ok(true)
    }

    /// Waits for a short time until all lines written so far are sent to every receiver that keeps
    /// up.
    pub(crate) async fn flushed(&self) {
        let newest = self.logs.newest();
        let waits: Vec<_> = self.lock().values().map(|running| running.progress.clone()).collect();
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

    /// Starts a sink; false when there is one with this id.
    fn start(&self, id: &str, info: SinkInfo) -> Result<bool, SinkError> {
        if info.kind != "logaggregator" {
            return Err(SinkError::Kind);
        }
        let aggregator = Aggregator::of(&info.config).ok_or(SinkError::Config)?;
        let mut running = self.lock();
        if running.contains_key(id) {
            return Ok(false);
        }
        if running.len() >= MAX_SINKS {
            return Err(SinkError::TooMany);
        }
        let tasks = self.tasks.child(id);
        let (sender, progress) = watch::channel(Progress::default());
        tasks.spawn_until_stop(
            "send",
            aggregator.keep_sending(self.host.clone(), self.logs.clone(), sender),
        );
        running.insert(id.to_owned(), Running { info, tasks, progress });
        Ok(true)
    }

    /// Replaces the sinks of the cluster's aggregators.
    fn set_host_managed(&self, wanted: &BTreeMap<String, SinkInfo>) {
        self.lock().retain(|id, running| {
            let stays = !running.info.host_managed || wanted.contains_key(id);
            if !stays {
                tracing::info!(sink = %id, "log aggregator left");
                running.tasks.stop();
            }
            stays
        });
        for (id, info) in wanted {
            match self.start(id, info.clone()) {
                Ok(true) => tracing::info!(sink = %id, "log aggregator found"),
                Ok(false) => {}
                Err(error) => tracing::warn!(sink = %id, %error, "log aggregator gets no lines"),
            }
        }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeMap<String, Running>> {
        self.running.lock()
    }
}
