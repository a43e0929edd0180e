//! The only writer of the router's state: receives changes of routes and backends, publishes the table and
//! the lists of backends, reports events and saves. Requests never wait for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kit_ids::RouteId;
use kit_rounds::Rounds;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use router_api::{Event, Route};
use serde::Serialize;
use tokio::sync::{mpsc, watch};

use self::handovers::Handovers;
use self::services::Services;
use self::table_builder::TableBuilder;
use crate::disk::SavedState;
use crate::events::EventHub;
use crate::source::{Instances, RouteUpdate};
use crate::tcp::TcpRoutes;
use crate::udp::UdpRoutes;
use crate::worker::{Shared, ticks};

mod follow;
mod handovers;
mod hsts;
mod rate_limiters;
mod save;
mod services;
mod table_builder;

pub(crate) use self::follow::{follow_routes, follow_service};
pub(crate) use self::save::{save, save_page, touch_backends};
pub(crate) use self::services::BackendSettings;

/// Capacity of the event queue. Sources wait when it is full.
pub(crate) const EVENT_QUEUE: usize = 256;

/// How often idle backend connections are checked.
const TRIM: Duration = Duration::from_secs(15);

/// A change from one of the sources.
#[derive(Debug)]
pub(crate) enum CoreEvent {
    /// The route source's stream began or ended.
    RouteSource(Result<(), String>),
    Routes(RouteUpdate),
    Instances(String, Instances),
}

/// The details of the status page.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct StatusReport {
    pub(crate) routes: usize,
    pub(crate) services: usize,
    pub(crate) backends: usize,
    /// `disk` until the controller's list was received.
    pub(crate) routes_from: &'static str,
    /// Why the route stream is interrupted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) route_source_error: Option<String>,
    /// Routes that are not served, or not as configured.
    pub(crate) problems: Vec<String>,
    /// The routes from which the published table was built.
    #[serde(skip)]
    pub(crate) applied: Arc<Vec<Arc<Route>>>,
    #[serde(skip)]
    pub(crate) rounds: Rounds,
}

/// The core's state and outputs.
#[derive(Debug)]
pub(crate) struct Core {
    shared: Arc<Shared>,
    hub: Arc<EventHub>,
    tcp: TcpRoutes,
    udp: UdpRoutes,
    status_report: Arc<Mutex<StatusReport>>,
    saved_routes: watch::Sender<Arc<Vec<Route>>>,
    saved_backends: watch::Sender<Arc<BTreeMap<String, Instances>>>,
    wanted: BTreeMap<RouteId, Arc<Route>>,
    /// The routes in the published table.
    served: BTreeMap<RouteId, Arc<Route>>,
    handovers: Handovers,
    table_builder: TableBuilder,
    services: Services,
    has_unsaved_backends: bool,
}

/// Where the core sends its results.
#[derive(Debug)]
pub(crate) struct Outputs {
    pub(crate) shared: Arc<Shared>,
    pub(crate) hub: Arc<EventHub>,
    pub(crate) tcp: TcpRoutes,
    pub(crate) udp: UdpRoutes,
    pub(crate) status_report: Arc<Mutex<StatusReport>>,
    pub(crate) saved_routes: watch::Sender<Arc<Vec<Route>>>,
    pub(crate) saved_backends: watch::Sender<Arc<BTreeMap<String, Instances>>>,
}

impl Core {
    /// Starts with the saved routes and backends.
    pub(crate) fn new(outputs: Outputs, settings: BackendSettings, saved: SavedState) -> Self {
        let Outputs { shared, hub, tcp, udp, status_report, saved_routes, saved_backends } =
            outputs;
        let services = Services::new(settings, hub.clone(), saved.backends);
        let mut core = Self {
            shared,
            hub,
            tcp,
            udp,
            status_report,
            saved_routes,
            saved_backends,
            wanted: by_id(saved.routes),
            served: BTreeMap::new(),
            handovers: Handovers::default(),
            table_builder: TableBuilder::default(),
            services,
            has_unsaved_backends: false,
        };
        core.status_report().routes_from = "disk";
        core.publish();
        core
    }

    /// Handles events until the router stops.
    pub(crate) async fn run(mut self, mut events: mpsc::Receiver<CoreEvent>, tasks: Tasks) {
        let drained = self.services.drained();
        let mut trim = tokio::time::interval(TRIM);
        loop {
            tokio::select! {
                () = tasks.stopping() => return self.shared.demand.stopping.cancel(),
                () = drained.notified() => self.services.forget_drained(),
                () = self.handovers.due() => self.publish(),
                _ = trim.tick() => {
                    self.services.trim(self.shared.tick(), ticks(self.shared.limits.backend_idle_timeout));
                }
                Some(first) = events.recv() => {
                    // All queued events are handled before the table is built once.
                    let mut changed = self.take(first);
                    while let Ok(next) = events.try_recv() {
                        changed |= self.take(next);
                    }
                    if std::mem::take(&mut self.has_unsaved_backends) {
                        self.saved_backends.send_replace(Arc::new(self.services.known()));
                    }
                    if changed {
                        self.publish();
                        self.save_routes();
                    }
                    self.count_backends();
                }
            }
        }
    }

