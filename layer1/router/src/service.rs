//! The state of a routed service: its backends with their counters and idle connections, and the choice of
//! one for a request.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::RwLock;
use router_api::JobLoad;
use routes::{BackendChoice, InFlight};
use tokio::sync::Notify;

use crate::admission::Quota;
use crate::demand::Activity;
use crate::limits::ENCODERS_PER_SERVICE;
use crate::outage::Outage;
use crate::pool::{Pool, Protocol, Tick};

/// For this many ticks a backend that could not be connected to is tried after all others. Its host may be
/// down for longer than discoverd needs to notice, and each attempt costs a request one second.
const AVOIDED_TICKS: Tick = 5;

const NEVER: u64 = u64::MAX;

/// A service in discoverd. All routes to it share this state.
#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) name: String,
    pub(crate) requests: Arc<Quota>,
    /// Responses that are being compressed.
    pub(crate) encoders: Arc<Quota>,
    pub(crate) activity: Activity,
    pub(crate) outage: Outage,
    backends: RwLock<Arc<Backends>>,
    /// All backends, including those that have left and still have requests.
    tracked: RwLock<Vec<Weak<Backend>>>,
    failure_lines: FailureLines,
}

/// Limits the lines in the app's log about failed requests.
#[derive(Debug, Default)]
struct FailureLines {
    last: AtomicU64,
    skipped: AtomicU64,
}

/// The backends that receive new requests.
#[derive(Debug, Default)]
pub(crate) struct Backends {
    pub(crate) all: Vec<Arc<Backend>>,
    /// The index of the service's leader, if it is among them.
    pub(crate) leader: Option<usize>,
}

/// One instance of a service.
#[derive(Debug)]
pub(crate) struct Backend {
    pub(crate) identity: routes::Backend,
    /// The socket address, if `identity` has one; names are resolved for each connection.
    pub(crate) socket: Option<SocketAddr>,
    /// The value of the backend's sticky cookie.
    pub(crate) token: String,
    pub(crate) in_flight: InFlight,
    /// Upgraded connections. They count for balancing, but a drain does not wait for them.
    tunnels: AtomicU64,
    /// The requests in flight whose response is an event stream.
    event_streams: AtomicU64,
    pub(crate) pool: Pool,
    /// Until this tick it is tried after all others.
    avoided_until: AtomicU64,
    /// Its health check times out while that of another backend passes, so it is tried after the others.
    is_last_resort: AtomicBool,
    created: Instant,
    /// The milliseconds from `created` to its last response, or [`NEVER`].
    responded: AtomicU64,
    /// It answered HTTP/2 with another protocol.
    is_http1_only: AtomicBool,
    /// Notified when the last request of a draining backend has ended.
    drained: Arc<Notify>,
}

impl Service {
    /// A service with this limit of concurrent requests and tunnels.
    pub(crate) fn new(name: &str, most_requests: usize) -> Self {
        Self {
            name: name.to_owned(),
            requests: Quota::new(most_requests),
            encoders: Quota::new(ENCODERS_PER_SERVICE),
            activity: Activity::default(),
            outage: Outage::default(),
            backends: RwLock::default(),
            tracked: RwLock::default(),
            failure_lines: FailureLines::default(),
        }
    }

