//! Elects the host that holds the floating IP. Pure: the time is an argument.
#![forbid(unsafe_code)]

#[cfg(test)]
mod simulation;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use kit_clock::Mono;

/// How often [`Election::tick`] should be called.
pub const TICK: Duration = Duration::from_millis(50);
/// How long a vote lasts, and therefore how long a failover takes.
pub const LEASE: Duration = Duration::from_millis(2500);
/// How long a vote lasts while the holder's daemon restarts.
const RESTART_LEASE: Duration = Duration::from_secs(30);
/// How long a restarted daemon keeps the address without new votes.
const RESUME_TIMEOUT: Duration = Duration::from_secs(5);
const CLAIM_INTERVAL: Duration = Duration::from_millis(200);
/// The head start of healthy hosts over degraded ones.
const DEGRADED_DELAY: Duration = Duration::from_secs(1);

/// How suitable a host is as the holder, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "lowercase"))]
pub enum Health {
    /// It cannot serve requests.
    Down,
    /// It should hold the address only if no healthy host can, for example because it is draining.
    Degraded,
    Healthy,
}

/// A request for a vote. With a lease of zero, it returns the votes of earlier claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Claim {
    pub from: Ipv4Addr,
    /// The sender's monotonic time. It orders that sender's claims, and is never compared with another clock.
    pub sent: Duration,
    pub lease: Duration,
    /// Whether the sender holds the address.
    pub holding: bool,
    pub health: Health,
}

/// The response to a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Vote {
    pub granted: bool,
    /// The voter's own health.
    pub health: Health,
}

/// What the caller must do, in the order in which it is returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Add or renew the address, with a lifetime after which the kernel removes it.
    Hold { seconds: u32 },
    /// Remove the address from the interface.
    Remove,
    /// Send the claim to all other voters.
    Send(Claim),
}

/// The vote that this host has given.
#[derive(Clone, Copy, Debug)]
struct Promise {
    to: Ipv4Addr,
    sent: Duration,
    until: Mono,
}

/// The votes for one claim.
#[derive(Debug)]
struct Round {
    /// When the address must be gone if this round is the last one that is won.
    deadline: Mono,
    votes: BTreeSet<Ipv4Addr>,
    /// A round stays open after it is won, because a later vote may come from a healthier host.
    is_won: bool,
}

/// One host's part in the election.
///
/// A voter that grants a claim refuses all other hosts until the claim's lease has passed on its own clock. A host holds the
/// address only while it has the votes of a majority, for at most seven eighths of the lease from when it *sent* the claim;
/// the rest covers clock drift and the kernel's timer. Two majorities share a voter, so there is at most one holder. Votes
/// are not stored: a new instance votes for nobody during one [`LEASE`].
///
/// A candidate votes for itself, so simultaneous candidates would block each other. A candidate therefore withdraws when it
/// hears from the holder or from a preferred candidate: a healthier one, or else the one with the lower address. A holder
/// resigns only for a healthier host, so the address does not move back when a host returns.
#[derive(Debug)]
pub struct Election {
    own: Ipv4Addr,
    voters: BTreeSet<Ipv4Addr>,
    health: Health,
    abstains_until: Mono,
    /// It does not become a candidate while it hears from a preferred one.
    defers_until: Mono,
    promise: Option<Promise>,
    /// Whether this host is a candidate or the holder.
    is_claiming: bool,
    /// Whether it has withdrawn and must still return the votes that it got.
    owes_release: bool,
    held_until: Option<Mono>,
    /// Open rounds by [`Claim::sent`].
    rounds: BTreeMap<Duration, Round>,
    last_sent: Duration,
}

impl Election {
    /// `voters` includes `own`. `now` must come from a clock that continues across restarts of the daemon.
    pub fn new(own: Ipv4Addr, voters: BTreeSet<Ipv4Addr>, now: Mono) -> Self {
        Self {
            own,
            voters,
            health: Health::Down,
            abstains_until: now + LEASE,
            defers_until: now,
            promise: None,
            is_claiming: false,
            owes_release: false,
            held_until: None,
            rounds: BTreeMap::new(),
            last_sent: Duration::ZERO,
        }
    }

    /// Takes over the address from the previous daemon. Its lifetime ends in at least `remaining`.
    pub fn resume(&mut self, remaining: Duration, now: Mono) -> Vec<Action> {
        // Until the first tick, so that it does not resign at the first vote.
        self.health = Health::Healthy;
        let mut actions = Vec::from_iter(self.hold(remaining.min(RESUME_TIMEOUT), now));
        if actions.is_empty() {
            actions.push(Action::Remove);
        }
        actions.extend(self.claim(LEASE, now));
        actions
    }

    pub fn is_holding(&self, now: Mono) -> bool {
        self.held_until.is_some_and(|until| now < until)
    }

    /// Renews, starts or ends this host's claim.
    pub fn tick(&mut self, health: Health, now: Mono) -> Vec<Action> {
        self.health = health;
        self.rounds.retain(|_, round| now < round.deadline);
        let mut actions = Vec::new();
        if self.held_until.take_if(|until| *until <= now).is_some() {
            actions.push(Action::Remove);
        }
        let is_unfit = health == Health::Down && self.held_until.is_none();
        if self.owes_release || (self.is_claiming && is_unfit) {
            actions.extend(self.resign(now));
        } else if !is_unfit && now >= self.next_claim() {
            actions.extend(self.claim(LEASE, now));
        }
        actions
    }

