//! The state of one server: the registry, the leases while it leads, and the subscriptions. One lock
//! guards all of them, so that a subscription misses no event between its first snapshot and the
//! events that follow.

use std::sync::Arc;
use std::time::Duration;

use discoverd_registry::{
    Answer, Command, Instance, InstanceRef, LeaderStatus, LeaseConfig, LeasedRegistry, LogIndex,
    Refusal, Registration, Registry, Snapshot,
};
use kit_clock::Clock;
use parking_lot::{Mutex, MutexGuard};

use crate::departures::Departures;
use crate::hub::{Hub, Kinds, Subscription};

/// One entry of the log.
#[derive(Debug)]
pub(crate) enum Change {
    /// An entry of the Raft library, which only advances the index.
    Nothing,
    /// Commands, each with an index of its own.
    Commands(Vec<Command>),
}

#[derive(Debug)]
pub(crate) struct State {
    inner: Mutex<Inner>,
    clock: Arc<dyn Clock>,
}

#[derive(Debug)]
struct Inner {
    leased: LeasedRegistry,
    hub: Hub,
    departures: Departures,
}

impl State {
    pub(crate) fn new(clock: Arc<dyn Clock>, leases: LeaseConfig) -> Self {
        let leased = LeasedRegistry::new(Registry::new(), leases);
        let inner = Inner { leased, hub: Hub::default(), departures: Departures::default() };
        Self { inner: Mutex::new(inner), clock }
    }

    /// Applies log entries and notifies watchers. Returns one result for each entry.
    pub(crate) fn apply(&self, changes: Vec<Change>) -> Vec<Vec<Result<Answer, Refusal>>> {
        let now = self.clock.mono();
        let mut inner = self.lock();
        let mut events = Vec::new();
        let mut results = Vec::with_capacity(changes.len());
        for change in changes {
            match change {
                Change::Nothing => {
                    inner.leased.advance();
                    results.push(Vec::new());
                }
                Change::Commands(commands) => {
                    let apply = |command| {
                        let (result, news) = inner.leased.apply(command, now);
                        events.extend(news);
                        result
                    };
                    results.push(commands.into_iter().map(apply).collect());
                }
            }
        }
        inner.departures.record(&events, now);
        inner.hub.publish(&events);
        results
    }

    /// Replaces the registry with that of a snapshot, and notifies watchers of the changes.
    pub(crate) fn replace(&self, snapshot: Snapshot) {
        let mut inner = self.lock();
        let events = inner.leased.replace(snapshot);
        inner.departures.record(&events, self.clock.mono());
        inner.hub.publish(&events);
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        self.lock().leased.registry().snapshot()
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&Registry) -> T) -> T {
        read(self.lock().leased.registry())
    }

    /// Whether such a job of a group has stopped recently.
    pub(crate) fn has_departed(&self, matches: impl Fn(&Instance) -> bool) -> bool {
        self.lock().departures.recent(self.clock.mono()).any(matches)
    }

    pub(crate) fn applied(&self) -> LogIndex {
        self.lock().leased.registry().applied()
    }

    /// Handles a registration as a heartbeat if it changes nothing; false if it has to go through
    /// the log.
    pub(crate) fn heartbeat(&self, service: &str, id: &str, registration: &Registration) -> bool {
        let now = self.clock.mono();
        self.lock().leased.heartbeat(service, id, registration, now)
    }

    /// Subscribes to a service: its current state and all later events.
    pub(crate) fn subscribe(&self, service: &str, kinds: Kinds) -> Subscription {
        let mut inner = self.lock();
        let current = inner.leased.registry().current_events(service);
        inner.hub.subscribe(service, kinds, current)
    }

    /// Returns the instances that should expire.
    pub(crate) fn find_expired(&self, status: LeaderStatus) -> Vec<InstanceRef> {
        let now = self.clock.mono();
        self.lock().leased.find_expired(status, now)
    }

    /// How long to wait for the next look, at most `longest`.
    pub(crate) fn next_check(&self, longest: Duration) -> Duration {
        let now = self.clock.mono();
        self.lock().leased.next_check(longest, now)
    }

    /// The expiry of these instances could not be written.
    pub(crate) fn expiry_failed(&self, lapsed: Vec<InstanceRef>) {
        let now = self.clock.mono();
        self.lock().leased.expiry_failed(lapsed, now);
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}