    /// Whether a failed request may be logged now, which is once in each tick. Returns the number of failures
    /// that were not logged since the last time.
    pub(crate) fn failure_line_due(&self, now: Tick) -> Option<u64> {
        let FailureLines { last, skipped } = &self.failure_lines;
        // Ticks begin with 0, which means "never" here.
        if last.swap(now + 1, Ordering::Relaxed) == now + 1 {
            skipped.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(skipped.swap(0, Ordering::Relaxed))
    }

    /// Includes a new backend in [`job_loads`](Self::job_loads).
    pub(crate) fn track(&self, backend: &Arc<Backend>) {
        let mut tracked = self.tracked.write();
        tracked.retain(|known| known.strong_count() > 0);
        tracked.push(Arc::downgrade(backend));
    }

    pub(crate) fn job_loads(&self) -> Vec<JobLoad> {
        let tracked = self.tracked.read();
        tracked.iter().filter_map(|backend| Some(backend.upgrade()?.job_load())).collect()
    }

    /// The current list of backends.
    pub(crate) fn backends(&self) -> Arc<Backends> {
        self.backends.read().clone()
    }

    pub(crate) fn set_backends(&self, backends: Backends) {
        self.outage.listed(&self.backends(), &backends);
        *self.backends.write() = Arc::new(backends);
        *self.activity.first_waiting.lock() = None;
        self.activity.backends_changed.notify_waiters();
    }
}

impl Backends {
    /// The backends that a route uses: all, or only the leader.
    pub(crate) fn eligible(&self, leader_only: bool) -> &[Arc<Backend>] {
        match (leader_only, self.leader) {
            (false, _) => &self.all,
            (true, Some(index)) => self.all.get(index..=index).unwrap_or_default(),
            (true, None) => &[],
        }
    }

    /// The backends that a route uses, in the order in which a connection tries them: the sticky one first,
    /// the others in random order, those that recently failed last.
    pub(crate) fn in_turn(
        &self,
        leader_only: bool,
        token: Option<&str>,
        seed: u64,
        now: Tick,
    ) -> Vec<Arc<Backend>> {
        let eligible = self.eligible(leader_only);
        let sticky = token.and_then(|token| eligible.iter().position(|b| b.token == token));
        let order = routes::shuffled(eligible.len(), sticky, seed).into_iter();
        let mut order: Vec<_> = order.map(|index| eligible[index].clone()).collect();
        order.sort_by_key(|backend| backend.is_avoided(now));
        order
    }
}

impl Backend {
    pub(crate) fn new(
        identity: routes::Backend,
        token: String,
        pool: Pool,
        drained: Arc<Notify>,
    ) -> Self {
        let socket = identity.addr.parse().ok();
        let (in_flight, tunnels) = (InFlight::default(), AtomicU64::new(0));
        Self {
            identity,
            socket,
            token,
            in_flight,
            tunnels,
            event_streams: AtomicU64::new(0),
            pool,
            avoided_until: AtomicU64::new(0),
            is_last_resort: AtomicBool::new(false),
            created: Instant::now(),
            responded: AtomicU64::new(NEVER),
            is_http1_only: AtomicBool::new(false),
            drained,
        }
    }

    /// The protocol to use for a request that needs this one.
    pub(crate) fn supported(&self, needed: Protocol) -> Protocol {
        match self.is_http1_only.load(Ordering::Relaxed) {
            true => Protocol::Http1,
            false => needed,
        }
    }

    pub(crate) fn set_http1_only(&self) {
        self.is_http1_only.store(true, Ordering::Relaxed);
    }

    /// Records that connecting failed.
    pub(crate) fn avoid(&self, now: Tick) {
        self.avoided_until.store(now + AVOIDED_TICKS, Ordering::Relaxed);
    }

    fn is_avoided(&self, now: Tick) -> bool {
        self.avoided_until.load(Ordering::Relaxed) > now
            || self.is_last_resort.load(Ordering::Relaxed)
    }

    pub(crate) fn set_last_resort(&self, is_last_resort: bool) {
        self.is_last_resort.store(is_last_resort, Ordering::Relaxed);
    }

    /// Records that its job still serves requests.
    pub(crate) fn record_response(&self) {
        self.responded.store(self.age_millis(), Ordering::Relaxed);
    }

    fn age_millis(&self) -> u64 {
        u64::try_from(self.created.elapsed().as_millis()).unwrap_or(NEVER)
    }