    /// Requests a lease that covers a restart of the daemon, if this host is the holder.
    pub fn prepare_restart(&mut self, now: Mono) -> Vec<Action> {
        if self.is_holding(now) { self.claim(RESTART_LEASE, now) } else { self.resign(now) }
    }

    /// Removes the address, and returns the votes so that another host can take it at once.
    pub fn resign(&mut self, now: Mono) -> Vec<Action> {
        let mut actions = Vec::from_iter(self.held_until.take().map(|_| Action::Remove));
        self.withdraw(now);
        if std::mem::take(&mut self.owes_release) {
            actions.push(Action::Send(self.message(Duration::ZERO, now)));
        }
        actions
    }

    pub fn receive_claim(&mut self, claim: &Claim, now: Mono) -> Vote {
        let is_voter = claim.from != self.own && self.voters.contains(&claim.from);
        let is_preferred =
            claim.holding || (claim.health, Reverse(claim.from)) > (self.health, Reverse(self.own));
        if is_voter && is_preferred && !claim.lease.is_zero() && self.held_until.is_none() {
            self.withdraw(now);
            if !claim.holding {
                self.defers_until = now + CLAIM_INTERVAL;
            }
        }
        let is_free = self.promise.is_none_or(|promise| match promise.to == claim.from {
            // A delayed claim must not undo a release. The order is forgotten later, because a reboot resets the sender's clock.
            true => promise.sent < claim.sent || promise.until + LEASE <= now,
            false => promise.until <= now,
        });
        let granted = is_voter && is_free && !self.is_claiming && now >= self.abstains_until;
        if granted {
            let until = now + claim.lease.min(RESTART_LEASE);
            self.promise = Some(Promise { to: claim.from, sent: claim.sent, until });
        }
        Vote { granted, health: self.health }
    }

    /// Counts the response of `voter` to one of this host's claims.
    pub fn receive_vote(
        &mut self,
        claim: &Claim,
        voter: Ipv4Addr,
        vote: Vote,
        now: Mono,
    ) -> Vec<Action> {
        let Some(round) = self.rounds.get_mut(&claim.sent).filter(|_| vote.granted) else {
            return Vec::new();
        };
        round.votes.insert(voter);
        if vote.health > self.health {
            return self.resign(now);
        }
        Vec::from_iter(self.count(claim.sent, now))
    }

    fn next_claim(&self) -> Mono {
        if self.is_claiming {
            let interval =
                if self.held_until.is_some() { CLAIM_INTERVAL } else { CLAIM_INTERVAL / 2 };
            return Mono::from_origin(self.last_sent) + interval;
        }
        let vacant = self.promise.map_or(Mono::ZERO, |it| it.until).max(self.abstains_until);
        let vacant = vacant.max(self.defers_until);
        if self.health == Health::Healthy { vacant } else { vacant + DEGRADED_DELAY }
    }

    fn claim(&mut self, lease: Duration, now: Mono) -> Vec<Action> {
        // A claim replaces the previous one at the voters, so it must cover the address's current lifetime.
        let remaining = self.held_until.map_or(Duration::ZERO, |until| now.until(until));
        let claim = self.message(lease.max(remaining * 8 / 7), now);
        let deadline = now + claim.lease * 7 / 8;
        // For the same reason, late votes for earlier claims must not outlast this one.
        self.rounds.values_mut().for_each(|round| round.deadline = round.deadline.min(deadline));
        self.rounds.insert(claim.sent, Round { deadline, votes: [self.own].into(), is_won: false });
        self.is_claiming = true;
        self.count(claim.sent, now).into_iter().chain([Action::Send(claim)]).collect()
    }

    fn message(&mut self, lease: Duration, now: Mono) -> Claim {
        self.last_sent = now.since(Mono::ZERO).max(self.last_sent + Duration::from_nanos(1));
        let holding = self.is_holding(now);
        Claim { from: self.own, sent: self.last_sent, lease, holding, health: self.health }
    }

    /// Holds the address if the round has a majority. Exactly half is one if it includes the lowest address.
    fn count(&mut self, sent: Duration, now: Mono) -> Option<Action> {
        let round = self.rounds.get_mut(&sent).filter(|round| !round.is_won)?;
        let tiebreak = usize::from(round.votes.first() == self.voters.first());
        if round.votes.len() * 2 + tiebreak <= self.voters.len() {
            return None;
        }
        round.is_won = true;
        let remaining = now.until(round.deadline);
        self.hold(remaining, now)
    }

    /// The kernel counts lifetimes in whole seconds. A lifetime is never shortened.
    fn hold(&mut self, at_most: Duration, now: Mono) -> Option<Action> {
        let seconds = u32::try_from(at_most.as_secs()).ok().filter(|seconds| *seconds > 0)?;
        let until = now + Duration::from_secs(seconds.into());
        if self.held_until.is_some_and(|held| held >= until) {
            return None;
        }
        self.held_until = Some(until);
        Some(Action::Hold { seconds })
    }

    fn withdraw(&mut self, now: Mono) {
        if std::mem::take(&mut self.is_claiming) {
            self.rounds.clear();
            self.owes_release = true;
            self.promise = Some(Promise { to: self.own, sent: self.last_sent, until: now });
        }
    }
}
