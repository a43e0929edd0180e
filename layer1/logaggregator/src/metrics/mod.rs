//! Collects the metrics of hosts and routers (docs/adr/0027-metrics-collection.md).
//!
//! Every aggregator polls all of them, and sends its ledger to its peers before it serves the result. A client that
//! switches to another aggregator therefore never sees a lower counter.

mod http;
mod ledger;
mod poll;
mod saved;
mod state;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use controller_api::EventFilter;
use discoverd_api::{DiscoverdError, DiscoverdResolver};
use kit_http::ClientError;
use kit_tasks::Tasks;
use parking_lot::Mutex;

use self::state::{HOSTS, State};
use crate::store::Store;
use crate::{MetricsConfig, Registration};

/// Requests share a poll that started at most this long before them.
const MAX_AGE: Duration = Duration::from_secs(1);
/// The metrics and lines of deleted apps are dropped after this many samples: every 30 seconds.
const SAMPLES_PER_CLEANUP: u32 = 2;
/// Counters and lines of an unknown app are kept for so many seconds after the last one.
const UNKNOWN_APP_GRACE: u64 = 20;
/// How long a new aggregator refuses to serve counters without their earlier totals.
const RESTORE_WAIT: Duration = Duration::from_secs(60);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Collector {
    registration: Registration,
    /// The address under which this aggregator is registered.
    own_addr: String,
    config: MetricsConfig,
    started: Instant,
    state: Mutex<State>,
    logs: Store,
    /// When the last successful poll started. Locked during a poll.
    polled: tokio::sync::Mutex<Option<Instant>>,
    /// Whether the earlier state was loaded, or is known not to exist.
    is_restored: AtomicBool,
}

/// The controller's apps. They are listed again only after an event, which each creation and deletion causes.
#[derive(Debug, Default)]
struct AppList {
    /// The IDs of all apps, and [`HOSTS`].
    owners: BTreeSet<String>,
    /// The newest event before they were listed, if it is known.
    event: Option<i64>,
}

impl AppList {
    async fn update(&mut self, controller: &controller_api::Client) -> Result<(), ClientError> {
        let events = controller.events(&EventFilter::default(), Some(1)).await;
        let event = events.unwrap_or_default().first().map(|event| event.id);
        if event.is_none() || event != self.event {
            let apps = controller.apps().await?;
            let ids = apps.iter().filter_map(|app| app.id.as_ref()).map(|id| id.as_str());
            self.owners = ids.chain([HOSTS]).map(str::to_owned).collect();
            self.event = event;
        }
        Ok(())
    }
}

/// The time since the Unix epoch.
fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Starts collecting, and returns the routes of the metrics API.
pub(crate) fn start(
    tasks: &Tasks,
    registration: Registration,
    own_addr: String,
    config: MetricsConfig,
    logs: Store,
) -> axum::Router {
    let collector = Arc::new(Collector {
        registration,
        own_addr,
        config,
        started: Instant::now(),
        state: Mutex::new(State::new()),
        logs,
        polled: tokio::sync::Mutex::default(),
        is_restored: AtomicBool::new(false),
    });
    tasks.spawn_until_stop("collect", collector.clone().collect());
    tasks.spawn("save-metrics", saved::restore_and_save(collector.clone(), tasks.clone()));
    http::router(collector)
}

impl Collector {
    async fn collect(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(self.config.interval);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut listed = AppList::default();
        loop {
            for _ in 0..SAMPLES_PER_CLEANUP {
                ticks.tick().await;
                match self.refresh(self.max_age()).await {
                    Ok(()) => self.state.lock().sample(now()),
                    Err(error) => tracing::debug!(%error, "cannot list hosts and routers"),
                }
            }
            if let Err(error) = self.drop_deleted_apps(&mut listed).await {
                tracing::debug!(%error, "cannot list the apps: keeping the data of deleted ones");
            }
        }
    }

    fn max_age(&self) -> Duration {
        MAX_AGE.min(self.config.interval / 2)
    }

    /// Polls hosts and routers, unless that was done within `max_age`.
    async fn refresh(&self, max_age: Duration) -> Result<(), DiscoverdError> {
        let requested = Instant::now();
        let mut polled = self.polled.lock().await;
        if polled.is_some_and(|polled| requested.saturating_duration_since(polled) < max_age) {
            return Ok(());
        }
        let started = Instant::now();
        let responses = poll::hosts_and_routers(&self.registration.discoverd).await?;
        self.state.lock().observe(responses, now());
        self.share_ledger().await;
        *polled = Some(started);
        Ok(())
    }

    async fn drop_deleted_apps(&self, listed: &mut AppList) -> Result<(), ClientError> {
        let controller = self.component(&self.config.controller_url)?;
        listed.update(&controller_api::Client::from_http(controller)).await?;
        let now = now().as_secs();
        let exists = |owner: &str| listed.owners.contains(owner);
        let recent = now.saturating_sub(UNKNOWN_APP_GRACE);
        self.logs.retain(recent, exists);
        let mut state = self.state.lock();
        state.history.retain(now, exists);
        state.ledger.retain(recent, exists);
        state.apps = Some(listed.owners.clone());
        Ok(())
    }

    /// A client of the controller or the blob store.
    fn component(&self, url: &str) -> Result<kit_http::Client, ClientError> {
        let resolver = DiscoverdResolver::new(self.registration.discoverd.clone());
        kit_http::Client::builder(url)
            .key(self.config.key.clone().unwrap_or_default())
            .resolver(Arc::new(resolver))
            .connect_timeout(CONNECT_TIMEOUT)
            .build()
    }

    fn is_restored(&self) -> bool {
        self.is_restored.load(Ordering::Acquire)
    }
}