    fn job_load(&self) -> JobLoad {
        let responded = Some(self.responded.load(Ordering::Relaxed)).filter(|at| *at != NEVER);
        JobLoad {
            job_id: self.identity.job.clone(),
            open: self.load(),
            finite: self
                .in_flight
                .count()
                .saturating_sub(self.event_streams.load(Ordering::Relaxed)),
            response_age_millis: responded.map(|at| self.age_millis().saturating_sub(at)),
        }
    }

    fn load(&self) -> u64 {
        self.in_flight.count() + self.tunnels.load(Ordering::Relaxed)
    }
}

/// The search of one request for a backend. Each is tried once, up to a maximum.
#[derive(Debug)]
pub(crate) struct BackendSearch {
    service: Arc<Service>,
    leader_only: bool,
    backends: Arc<Backends>,
    choice: BackendChoice,
    seed: u64,
    now: Tick,
    /// How often the list was read again because a chosen backend had begun to drain.
    renewals: u8,
}

/// The search gives up if the list changes more often than this during one request.
const MAX_RENEWALS: u8 = 8;

impl BackendSearch {
    pub(crate) fn new(service: &Arc<Service>, leader_only: bool, seed: u64, now: Tick) -> Self {
        let (choice, backends) = (BackendChoice::new(seed), service.backends());
        Self { service: service.clone(), leader_only, backends, choice, seed, now, renewals: 0 }
    }

    /// Returns the next backend to try, beginning with the one of the sticky token.
    pub(crate) fn next(&mut self, token: Option<&str>) -> Option<RequestGuard> {
        loop {
            let eligible = self.backends.eligible(self.leader_only);
            let sticky = token.and_then(|token| eligible.iter().position(|b| b.token == token));
            let load = |index: usize| eligible[index].load();
            let avoided = |index: usize| eligible[index].is_avoided(self.now);
            let index = self.choice.next(eligible.len(), sticky, avoided, load)?;
            if let Some(guard) = RequestGuard::take(&eligible[index]) {
                return Some(guard);
            }
            // It was removed after the list had been read: the new list may have others.
            self.renewals += 1;
            if self.renewals > MAX_RENEWALS {
                return None;
            }
            self.backends = self.service.backends();
            self.choice = BackendChoice::new(self.seed.wrapping_add(u64::from(self.renewals)));
        }
    }
}

/// A request in flight at a backend, until the last byte of the response.
#[derive(Debug)]
pub(crate) struct RequestGuard {
    pub(crate) backend: Arc<Backend>,
    is_event_stream: bool,
}

impl RequestGuard {
    /// Returns None if the backend is draining.
    pub(crate) fn take(backend: &Arc<Backend>) -> Option<Self> {
        backend
            .in_flight
            .acquire()
            .then(|| Self { backend: backend.clone(), is_event_stream: false })
    }

    /// Marks the request as one that may never finish.
    pub(crate) fn into_event_stream(mut self) -> Self {
        self.backend.event_streams.fetch_add(1, Ordering::Relaxed);
        self.is_event_stream = true;
        self
    }

