//! The backends of all routed services. A service is followed while a route leads to it. Backends that leave
//! are drained and removed after their last request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kit_tasks::Tasks;
use router_api::Event;
use routes::{BackendSet, Step};
use tokio::sync::{Notify, mpsc};

use super::{CoreEvent, follow_service};
use crate::admission::Quota;
use crate::events::EventHub;
use crate::limits::Limits;
use crate::pool::{Pool, Tick};
use crate::service::{Backend, Backends, Service};
use crate::source::{BackendSource, Instances};
use crate::sticky::CookieKey;

/// The settings for backends and the source that lists them.
#[derive(Debug)]
pub(crate) struct BackendSettings {
    pub(crate) source: Arc<dyn BackendSource>,
    pub(crate) events: mpsc::Sender<CoreEvent>,
    pub(crate) tasks: Tasks,
    pub(crate) cookie_key: CookieKey,
    pub(crate) workers: usize,
    pub(crate) limits: Limits,
    /// Idle connections to all backends.
    pub(crate) idle_backends: Arc<Quota>,
}

/// The state of all services.
#[derive(Debug)]
pub(super) struct Services {
    settings: BackendSettings,
    hub: Arc<EventHub>,
    drained: Arc<Notify>,
    services: BTreeMap<String, RoutedService>,
    /// The saved backends of services, until a route leads to the service.
    saved: BTreeMap<String, Instances>,
}

#[derive(Debug)]
struct RoutedService {
    service: Arc<Service>,
    backend_set: BackendSet,
    /// Backends that are up or draining.
    backends: BTreeMap<routes::Backend, Arc<Backend>>,
    listed: Instances,
    /// Whether its follower has received a list.
    is_listed: bool,
    /// The task that follows the service while it has routes.
    follower: Option<Tasks>,
    routed: bool,
    /// Whether a route requests backend events.
    reported: bool,
}

impl Services {
    pub(super) fn new(
        settings: BackendSettings,
        hub: Arc<EventHub>,
        saved: BTreeMap<String, Instances>,
    ) -> Self {
        let drained = Arc::new(Notify::new());
        Self { settings, hub, drained, services: BTreeMap::new(), saved }
    }

    /// Notified when a backend has drained.
    pub(super) fn drained(&self) -> Arc<Notify> {
        self.drained.clone()
    }

    /// Updates the set of services that have routes. New ones begin with their saved backends.
    pub(super) fn route_to<'a>(
        &mut self,
        names: impl Iterator<Item = &'a str>,
        reported: &BTreeSet<&str>,
    ) {
        for entry in self.services.values_mut() {
            entry.routed = false;
        }
        let names: BTreeSet<&str> = names.filter(|name| !name.is_empty()).collect();
        let most_requests = self.settings.limits.requests_per_service;
        for name in names {
            let entry = self.services.entry(name.to_owned());
            let entry = entry.or_insert_with(|| RoutedService::new(name, most_requests));
            entry.routed = true;
            entry.report(reported.contains(name), &self.hub);
            if entry.follower.is_some() {
                continue;
            }
            entry.follower = Some(follow_service(&self.settings, name));
            if let Some(saved) = self.saved.remove(name) {
                entry.list(saved, &self.settings, &self.drained, &self.hub);
            }
        }
    }

    /// The service of this name that routes lead to.
    pub(super) fn service(&self, name: &str) -> Option<Arc<Service>> {
        self.services.get(name).map(|entry| entry.service.clone())
    }

    /// Whether the source has listed the service's backends, even if it has none.
    pub(super) fn is_listed(&self, name: &str) -> bool {
        self.services.get(name).is_some_and(|entry| entry.is_listed)
    }

    /// Removes services without routes. Must be called after the table without them was published.
    pub(super) fn leave_unrouted(&mut self) {
        let (settings, drained, hub) = (&self.settings, &self.drained, &self.hub);
        self.services.retain(|_, entry| {
            if !entry.routed {
                if let Some(follower) = entry.follower.take() {
                    follower.stop();
                }
                entry.is_listed = false;
                entry.service.outage.forget();
                entry.list(Instances::default(), settings, drained, hub);
            }
            entry.routed || !entry.backends.is_empty()
        });
    }

    /// Handles the instances that the source lists. Returns whether they changed.
    pub(super) fn listed(&mut self, name: &str, instances: Instances) -> bool {
        let Some(entry) = self.services.get_mut(name).filter(|entry| entry.routed) else {
            return false;
        };
        entry.is_listed = true;
        if entry.listed == instances {
            return false;
        }
        entry.list(instances, &self.settings, &self.drained, &self.hub);
        true
    }

    /// Removes backends whose last request has ended.
    pub(super) fn forget_drained(&mut self) {
        let hub = &self.hub;
        self.services.retain(|_, entry| {
            entry.forget_drained(hub);
            entry.routed || !entry.backends.is_empty()
        });
    }

    /// Closes idle connections that exceed the maximum age.
    pub(super) fn trim(&self, now: Tick, max_age: u64) {
        for backend in self.services.values().flat_map(|entry| entry.backends.values()) {
            backend.pool.trim(now, max_age);
        }
    }

    /// The instances to save.
    pub(super) fn known(&self) -> BTreeMap<String, Instances> {
        let routed = self.services.iter().filter(|(_, entry)| entry.routed);
        routed.map(|(name, entry)| (name.clone(), entry.listed.clone())).collect()
    }

    /// How many routed services and backends there are.
    pub(super) fn count(&self) -> (usize, usize) {
        let routed = self.services.values().filter(|entry| entry.routed);
        routed.fold((0, 0), |(services, backends), entry| {
            (services + 1, backends + entry.backend_set.up().count())
        })
    }
}

