//! The leases of instances, which the leading server keeps in memory. See LIFECYCLE.md.
//!
//! Leases are not in the log. A new leader does not know the last heartbeats, so nothing expires
//! before a full grace period has passed. The same applies whenever it may have missed heartbeats,
//! because it lost its quorum or its process was paused. So repeated elections can delay an expiry
//! but never cause one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use kit_clock::Mono;

use crate::{Id, InstanceRef, LogIndex, Name};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseConfig {
    /// How long after its last heartbeat an instance expires.
    pub ttl: Duration,
    /// How long a server must have led without interruption before anything expires. At least
    /// `ttl`.
    pub grace: Duration,
    /// Maximum number of instances that one command expires.
    pub batch: usize,
}

impl Default for LeaseConfig {
    fn default() -> Self {
        Self { ttl: Duration::from_secs(10), grace: Duration::from_secs(20), batch: 1000 }
    }
}

impl LeaseConfig {
    /// After this time without contact a leader must assume that it has missed heartbeats
    /// ([`LeaseEvent::ContactLost`]). Clients send one every half `ttl`, and after a missed one
    /// there must be time for the next.
    pub fn max_silence(&self) -> Duration {
        self.ttl / 4
    }

    /// How long a leader waits for heartbeats in its sockets to be read before an expired lease
    /// ends, because a process that was paused for a short time finds both at once.
    pub fn read_delay(&self) -> Duration {
        self.ttl / 40
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseEvent {
    /// This server leads in a new term. Contains all instances.
    Elected(Vec<InstanceRef>),
    /// This server does not lead any more.
    Deposed,
    /// Heartbeats may have been missed: the grace period starts again.
    ContactLost,
    /// A heartbeat arrived that is not in the log.
    Heartbeat(Name, Id),
    /// A write of an instance was applied.
    Touched(InstanceRef),
    /// An instance was removed.
    Removed(Name, Id),
    /// An expiry failed and will be repeated.
    ExpiryFailed(Vec<InstanceRef>),
}

/// What the caller has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseEffect {
    /// Propose the expiry of these instances as one command. It is pending until it was applied or
    /// has failed.
    Expire(Vec<InstanceRef>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeoutReason {
    /// The first lease may expire then.
    LeaseMayEnd,
}

/// The state as operators and tests see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseView {
    /// Nothing expires before this time. `None` while this server does not lead.
    pub grace_ends_at: Option<Mono>,
    pub leases: usize,
    /// Number of leases whose expiry is pending.
    pub expiries_pending: usize,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    seen: Mono,
    touched: LogIndex,
    /// Its entry in `deadlines`; `None` while its expiry is pending.
    armed: Option<Mono>,
    /// A proposal to expire it has failed, but may be in the log nevertheless.
    in_doubt: bool,
}

impl Lease {
    fn expiry_pending(&self) -> bool {
        self.armed.is_none()
    }
}

type Key = (Name, Id);

/// The leases of all instances. A heartbeat costs one lookup, because deadlines are only updated
/// when they are due.
#[derive(Debug)]
pub struct Leases {
    config: LeaseConfig,
    grace_ends_at: Option<Mono>,
    leases: BTreeMap<Name, BTreeMap<Id, Lease>>,
    /// One entry for each lease without a pending expiry, never later than its end.
    deadlines: BTreeSet<(Mono, Key)>,
    effects: VecDeque<LeaseEffect>,
}

impl Leases {
    /// The leases of a server that does not lead.
    pub fn new(config: LeaseConfig) -> Self {
        let (leases, deadlines) = (BTreeMap::new(), BTreeSet::new());
        Self { config, grace_ends_at: None, leases, deadlines, effects: VecDeque::new() }
    }

    pub fn handle(&mut self, event: LeaseEvent, now: Mono) {
        match event {
            LeaseEvent::Elected(instances) => self.elected(instances, now),
            LeaseEvent::Deposed => self.clear(),
            LeaseEvent::ContactLost => {
                self.grace_ends_at = self.grace_ends_at.map(|_| now + self.config.grace)
            }
            LeaseEvent::Heartbeat(service, id) => {
                if let Some(lease) = self.lease_mut(&service, &id) {
                    lease.seen = lease.seen.max(now);
                }
            }
            LeaseEvent::Touched(instance) => self.touch(instance, now),
            LeaseEvent::Removed(service, id) => self.remove(service, id),
            LeaseEvent::ExpiryFailed(instances) => {
                for InstanceRef { service, id, .. } in instances {
                    self.cancel_expiry(service, id, now);
                }
            }
        }
    }

    /// The next effect, until there is none.
    pub fn poll_effect(&mut self) -> Option<LeaseEffect> {
        self.effects.pop_front()
    }

    /// When to call [`handle_timeout`](Self::handle_timeout).
    pub fn next_timeout(&self) -> Option<(Mono, TimeoutReason)> {
        let settled = self.grace_ends_at?;
        let (first, _) = self.deadlines.first()?;
        Some(((*first).max(settled), TimeoutReason::LeaseMayEnd))
    }

    /// Updates the first deadlines if their leases were renewed, so that
    /// [`next_timeout`](Self::next_timeout) is the real end of a lease.
    pub fn skip_renewed(&mut self) {
        while let Some((armed, key)) = self.deadlines.pop_first() {
            let ttl = self.config.ttl;
            let Some(lease) = self.lease_mut(&key.0, &key.1) else { continue };
            let due = armed.max(lease.seen + ttl);
            lease.armed = Some(due);
            self.deadlines.insert((due, key));
            if due == armed {
                return;
            }
        }
    }

    /// Starts the expiry of leases that have ended.
    pub fn handle_timeout(&mut self, now: Mono) {
        if self.grace_ends_at.is_none_or(|settled| now < settled) {
            return;
        }
        let mut lapsed = Vec::new();
        while lapsed.len() < self.config.batch {
            if self.deadlines.first().is_none_or(|(due, _)| *due > now) {
                break;
            }
            lapsed.extend(self.deadlines.pop_first().and_then(|(_, key)| self.check(key, now)));
        }
        if !lapsed.is_empty() {
            self.effects.push_back(LeaseEffect::Expire(lapsed));
        }
    }

    /// Whether an expiry of the instance may still be applied. Then a heartbeat must go through the
    /// log, where it cancels the expiry. That includes a failed proposal until the next write of
    /// the instance, because it can be in the log nevertheless.
    pub fn expiry_pending(&self, service: &str, id: &str) -> bool {
        let lease = self.leases.get(service).and_then(|of_service| of_service.get(id));
        lease.is_some_and(|lease| lease.expiry_pending() || lease.in_doubt)
    }

    /// The state as operators and tests see it.
    pub fn view(&self) -> LeaseView {
        let all = || self.leases.values().flat_map(BTreeMap::values);
        let expiries_pending = all().filter(|lease| lease.expiry_pending()).count();
        LeaseView { grace_ends_at: self.grace_ends_at, leases: all().count(), expiries_pending }
    }

    /// Checks the consistency of the state, for tests and simulations.
    pub fn check_invariants(&self) {
        let view = self.view();
        assert_eq!(
            self.deadlines.len() + view.expiries_pending,
            view.leases,
            "one deadline a live lease"
        );
        assert!(view.grace_ends_at.is_some() || view.leases == 0, "only a leader holds leases");
        for (due, (service, id)) in &self.deadlines {
            let lease = self.leases.get(service).and_then(|of_service| of_service.get(id));
            assert!(lease.is_some_and(|lease| lease.armed == Some(*due)));
            assert!(lease.is_some_and(|lease| *due <= lease.seen + self.config.ttl));
        }
    }

    fn elected(&mut self, instances: Vec<InstanceRef>, now: Mono) {
        self.clear();
        self.grace_ends_at = Some(now + self.config.grace);
        for instance in instances {
            self.touch(instance, now);
        }
    }

    fn clear(&mut self) {
        self.grace_ends_at = None;
        self.leases.clear();
        self.deadlines.clear();
        self.effects.clear();
    }

    fn touch(&mut self, instance: InstanceRef, now: Mono) {
        if self.grace_ends_at.is_none() {
            return;
        }
        let InstanceRef { service, id, touched } = instance;
        let of_service = self.leases.entry(service.clone()).or_default();
        let armed = of_service.get(&id).and_then(|lease| lease.armed);
        let due = armed.unwrap_or(now + self.config.ttl);
        of_service
            .insert(id.clone(), Lease { seen: now, touched, armed: Some(due), in_doubt: false });
        self.deadlines.insert((due, (service, id)));
    }

    fn remove(&mut self, service: Name, id: Id) {
        let Some(of_service) = self.leases.get_mut(&service) else { return };
        let removed = of_service.remove(&id);
        if of_service.is_empty() {
            self.leases.remove(&service);
        }
        if let Some(due) = removed.and_then(|lease| lease.armed) {
            self.deadlines.remove(&(due, (service, id)));
        }
    }

    fn cancel_expiry(&mut self, service: Name, id: Id, now: Mono) {
        let ttl = self.config.ttl;
        let Some(lease) = self.lease_mut(&service, &id).filter(|lease| lease.expiry_pending())
        else {
            return;
        };
        let due = (lease.seen + ttl).max(now);
        (lease.seen, lease.armed, lease.in_doubt) = (due - ttl, Some(due), true);
        self.deadlines.insert((due, (service, id)));
    }

    /// Handles the deadline of a lease: updates it if the lease was renewed, else returns the
    /// instance.
    fn check(&mut self, key: Key, now: Mono) -> Option<InstanceRef> {
        let ttl = self.config.ttl;
        let (service, id) = key;
        let lease = self.lease_mut(&service, &id)?;
        let due = lease.seen + ttl;
        if due > now {
            lease.armed = Some(due);
            self.deadlines.insert((due, (service, id)));
            return None;
        }
        lease.armed = None;
        let touched = lease.touched;
        Some(InstanceRef { service, id, touched })
    }

    fn lease_mut(&mut self, service: &Name, id: &Id) -> Option<&mut Lease> {
        self.leases.get_mut(service)?.get_mut(id)
    }
}
