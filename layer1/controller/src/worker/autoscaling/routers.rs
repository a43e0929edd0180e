//! Follows the demand that each router publishes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use autoscaler::{REPORT_LIFETIME, Report, Traffic};
use kit_tasks::Tasks;
use parking_lot::Mutex;
use router_api::{DemandReport, DemandStream};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// The service in which every router registers its API.
const SERVICE: &str = "router-api";
/// The pause between two lists of the routers, and before a stream is opened again.
const INTERVAL: Duration = Duration::from_secs(1);
/// With an older list, a router may be unknown.
const LIST_LIFETIME: Duration = Duration::from_secs(10);

/// The latest reports of all routers. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Routers {
    state: Arc<Mutex<State>>,
    has_waiting: Arc<Notify>,
}

#[derive(Default)]
struct State {
    registered: BTreeSet<String>,
    listed_at: Option<Instant>,
    /// By address. A router that has lost its registration still serves requests, so it stays while it reports.
    followed: BTreeMap<String, Option<Received>>,
}

struct Received {
    at: Instant,
    services: BTreeMap<String, Report>,
    /// By service, the description of the first request that waits.
    first_waiting: BTreeMap<String, String>,
}

impl State {
    /// The services of each router, or `None` if it has not reported lately.
    fn reports(&self) -> impl Iterator<Item = Option<&BTreeMap<String, Report>>> {
        self.followed.values().map(|received| {
            received.as_ref().filter(|it| it.at.elapsed() < REPORT_LIFETIME).map(|it| &it.services)
        })
    }
}

impl Routers {
    pub(super) fn follow(discoverd: &discoverd_api::Client, tasks: &Tasks) -> Self {
        let routers = Self::default();
        tasks.spawn_until_stop(
            "routers",
            routers.clone().follow_all(discoverd.clone(), tasks.clone()),
        );
        routers
    }

    pub(super) fn traffic(&self, services: &[String]) -> Traffic {
        let state = self.state.lock();
        let mut reports = Vec::new();
        for router in state.reports() {
            // A router does not list a service that has no requests and is not held.
            let report =
                |service: &String| router.map(|all| all.get(service).copied().unwrap_or_default());
            reports.extend(services.iter().map(report));
        }
        if state.listed_at.is_none_or(|at| at.elapsed() >= LIST_LIFETIME) {
            reports.push(None);
        }
        Traffic::sum(reports)
    }

    /// Waits for a report of waiting requests, and returns their number by service.
    pub(super) async fn next_waiting(&self) -> BTreeMap<String, u64> {
        self.has_waiting.notified().await;
        let (state, mut waiting) = (self.state.lock(), BTreeMap::<String, u64>::new());
        for (service, report) in
            state.reports().flatten().flatten().filter(|(_, it)| it.waiting > 0)
        {
            let sum = waiting.entry(service.clone()).or_default();
            *sum = sum.saturating_add(report.waiting);
        }
        waiting
    }

    /// Describes a request that waits for one of these services.
    pub(super) fn first_waiting(&self, services: &[String]) -> Option<String> {
        let state = self.state.lock();
        let mut routers = state.followed.values().flatten();
        routers
            .find_map(|router| services.iter().find_map(|it| router.first_waiting.get(it)))
            .cloned()
    }

    async fn follow_all(self, discoverd: discoverd_api::Client, tasks: Tasks) {
        loop {
            if let Ok(Ok(instances)) = timeout(LIST_LIFETIME, discoverd.instances(SERVICE)).await {
                let mut state = self.state.lock();
                state.registered = instances.iter().map(|instance| instance.addr.clone()).collect();
                state.listed_at = Some(Instant::now());
                for instance in instances {
                    state.followed.entry(instance.addr).or_insert_with_key(|addr| {
                        tasks.spawn_until_stop("demand", self.clone().follow_one(addr.clone()));
                        None
                    });
                }
            }
            sleep(INTERVAL).await;
        }
    }

    async fn follow_one(self, addr: String) {
        loop {
            match DemandStream::open(&addr).await {
                Ok(mut stream) => {
                    while let Some(Ok(report)) = stream.next_report().await {
                        self.store(&addr, report);
                    }
                }
                Err(error) => {
                    tracing::debug!(router = %addr, %error, "cannot read the router's demand, retrying")
                }
            }
            if self.forget_if_unregistered(&addr) {
                return;
            }
            sleep(INTERVAL).await;
        }
    }

    fn store(&self, addr: &str, report: DemandReport) {
        let has_waiting = report.services.iter().any(|demand| demand.waiting > 0);
        let first_waiting = report
            .services
            .iter()
            .filter_map(|demand| Some((demand.service.clone(), demand.first_waiting.clone()?)))
            .collect();
        let services = report.services.into_iter().map(|demand| {
            let (holds, idle) = (demand.sleeps, Duration::from_millis(demand.idle_millis));
            (
                demand.service,
                Report { holds, concurrency: demand.concurrency, waiting: demand.waiting, idle },
            )
        });
        let received = Received { at: Instant::now(), services: services.collect(), first_waiting };
        self.state.lock().followed.insert(addr.to_owned(), Some(received));
        if has_waiting {
            self.has_waiting.notify_one();
        }
    }

    fn forget_if_unregistered(&self, addr: &str) -> bool {
        let mut state = self.state.lock();
        !state.registered.contains(addr) && state.followed.remove(addr).is_some()
    }
}
