//! Counts the requests of each HTTP route by status class and latency. The counters start at zero with the process;
//! log aggregators poll them and keep the totals (docs/adr/0027-metrics-collection.md).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use ::http::StatusCode;
use kit_clock::{Clock, Mono};
use kit_ids::RouteId;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use router_api::{
    LATENCY_BOUNDS_MICROS, LATENCY_BUCKETS, RequestCounts, Route, RouteCounters, RouteKind,
    RouterCounters, STATUS_CLASSES,
};
use tokio::sync::mpsc;

use crate::worker::Worker;

/// How often a router that is shutting down reports its counters, since it may be killed before it is done.
const DRAINING_INTERVAL: Duration = Duration::from_secs(2);
/// How long a report may delay the router's exit.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// A request is hanging after this many changes of the clock's second: after 3 to 4 seconds.
const HANGING_SECONDS: u64 = 4;
/// The status of a request whose client has disconnected, as in nginx.
const CLIENT_GONE: u16 = 499;

/// The counters of all routes.
#[derive(Debug)]
pub(crate) struct Counters {
    instance: String,
    workers: usize,
    clock: Arc<dyn Clock>,
    routes: Mutex<BTreeMap<RouteId, Entry>>,
}

#[derive(Debug)]
struct Entry {
    app: String,
    service: String,
    counter: Arc<RouteCounter>,
}

/// The counters of one route. Each worker has its own, allocated at its first request.
#[derive(Debug)]
pub(crate) struct RouteCounter {
    since: Instant,
    shards: Box<[OnceLock<Box<Shard>>]>,
    incomplete: AtomicU64,
}

/// Aligned so that workers share no cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Shard {
    by_class: [AtomicU64; STATUS_CLASSES.len()],
    latency_sum_micros: AtomicU64,
    by_latency: [AtomicU64; LATENCY_BUCKETS],
    waiting: Mutex<Waiting>,
}

/// The requests without response headers. Only recent ones are counted by the second in which they began, so the
/// size is fixed and the others are known to hang.
#[derive(Debug, Default)]
struct Waiting {
    total: u64,
    /// A second and its count.
    recent: [(u64, u64); HANGING_SECONDS as usize],
}

impl Waiting {
    fn add(&mut self, second: u64) {
        self.total += 1;
        let slot = &mut self.recent[(second % HANGING_SECONDS) as usize];
        *slot = (second, if slot.0 == second { slot.1 + 1 } else { 1 });
    }

    fn remove(&mut self, second: u64) {
        self.total = self.total.saturating_sub(1);
        let slot = &mut self.recent[(second % HANGING_SECONDS) as usize];
        if slot.0 == second {
            slot.1 = slot.1.saturating_sub(1);
        }
    }

    fn hanging(&self, now: u64) -> u64 {
        let recent = self.recent.iter().filter(|(second, _)| second + HANGING_SECONDS > now);
        self.total.saturating_sub(recent.map(|(_, count)| count).sum())
    }
}

fn second_of(time: Mono) -> u64 {
    time.since(Mono::from_origin(Duration::ZERO)).as_secs()
}

/// A request that is counted when this is dropped. Without a status, its client has disconnected while waiting.
#[derive(Debug)]
pub(crate) struct CountedRequest<'a> {
    counter: &'a RouteCounter,
    worker: &'a Worker,
    begun: Mono,
    status: u16,
}

impl<'a> CountedRequest<'a> {
    pub(crate) fn new(counter: &'a RouteCounter, worker: &'a Worker, begun: Mono) -> Self {
        counter.begin(worker.index, begun);
        Self { counter, worker, begun, status: CLIENT_GONE }
    }

    pub(crate) fn set_status(&mut self, status: StatusCode) {
        self.status = status.as_u16();
    }
}

impl Drop for CountedRequest<'_> {
    fn drop(&mut self) {
        let latency = self.worker.shared.clock.mono().since(self.begun);
        self.counter.record(self.worker.index, self.status, self.begun, latency);
    }
}

impl RouteCounter {
    fn new(workers: usize) -> Self {
        let shards = (0..workers).map(|_| OnceLock::new()).collect();
        Self { since: Instant::now(), shards, incomplete: AtomicU64::new(0) }
    }

    fn shard(&self, worker: usize) -> Option<&Shard> {
        Some(self.shards.get(worker)?.get_or_init(Box::default))
    }

    fn begin(&self, worker: usize, begun: Mono) {
        if let Some(shard) = self.shard(worker) {
            shard.waiting.lock().add(second_of(begun));
        }
    }

    pub(crate) fn record_incomplete(&self) {
        self.incomplete.fetch_add(1, Ordering::Relaxed);
    }

    fn hanging(&self, now: Mono) -> u64 {
        let shards = self.shards.iter().filter_map(OnceLock::get);
        shards.map(|shard| shard.waiting.lock().hanging(second_of(now))).sum()
    }

    /// Counts a request. Statuses from 600 on count as 5xx, as RFC 9110 says.
    fn record(&self, worker: usize, status: u16, begun: Mono, latency: Duration) {
        let Some(shard) = self.shard(worker) else { return };
        shard.waiting.lock().remove(second_of(begun));
        if status == CLIENT_GONE {
            self.record_incomplete();
        }
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let class = usize::from(status / 100).clamp(1, STATUS_CLASSES.len()) - 1;
        let bucket = LATENCY_BOUNDS_MICROS.iter().take_while(|bound| **bound < micros).count();
        shard.by_class[class].fetch_add(1, Ordering::Relaxed);
        shard.by_latency[bucket].fetch_add(1, Ordering::Relaxed);
        shard.latency_sum_micros.fetch_add(micros, Ordering::Relaxed);
    }