    /// Returns whether the routes to serve may have changed.
    fn take(&mut self, event: CoreEvent) -> bool {
        match event {
            CoreEvent::Routes(update) => self.take_routes(update),
            CoreEvent::Instances(service, instances) => {
                let is_first = !self.services.is_listed(&service);
                self.has_unsaved_backends |= self.services.listed(&service, instances);
                is_first && self.handovers.is_waiting()
            }
            CoreEvent::RouteSource(state) => {
                const TASK: &str = "update its routes";
                let mut report = self.status_report();
                match &state {
                    Ok(()) => report.rounds.succeeded(TASK),
                    Err(error) => report.rounds.failed(TASK, error, Instant::now()),
                }
                report.route_source_error = state.err();
                false
            }
        }
    }

    fn take_routes(&mut self, update: RouteUpdate) -> bool {
        match update {
            RouteUpdate::All(routes) => {
                self.status_report().routes_from = "controller";
                let routes = by_id(routes);
                let changed = routes != self.wanted;
                self.wanted = routes;
                changed
            }
            RouteUpdate::Set(route) => {
                let Some(id) = route.id.clone() else { return false };
                // The stream was opened before the list was read, so it may repeat older changes.
                let known = self.wanted.get(&id);
                if known.is_some_and(|known| known.updated_at > route.updated_at) {
                    return false;
                }
                let route: Arc<Route> = Arc::from(route);
                self.wanted.insert(id, route.clone()).as_ref() != Some(&route)
            }
            RouteUpdate::Remove(id) => self.wanted.remove(&id).is_some(),
        }
    }

    /// Builds and publishes the table, then updates everything that depends on it.
    fn publish(&mut self) {
        let is_listed = |service: &str| self.services.is_listed(service);
        let now = tokio::time::Instant::now();
        let routes = self.handovers.advance(&self.wanted, &self.served, is_listed, now);
        let followed = self.wanted.values().chain(routes.values()).chain(self.handovers.former());
        let followed = Vec::from_iter(followed.cloned());
        // Going to sleep must not break a request that has just arrived, so it needs draining too.
        let reported = followed.iter().filter(|route| route.drain_backends || route.sleeps);
        let reported: BTreeSet<&str> = reported.map(|route| route.service.as_str()).collect();
        self.services.route_to(followed.iter().map(|route| route.service.as_str()), &reported);
        let counters = &self.shared.counters;
        let built =
            self.table_builder.build(routes.values(), |name| self.services.service(name), counters);
        counters.retain(|id| self.wanted.contains_key(id));
        self.shared.tables.publish(&Arc::new(built.table));
        self.services.leave_unrouted();
        self.publish_services(&followed);
        self.tcp.listen_on(&built.tcp_ports);
        self.udp.listen_on(&built.udp_ports);
        let unserved = |id: &RouteId| built.unserved.contains(id);
        let served = routes.iter().filter(|(id, _)| !unserved(id));
        let served = served.map(|(id, route)| (id.clone(), route.clone())).collect();
        self.report(&served);
        self.served = served;
        let mut status_report = self.status_report();
        for problem in
            built.problems.iter().filter(|problem| !status_report.problems.contains(problem))
        {
            tracing::warn!("{problem}");
        }
        status_report.routes = self.served.len();
        status_report.problems = built.problems;
        status_report.applied = Arc::new(routes.into_values().collect());
        drop(status_report);
        self.count_backends();
    }

    /// Lists the services whose demand is reported. It follows the table, so that a service is reported as
    /// sleeping only when its requests are held.
    fn publish_services(&self, followed: &[Arc<Route>]) {
        let mut sleeps = BTreeMap::<&str, bool>::new();
        for route in followed {
            *sleeps.entry(&route.service).or_default() |= route.sleeps;
        }
        let services = sleeps.into_iter();
        let services =
            services.filter_map(|(name, sleeps)| Some((self.services.service(name)?, sleeps)));
        self.shared.demand.set_services(services.collect());
    }

    /// Publishes an event for each route that is served from now on or not any more.
    fn report(&self, served: &BTreeMap<RouteId, Arc<Route>>) {
        let difference = routes::diff(&self.served, served);
        for id in difference.removed {
            let route = Box::new(self.served[id].without_certificate());
            self.hub.publish(Event::Remove(route));
        }
        for id in difference.added.into_iter().chain(difference.changed) {
            let route = Box::new(served[id].without_certificate());
            self.hub.publish(Event::Set(route));
        }
    }

    fn save_routes(&self) {
        let routes = self.wanted.values().map(|route| Route::clone(route)).collect();
        self.saved_routes.send_replace(Arc::new(routes));
    }

    fn count_backends(&self) {
        let (services, backends) = self.services.count();
        let mut status_report = self.status_report();
        (status_report.services, status_report.backends) = (services, backends);
    }

    fn status_report(&self) -> parking_lot::MutexGuard<'_, StatusReport> {
        self.status_report.lock()
    }
}

fn by_id(routes: Vec<Route>) -> BTreeMap<RouteId, Arc<Route>> {
    let with_id = |route: Route| Some((route.id.clone()?, Arc::new(route)));
    routes.into_iter().filter_map(with_id).collect()
}
