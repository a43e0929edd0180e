//! The registry together with the leases of its instances: which log entries renew or end a lease,
//! which heartbeats need no entry, and when a leader may expire instances.
//!
//! Discoverd's expiry loop only waits for [`LeasedRegistry::next_check`], calls
//! [`LeasedRegistry::find_expired`] and proposes the result. All decisions are here, so that the
//! simulation tests the same code.

use std::time::Duration;

use kit_clock::Mono;

use crate::{
    Answer, Command, Event, InstanceRef, LeaseConfig, LeaseEffect, LeaseEvent, Leases, LogIndex,
    Refusal, Registration, Registry, Snapshot,
};

/// The shortest time between two checks.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The state of a server when it checks for expired leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderStatus {
    /// The term in which it leads, if it does.
    pub leads: Option<u64>,
    /// Time since its last check.
    pub since_check: Duration,
    /// Time since a quorum answered it; `None` if none ever did.
    pub since_quorum: Option<Duration>,
}

/// One server's registry and leases.
#[derive(Debug)]
pub struct LeasedRegistry {
    registry: Registry,
    leases: Leases,
    config: LeaseConfig,
    /// The term for which the leases were last set up.
    term: Option<u64>,
    last_check: Mono,
    /// How long the caller was to wait until the next check.
    planned: Duration,
    /// Heartbeats up to this time have been read.
    heard_until: Option<Mono>,
}

impl LeasedRegistry {
    /// The state of a server that does not lead.
    pub fn new(registry: Registry, config: LeaseConfig) -> Self {
        let leases = Leases::new(config);
        let planned = config.read_delay();
        Self {
            registry,
            leases,
            config,
            term: None,
            last_check: Mono::ZERO,
            planned,
            heard_until: None,
        }
    }

    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Advances the position for a log entry that is no command.
    pub fn advance(&mut self) {
        self.registry.advance(self.next_index());
    }

    /// Applies the next log entry to registry and leases.
    pub fn apply(&mut self, command: Command, now: Mono) -> (Result<Answer, Refusal>, Vec<Event>) {
        let at = self.next_index();
        let touched = match &command {
            Command::AddInstance { service, id, .. } => Some((service.clone(), id.clone())),
            Command::AddService { .. }
            | Command::RemoveService { .. }
            | Command::SetMeta { .. }
            | Command::SetLeader { .. }
            | Command::RemoveInstance { .. }
            | Command::Expire { .. } => None,
        };
        let (result, events) = self.registry.apply(command, at);
        if let (Some((service, id)), Ok(_)) = (touched, &result) {
            self.leases.handle(LeaseEvent::Touched(InstanceRef { service, id, touched: at }), now);
        }
        for event in &events {
            if let Event::Down(service, gone) = event {
                self.leases.handle(LeaseEvent::Removed(service.clone(), gone.id.clone()), now);
            }
        }
        (result, events)
    }

    /// Replaces the registry with that of a snapshot, and returns the changes for watchers. Only
    /// servers that do not lead receive snapshots.
    pub fn replace(&mut self, snapshot: Snapshot) -> Vec<Event> {
        self.registry.replace(snapshot)
    }

    /// Handles a registration as a heartbeat if it changes nothing; false if it has to go through
    /// the log.
    pub fn heartbeat(
        &mut self,
        service: &str,
        id: &str,
        registration: &Registration,
        now: Mono,
    ) -> bool {
        let known = self.registry.instance(service, id);
        if known.is_none_or(|known| known.registration != *registration)
            || self.expiry_pending(service, id)
        {
            return false;
        }
        self.leases.handle(LeaseEvent::Heartbeat(service.into(), id.into()), now);
        true
    }

    /// Whether an expiry of the instance may still be applied.
    pub fn expiry_pending(&self, service: &str, id: &str) -> bool {
        self.leases.expiry_pending(service, id)
    }

    /// Returns the instances that one command should expire. The grace period starts again if the
    /// term has changed, because another leader may have received heartbeats; if the process was
    /// paused, because heartbeats wait in its sockets; and if the quorum was lost, because clients
    /// may have been cut off as well.
    ///
    /// A lease only expires if it had ended at an earlier check and there was time to read
    /// heartbeats since. Otherwise a leader that was paused for a short time would ignore
    /// heartbeats that arrived in time.
    pub fn find_expired(&mut self, status: LeaderStatus, now: Mono) -> Vec<InstanceRef> {
        let max_silence = self.config.max_silence();
        let was_paused = status.since_check > self.planned + max_silence;
        let has_no_quorum = status.since_quorum.is_none_or(|since| since > max_silence);
        self.follow_term(status.leads, now);
        if was_paused || has_no_quorum {
            self.leases.handle(LeaseEvent::ContactLost, now);
        }
        if status.since_check >= self.config.read_delay() {
            self.heard_until = Some(self.last_check);
        }
        self.last_check = now;
        if let Some(heard_until) = self.heard_until {
            self.leases.handle_timeout(heard_until);
        }
        let orders = std::iter::from_fn(|| self.leases.poll_effect());
        orders.flat_map(|LeaseEffect::Expire(lapsed)| lapsed).collect()
    }

    /// How long to wait until the next check, at most `longest`.
    pub fn next_check(&mut self, longest: Duration, now: Mono) -> Duration {
        self.leases.skip_renewed();
        let due = self.leases.next_timeout().map(|(due, _)| due);
        self.planned = match due {
            // It had ended before, and heartbeats were read since.
            Some(due) if self.heard_until.is_some_and(|heard_until| due <= heard_until) => {
                MIN_CHECK_INTERVAL
            }
            Some(due) if due <= now => self.config.read_delay(),
            Some(due) => now.until(due).clamp(MIN_CHECK_INTERVAL, longest.max(MIN_CHECK_INTERVAL)),
            None => longest,
        };
        self.planned
    }

    /// The expiry of these instances could not be written.
    pub fn expiry_failed(&mut self, lapsed: Vec<InstanceRef>, now: Mono) {
        self.leases.handle(LeaseEvent::ExpiryFailed(lapsed), now);
    }

    /// Checks the consistency of the state, for tests and simulations.
    pub fn check_invariants(&self) {
        self.registry.check_invariants();
        self.leases.check_invariants();
        assert!(self.heard_until.is_none_or(|heard_until| heard_until <= self.last_check));
    }

    fn follow_term(&mut self, leads: Option<u64>, now: Mono) {
        match (self.term, leads) {
            (before, Some(term)) if before != Some(term) => {
                self.leases.handle(LeaseEvent::Elected(self.registry.all_touched()), now);
            }
            (Some(_), None) => self.leases.handle(LeaseEvent::Deposed, now),
            (Some(_), Some(_)) | (None, _) => {}
        }
        self.term = leads;
    }

    fn next_index(&self) -> LogIndex {
        LogIndex(self.registry.applied().0 + 1)
    }
}