    /// Converts the request to a tunnel, for which a drain does not wait.
    pub(crate) fn into_tunnel(self) -> TunnelGuard {
        self.backend.tunnels.fetch_add(1, Ordering::Relaxed);
        TunnelGuard { backend: self.backend.clone() }
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        if self.is_event_stream {
            self.backend.event_streams.fetch_sub(1, Ordering::Relaxed);
        }
        if self.backend.in_flight.leave() {
            self.backend.drained.notify_one();
        }
    }
}

/// A tunnel to a backend: an upgraded request or a TCP connection.
#[derive(Debug)]
pub(crate) struct TunnelGuard {
    pub(crate) backend: Arc<Backend>,
}

impl Drop for TunnelGuard {
    fn drop(&mut self) {
        self.backend.tunnels.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backend(addr: &str) -> Arc<Backend> {
        let identity =
            routes::Backend { addr: addr.to_owned(), app: String::new(), job: String::new() };
        let (pool, drained) = (Pool::new(1, 1, Quota::new(1)), Arc::new(Notify::new()));
        Arc::new(Backend::new(identity, addr.to_owned(), pool, drained))
    }

    fn list(all: &[&Arc<Backend>], leader: Option<usize>) -> Backends {
        Backends { all: all.iter().map(|one| (*one).clone()).collect(), leader }
    }

    #[test]
    fn a_draining_backend_is_replaced_during_the_search() {
        let (old, new) = (backend("10.0.0.1:80"), backend("10.0.0.2:80"));
        let service = Arc::new(Service::new("web", 9));
        service.set_backends(list(&[&old], None));
        let mut search = BackendSearch::new(&service, false, 1, 0);
        service.set_backends(list(&[&new], None));
        assert!(old.in_flight.drain());
        let guard = search.next(None).unwrap();
        assert!(Arc::ptr_eq(&guard.backend, &new));
        assert_eq!((old.in_flight.count(), new.in_flight.count()), (0, 1));
        drop(guard);
        assert_eq!(new.in_flight.count(), 0);
        assert!(search.next(None).is_none(), "each is tried once");
    }

    #[test]
    fn an_unreachable_backend_is_tried_last_for_a_while() {
        let all: Vec<_> = (1..=9).map(|n| backend(&format!("10.0.0.{n}:80"))).collect();
        let service = Arc::new(Service::new("web", 9));
        service.set_backends(list(&all.iter().collect::<Vec<_>>(), Some(0)));
        for lost in &all[..6] {
            lost.avoid(10);
        }
        let is_lost =
            |guard: &RequestGuard| all[..6].iter().any(|one| Arc::ptr_eq(one, &guard.backend));
        for seed in 0..50 {
            let mut search = BackendSearch::new(&service, false, seed, 11);
            let found = [(); 4].map(|()| search.next(Some("10.0.0.1:80")).unwrap());
            assert_eq!(found.each_ref().map(is_lost), [false, false, false, true]);
            let turn = service.backends().in_turn(false, Some("10.0.0.1:80"), seed, 11);
            assert_eq!(turn.len(), all.len());
            assert!(turn[..3].iter().all(|one| all[6..].iter().any(|good| Arc::ptr_eq(one, good))));
            let led = BackendSearch::new(&service, true, seed, 11).next(None).unwrap();
            assert!(Arc::ptr_eq(&led.backend, &all[0]), "better than none");
            let later =
                BackendSearch::new(&service, false, seed, 15).next(Some("10.0.0.1:80")).unwrap();
            assert!(Arc::ptr_eq(&later.backend, &all[0]));
        }
    }

    #[test]
    fn failures_are_logged_once_a_tick() {
        let service = Service::new("web", 9);
        let due: Vec<_> = [0, 0, 0, 1, 2, 2, 9].map(|now| service.failure_line_due(now)).into();
        assert_eq!(due, [Some(0), None, None, Some(2), Some(0), None, Some(1)]);
    }

    #[test]
    fn sticky_tokens_and_leader_routes_limit_the_choice() {
        let (a, b) = (backend("10.0.0.1:80"), backend("10.0.0.2:80"));
        let service = Arc::new(Service::new("web", 9));
        service.set_backends(list(&[&a, &b], Some(1)));
        for seed in 0..20 {
            let sticky =
                BackendSearch::new(&service, false, seed, 0).next(Some("10.0.0.1:80")).unwrap();
            assert!(Arc::ptr_eq(&sticky.backend, &a));
            let led =
                BackendSearch::new(&service, true, seed, 0).next(Some("10.0.0.1:80")).unwrap();
            assert!(Arc::ptr_eq(&led.backend, &b), "a leader route has no other backend");
        }
        let tunnel = RequestGuard::take(&a).unwrap().into_tunnel();
        assert_eq!((a.load(), a.in_flight.count()), (1, 0), "a tunnel is load, not in flight");
        drop(tunnel);
        assert_eq!(a.load(), 0);
    }
}