    fn read(&self) -> RequestCounts {
        let mut sum = RequestCounts::default();
        for shard in self.shards.iter().filter_map(OnceLock::get) {
            let classes = sum.by_class.iter_mut().zip(&shard.by_class);
            let buckets = sum.by_latency.iter_mut().zip(&shard.by_latency);
            let latency = (&mut sum.latency_sum_micros, &shard.latency_sum_micros);
            for (total, count) in classes.chain(buckets).chain([latency]) {
                *total += count.load(Ordering::Relaxed);
            }
        }
        sum
    }
}

impl Counters {
    pub(crate) fn new(workers: usize, clock: Arc<dyn Clock>) -> Self {
        let instance = format!("{:016x}", rand::random::<u64>());
        Self { instance, workers: workers.max(1), clock, routes: Mutex::default() }
    }

    /// The counter of a route, which is the same in every table. TCP and UDP routes get one that is never reported.
    pub(crate) fn for_route(&self, id: &RouteId, route: &Route) -> Arc<RouteCounter> {
        if route.kind != RouteKind::Http {
            return Arc::new(RouteCounter::new(0));
        }
        let mut routes = self.routes.lock();
        let app = route.parent_ref.rsplit('/').next().unwrap_or_default().to_owned();
        // A route that moves to another app does not bring its former app's requests.
        let counter = match routes.get(id).filter(|known| known.app == app) {
            Some(known) => known.counter.clone(),
            None => Arc::new(RouteCounter::new(self.workers)),
        };
        let entry = Entry { app, service: route.service.clone(), counter: counter.clone() };
        routes.insert(id.clone(), entry);
        counter
    }

    /// Drops the counters of deleted routes.
    pub(crate) fn retain(&self, exists: impl Fn(&RouteId) -> bool) {
        self.routes.lock().retain(|id, _| exists(id));
    }

    /// The counters of one app's routes, or of all.
    pub(crate) fn read(&self, app: Option<&str>) -> RouterCounters {
        let (routes, now) = (self.routes.lock(), self.clock.mono());
        let wanted = routes.iter().filter(|(_, entry)| app.is_none_or(|app| app == entry.app));
        let routes = wanted.map(|(id, entry)| RouteCounters {
            route: id.to_string(),
            app: entry.app.clone(),
            service: entry.service.clone(),
            age_seconds: entry.counter.since.elapsed().as_secs(),
            requests: entry.counter.read(),
            incomplete: entry.counter.incomplete.load(Ordering::Relaxed),
            hanging: entry.counter.hanging(now),
        });
        RouterCounters { instance: self.instance.clone(), routes: routes.collect() }
    }
}

/// Sends the counters to the aggregators when the router shuts down, because nobody polls it any more. The channel
/// `workers` closes when the last request has ended.
pub(crate) async fn report_at_shutdown(
    counters: Arc<Counters>,
    aggregators: logaggregator_api::Client,
    mut workers: mpsc::Receiver<()>,
    tasks: Tasks,
) {
    tasks.stopping().await;
    loop {
        let is_last = tokio::time::timeout(DRAINING_INTERVAL, workers.recv()).await.is_ok();
        let current = counters.read(None);
        match tokio::time::timeout(REPORT_TIMEOUT, aggregators.report_router(&current)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::info!(%error, "cannot report the last request counters"),
            Err(_) => tracing::info!("timed out reporting the last request counters"),
        }
        if is_last {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use kit_clock::SystemClock;

    use super::*;

    fn at(second: u64) -> Mono {
        Mono::from_origin(Duration::from_secs(second))
    }

    #[test]
    fn requests_hang_after_some_seconds_until_they_end() {
        let counter = RouteCounter::new(2);
        for (worker, second) in [(0, 10), (0, 10), (1, 11), (0, 14)] {
            counter.begin(worker, at(second));
        }
        assert_eq!([14, 15, 18, 1000].map(|now| counter.hanging(at(now))), [2, 3, 4, 4]);
        counter.record(0, 200, at(10), Duration::ZERO);
        counter.record(0, 200, at(14), Duration::ZERO);
        assert_eq!([14, 18].map(|now| counter.hanging(at(now))), [1, 2]);
    }

    #[test]
    fn requests_are_counted_by_class_and_bucket_across_workers() {
        let counter = RouteCounter::new(2);
        for (worker, status, micros) in [
            (0, 101, 0),
            (0, 200, 1_000),
            (1, 204, 1_001),
            (1, 503, 30_000_000),
            (0, 999, 30_000_001),
        ] {
            counter.record(worker, status, at(0), Duration::from_micros(micros));
        }
        let counts = counter.read();
        assert_eq!(counts.by_class, [1, 2, 0, 0, 2]);
        assert_eq!(counts.by_latency, [2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1]);
        assert_eq!(counts.latency_sum_micros, 60_002_002);
    }

    /// Also the microbenchmark of `script/bench metrics`: it does all that counting adds to a request.
    #[test]
    fn a_million_requests_are_counted() {
        const REQUESTS: u32 = 1_000_000;
        let (counter, clock) = (RouteCounter::new(1), SystemClock::start());
        let clock: &dyn Clock = &clock;
        let batch = || {
            let begun = clock.mono();
            for _ in 0..REQUESTS / 100 {
                counter.begin(0, begun);
                counter.record(0, 200, begun, clock.mono().since(begun));
            }
            clock.mono().since(begun)
        };
        // The fastest batch is the one that no other process interrupted.
        let fastest = (0..100).map(|_| batch()).min().unwrap();
        println!("counting takes {:?} per request", fastest / (REQUESTS / 100));
        assert_eq!(counter.read().total(), u64::from(REQUESTS));
    }
}
