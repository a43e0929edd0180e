//! The demand for services, which the API streams to the controller, and the queue of requests that wait for a
//! backend.
//!
//! Requests do no extra work for it: each stream samples the counts that admission keeps anyway. A request between
//! two samples is not missed, because its permit marks the count as used.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use router_api::{DEMAND_INTERVAL, DemandReport, JobLoad, ServiceDemand};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::admission::{Permit, Quota};
use crate::limits::Limits;
use crate::service::Service;

/// The number of samples from which the concurrency of one interval is averaged. After an interval in which no sample
/// found a request, only the last one is taken.
const SAMPLES: u32 = 10;

/// Each routed service, and whether one of its routes has `sleeps`.
type RoutedServices = Vec<(Arc<Service>, bool)>;

/// The state of one router.
#[derive(Debug)]
pub(crate) struct Demand {
    services: Mutex<Arc<RoutedServices>>,
    waiting: Arc<Quota>,
    waiting_per_service: usize,
    /// Changes when a request enters the empty queue of a service.
    enqueued: watch::Sender<()>,
    /// Cancelled when the router no longer follows backends.
    pub(crate) stopping: CancellationToken,
}

/// The state of one service.
#[derive(Debug)]
pub(crate) struct Activity {
    waiting: Arc<Quota>,
    /// When a report last found that the service was used.
    last_used: Mutex<Instant>,
    pub(crate) backends_changed: Notify,
    /// Describes the first request in the queue. Cleared when the backends change.
    pub(crate) first_waiting: Mutex<Option<String>>,
}

impl Default for Activity {
    fn default() -> Self {
        Self {
            waiting: Quota::new(usize::MAX),
            last_used: Mutex::new(Instant::now()),
            backends_changed: Notify::new(),
            first_waiting: Mutex::default(),
        }
    }
}

impl Activity {
    pub(crate) fn is_queue_empty(&self) -> bool {
        self.waiting.count() == 0
    }
}

impl Demand {
    pub(crate) fn new(limits: &Limits) -> Arc<Self> {
        Arc::new(Self {
            services: Mutex::default(),
            waiting: Quota::new(limits.waiting),
            waiting_per_service: limits.waiting_per_service,
            enqueued: watch::Sender::new(()),
            stopping: CancellationToken::new(),
        })
    }

    pub(crate) fn set_services(&self, services: RoutedServices) {
        *self.services.lock() = Arc::new(services);
    }

    fn services(&self) -> Arc<RoutedServices> {
        self.services.lock().clone()
    }

    /// The load of the backends that have open requests or have responded.
    pub(crate) fn job_loads(&self) -> Vec<JobLoad> {
        let services = self.services();
        let loads = services.iter().flat_map(|(service, _)| service.job_loads());
        loads.filter(|load| load.open > 0 || load.response_age_millis.is_some()).collect()
    }

    /// Counts a waiting request until the result is dropped. Returns None if the queue is full. A service gets no
    /// more places than are free, so that apps that fail to start do not keep others from waking.
    pub(crate) fn enqueue(&self, service: &Service) -> Option<[Permit; 2]> {
        let queue = &service.activity.waiting;
        let was_empty = queue.count() == 0;
        let of_router = self.waiting.acquire()?;
        let of_service =
            queue.acquire_below(self.waiting_per_service.min(self.waiting.free() + 1))?;
        if was_empty {
            self.enqueued.send_replace(());
        }
        Some([of_router, of_service])
    }

    /// Waits until requests wait for services that do not sleep, and returns those services.
    pub(crate) async fn next_awaited(&self) -> Vec<Arc<Service>> {
        let mut enqueued = self.enqueued.subscribe();
        loop {
            let mut awaited = Vec::new();
            for (service, sleeps) in self.services().iter() {
                if !sleeps && service.activity.waiting.count() > 0 {
                    awaited.push(service.clone());
                }
            }
            if !awaited.is_empty() || enqueued.changed().await.is_err() {
                return awaited;
            }
        }
    }

    /// Streams reports until the router stops.
    pub(crate) fn reports(self: Arc<Self>) -> impl Stream<Item = DemandReport> {
        let stopping = self.stopping.clone().cancelled_owned();
        let sampler = Sampler::new(self);
        let first = sampler.report();
        let later = stream::unfold(sampler, |mut sampler| async move {
            sampler.wait_until_due().await;
            Some((sampler.report(), sampler))
        });
        stream::iter([first]).chain(later).take_until(stopping)
    }
}

/// The state of one stream of reports.
struct Sampler {
    demand: Arc<Demand>,
    enqueued: watch::Receiver<()>,
    /// The end of this interval.
    due: Instant,
    /// Limits the reports about waiting requests to one per sample.
    may_report_early: bool,
    samples: u32,
    /// The sums of this interval's samples, for the services with requests.
    sums: BTreeMap<String, usize>,
    /// The means of the last full interval.
    means: BTreeMap<String, f64>,
}

impl Sampler {
    fn new(demand: Arc<Demand>) -> Self {
        let mut sampler = Self {
            enqueued: demand.enqueued.subscribe(),
            demand,
            due: Instant::now(),
            may_report_early: true,
            samples: 0,
            sums: BTreeMap::new(),
            means: BTreeMap::new(),
        };
        sampler.sample();
        sampler.finish_interval();
        sampler
    }