impl RoutedService {
    fn new(name: &str, most_requests: usize) -> Self {
        Self {
            service: Arc::new(Service::new(name, most_requests)),
            backend_set: BackendSet::default(),
            backends: BTreeMap::new(),
            listed: Instances::default(),
            is_listed: false,
            follower: None,
            routed: true,
            reported: false,
        }
    }

    /// Applies a new list: first the backends for new requests, then drains, then events.
    fn list(
        &mut self,
        instances: Instances,
        settings: &BackendSettings,
        drained: &Arc<Notify>,
        hub: &EventHub,
    ) {
        let wanted: Vec<routes::Backend> = instances.backends.iter().map(identity).collect();
        let steps = self.backend_set.listed(&wanted);
        for step in &steps {
            match step {
                Step::Start(identity) => {
                    let backend = make(&self.service.name, identity, settings, drained);
                    self.service.track(&backend);
                    self.backends.insert(identity.clone(), backend);
                }
                Step::Resume(identity) => {
                    if let Some(backend) = self.backends.get(identity) {
                        backend.in_flight.resume();
                    }
                }
                Step::Drain(_) | Step::Forget(_) => {}
            }
        }
        // If all checks time out, the service may only be overloaded, and all its backends are used as usual.
        let has_healthy = instances.backends.iter().any(|instance| !instance.times_out);
        for (identity, instance) in wanted.iter().zip(&instances.backends) {
            if let Some(backend) = self.backends.get(identity) {
                backend.set_last_resort(has_healthy && instance.times_out);
            }
        }
        self.service.set_backends(self.choices(&wanted, instances.leader.as_deref()));
        self.listed = instances;
        for step in steps {
            match step {
                Step::Start(backend) | Step::Resume(backend) => {
                    self.tell(hub, &backend, Event::BackendUp);
                }
                Step::Drain(backend) => {
                    self.tell(hub, &backend, Event::BackendDown);
                    if self.backends.get(&backend).is_some_and(|b| b.in_flight.drain()) {
                        drained.notify_one();
                    }
                }
                Step::Forget(_) => {}
            }
        }
    }

    fn choices(&self, wanted: &[routes::Backend], leader: Option<&str>) -> Backends {
        let mut all: Vec<Arc<Backend>> = Vec::with_capacity(wanted.len());
        for identity in wanted {
            if let Some(backend) = self.backends.get(identity)
                && !all.iter().any(|known| known.identity == *identity)
            {
                all.push(backend.clone());
            }
        }
        let leader = all.iter().position(|backend| Some(backend.identity.addr.as_str()) == leader);
        Backends { all, leader }
    }

    fn forget_drained(&mut self, hub: &EventHub) {
        let done: Vec<routes::Backend> = self
            .backend_set
            .draining()
            .filter(|identity| {
                self.backends.get(*identity).is_none_or(|b| b.in_flight.count() == 0)
            })
            .cloned()
            .collect();
        for identity in done {
            if let Some(Step::Forget(backend)) = self.backend_set.drained(&identity) {
                self.backends.remove(&backend);
                self.tell(hub, &backend, Event::BackendDrained);
            }
        }
    }

    /// Turns backend events on or off. Subscribers get an event for each backend that is up.
    fn report(&mut self, reported: bool, hub: &EventHub) {
        if reported && !self.reported {
            self.reported = true;
            for backend in self.backend_set.up() {
                self.tell(hub, backend, Event::BackendUp);
            }
        } else if !reported && self.reported {
            // Subscribers must not wait for a service that is not reported any more.
            for backend in self.backend_set.up() {
                self.tell(hub, backend, Event::BackendDown);
            }
            for backend in self.backends.keys() {
                self.tell(hub, backend, Event::BackendDrained);
            }
            self.reported = false;
        }
    }

    fn tell(
        &self,
        hub: &EventHub,
        backend: &routes::Backend,
        event: impl Fn(router_api::Backend) -> Event,
    ) {
        if self.reported {
            hub.publish(event(router_api::Backend {
                service: self.service.name.clone(),
                addr: backend.addr.clone(),
                app: backend.app.clone(),
                job_id: backend.job.clone(),
            }));
        }
    }
}

fn identity(instance: &crate::source::Instance) -> routes::Backend {
    let crate::source::Instance { addr, app, job, times_out: _ } = instance.clone();
    routes::Backend { addr, app, job }
}

fn make(
    service: &str,
    identity: &routes::Backend,
    settings: &BackendSettings,
    drained: &Arc<Notify>,
) -> Arc<Backend> {
    let token = settings.cookie_key.token(service, &identity.addr);
    let pool = Pool::new(
        settings.workers,
        settings.limits.idle_per_backend,
        settings.idle_backends.clone(),
    );
    Arc::new(Backend::new(identity.clone(), token, pool, drained.clone()))
}