    async fn wait_until_due(&mut self) {
        loop {
            tokio::select! {
                () = sleep_until(self.next_sample()) => {}
                _ = self.enqueued.changed(), if self.may_report_early => {
                    self.may_report_early = false;
                    return;
                }
            }
            self.may_report_early = true;
            self.sample();
            if Instant::now() >= self.due {
                return self.finish_interval();
            }
        }
    }

    fn next_sample(&self) -> Instant {
        if self.means.is_empty() && self.sums.is_empty() && self.may_report_early {
            return self.due;
        }
        kit_tasks::next_tick(DEMAND_INTERVAL / SAMPLES).min(self.due)
    }

    fn sample(&mut self) {
        self.samples += 1;
        for (service, _) in self.demand.services().iter() {
            let count = service.requests.count();
            if count > 0 {
                *self.sums.entry(service.name.clone()).or_default() += count;
            }
        }
    }

    fn finish_interval(&mut self) {
        self.due = kit_tasks::next_tick(DEMAND_INTERVAL);
        let samples = f64::from(std::mem::take(&mut self.samples));
        let sums = std::mem::take(&mut self.sums).into_iter();
        self.means = sums.map(|(service, sum)| (service, sum as f64 / samples)).collect();
    }

    fn report(&self) -> DemandReport {
        let mut services = Vec::new();
        for (service, sleeps) in self.demand.services().iter() {
            let concurrency = self.means.get(&service.name).copied();
            let waiting = service.activity.waiting.count();
            if *sleeps || concurrency.is_some() || waiting > 0 {
                services.push(ServiceDemand {
                    service: service.name.clone(),
                    sleeps: *sleeps,
                    concurrency: concurrency.unwrap_or_default(),
                    waiting: waiting as u64,
                    first_waiting: service
                        .activity
                        .first_waiting
                        .lock()
                        .clone()
                        .filter(|_| waiting > 0),
                    idle_millis: u64::try_from(idle_time(service).as_millis()).unwrap_or(u64::MAX),
                });
            }
        }
        DemandReport { services }
    }
}

fn idle_time(service: &Service) -> Duration {
    let mut last_used = service.activity.last_used.lock();
    if service.requests.take_used() {
        *last_used = Instant::now();
        return Duration::ZERO;
    }
    last_used.elapsed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queues_leave_places_for_other_services() {
        let limits = Limits { waiting: 100, waiting_per_service: 40, ..Limits::default() };
        let demand = Demand::new(&limits);
        let fill = |name| {
            let service = Service::new(name, 1000);
            std::iter::from_fn(|| demand.enqueue(&service)).collect::<Vec<_>>()
        };
        let queues = ["a", "b", "c"].map(fill);
        assert_eq!(queues.each_ref().map(Vec::len), [40, 30, 15]);
        drop(queues);
        assert_eq!(demand.waiting.count(), 0);
    }

    #[tokio::test]
    async fn a_waiting_request_is_reported_before_the_interval_ends() {
        let (demand, service) = (Demand::new(&Limits::default()), Arc::new(Service::new("web", 9)));
        demand.set_services(vec![(service.clone(), true)]);
        let mut sampler = Sampler::new(demand.clone());
        let _place = demand.enqueue(&service).unwrap();
        assert!(futures_util::FutureExt::now_or_never(sampler.wait_until_due()).is_some());
        assert_eq!(sampler.report().services[0].waiting, 1);
    }

    #[tokio::test]
    async fn samples_are_frequent_only_while_there_are_requests() {
        let demand = Demand::new(&Limits::default());
        let service = Arc::new(Service::new("web", 9));
        demand.set_services(vec![(service.clone(), false)]);
        let mut sampler = Sampler::new(demand);
        let is_frequent = |sampler: &mut Sampler| {
            sampler.due = Instant::now() + Duration::from_secs(3600);
            sampler.next_sample() <= Instant::now() + DEMAND_INTERVAL / SAMPLES
        };
        assert!(!is_frequent(&mut sampler));
        sampler.may_report_early = false;
        assert!(is_frequent(&mut sampler), "the next waiting request would be reported late");
        let _request = service.requests.acquire();
        sampler.due = Instant::now();
        sampler.wait_until_due().await;
        assert!(is_frequent(&mut sampler));
    }

    #[tokio::test]
    async fn samples_are_averaged_and_short_requests_reset_the_idle_time() {
        let (demand, service) = (Demand::new(&Limits::default()), Arc::new(Service::new("web", 9)));
        demand.set_services(vec![(service.clone(), false)]);
        let mut sampler = Sampler::new(demand);
        assert_eq!(sampler.report().services, []);
        let requests = [(); 3].map(|()| service.requests.acquire());
        sampler.sample();
        drop(requests);
        sampler.sample();
        sampler.finish_interval();
        let reported = sampler.report().services.remove(0);
        assert_eq!((reported.concurrency, reported.idle_millis), (1.5, 0));

        let second = Duration::from_secs(1);
        *service.activity.last_used.lock() -= second;
        assert!(idle_time(&service) >= second);
        drop(service.requests.acquire());
        assert_eq!(idle_time(&service), Duration::ZERO);
    }
}
