//! The hosts of a plan: what each has left, and whether it accepts a job. Hosts are numbered, so that ranking
//! thousands of them compares numbers and not texts.

use std::collections::{BTreeMap, BTreeSet};

use kit_clock::Mono;
use kit_ids::HostId;
use kit_units::Bytes;

use crate::{Host, HostState, Policy, Process, Reservation, Snapshot};

/// All hosts of a snapshot, each under a number.
#[derive(Debug)]
pub(crate) struct Fleet<'a> {
    entries: Vec<HostEntry<'a>>,
    numbers: BTreeMap<&'a HostId, usize>,
    /// The serving hosts, the least loaded first. Made when the first job is to be placed.
    order: Option<BTreeSet<LoadOrder>>,
}

/// The sort key of serving hosts: smaller is less loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LoadOrder {
    load: u64,
    /// Jobs that reserve nothing spread too.
    jobs: u32,
    tie_breaker: u64,
    number: usize,
}

/// The load of a host that is full.
const FULL: u64 = 1 << 20;

/// One host and what is reserved of it so far.
#[derive(Debug)]
pub(crate) struct HostEntry<'a> {
    pub(crate) id: &'a HostId,
    host: &'a Host,
    pub(crate) availability: HostAvailability,
    used: Reservation,
    jobs: u32,
    /// Breaks ties between equally good hosts.
    tie_breaker: u64,
}

/// A host's state at the time of the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HostAvailability {
    Serving,
    Draining,
    /// Does not answer, and is not lost yet: its jobs count, and it gets no new ones.
    Unresponsive,
    Lost,
}

impl<'a> Fleet<'a> {
    pub(crate) fn new(snapshot: &'a Snapshot, policy: &Policy, now: Mono) -> Self {
        let entries: Vec<HostEntry<'a>> = snapshot
            .hosts
            .iter()
            .map(|(id, host)| HostEntry {
                id,
                host,
                availability: availability(host.state, policy, now),
                used: Reservation::default(),
                jobs: 0,
                tie_breaker: mix(hash(id.as_str())),
            })
            .collect();
        let numbers =
            entries.iter().enumerate().map(|(number, entry)| (entry.id, number)).collect();
        let mut fleet = Self { entries, numbers, order: None };
        for entry in &mut fleet.entries {
            for reservation in snapshot.omitted.get(entry.id).into_iter().flatten() {
                entry.add(*reservation);
            }
        }
        fleet
    }

    /// When the next unresponsive host counts as lost.
    pub(crate) fn next_loss(&self, policy: &Policy) -> Option<Mono> {
        let unresponsive = self
            .entries
            .iter()
            .filter(|entry| entry.availability == HostAvailability::Unresponsive);
        let lost_at = unresponsive.filter_map(|entry| match entry.host.state {
            HostState::Unresponsive { since } => Some(since + policy.lost_after),
            HostState::Serving | HostState::Draining | HostState::Left { .. } => None,
        });
        lost_at.min()
    }

    /// Since when a known host has been unavailable.
    pub(crate) fn down_since(&self, host: &HostId) -> Option<Mono> {
        match self.entries[self.number(host)?].host.state {
            HostState::Unresponsive { since } | HostState::Left { since } => Some(since),
            HostState::Serving | HostState::Draining => None,
        }
    }

    pub(crate) fn number(&self, host: &HostId) -> Option<usize> {
        self.numbers.get(host).copied()
    }

    pub(crate) fn entry(&self, number: usize) -> &HostEntry<'a> {
        &self.entries[number]
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (usize, &HostEntry<'a>)> {
        self.entries.iter().enumerate()
    }

    /// A host that is not known counts as lost.
    pub(crate) fn availability(&self, host: &HostId) -> HostAvailability {
        self.number(host).map_or(HostAvailability::Lost, |number| self.entries[number].availability)
    }

    /// The serving hosts, the least loaded first.
    pub(crate) fn least_loaded(&mut self) -> impl Iterator<Item = (usize, &HostEntry<'a>)> {
        let entries = &self.entries;
        let order = self.order.get_or_insert_with(|| {
            let serving = entries.iter().enumerate();
            let serving =
                serving.filter(|(_, entry)| entry.availability == HostAvailability::Serving);
            serving.map(|(number, entry)| entry.load_order(number)).collect()
        });
        order.iter().map(|place| (place.number, &entries[place.number]))
    }

    pub(crate) fn reserve(&mut self, number: usize, reservation: Reservation) {
        let entry = &mut self.entries[number];
        let before = entry.load_order(number);
        entry.add(reservation);
        let after = entry.load_order(number);
        if let Some(order) = &mut self.order
            && order.remove(&before)
        {
            order.insert(after);
        }
    }

    /// Counts a job that exists already. To be called before the first [`reserve`](Self::reserve).
    pub(crate) fn add_existing(&mut self, number: usize, reservation: Reservation) {
        debug_assert!(self.order.is_none(), "existing jobs are counted before new ones are placed");
        self.entries[number].add(reservation);
    }
}

impl HostEntry<'_> {
    pub(crate) fn has_tags(&self, process: &Process) -> bool {
        process.tags.iter().all(|(key, value)| self.host.tags.get(key) == Some(value))
    }

    /// Whether a job of this type may be started here, room aside.
    pub(crate) fn takes(&self, process: &Process) -> bool {
        self.availability == HostAvailability::Serving && self.has_tags(process)
    }

    /// Memory that no job has reserved.
    pub(crate) fn free(&self) -> Bytes {
        Bytes(self.host.capacity.memory.0.saturating_sub(self.used.memory.0))
    }

    /// Whether a job fits. Only memory decides: processors are shared.
    pub(crate) fn has_room(&self, wanted: Reservation) -> bool {
        wanted.memory <= self.free()
    }

    /// Whether a job fits once another one with the reservation `gone` has ended.
    pub(crate) fn has_room_without(&self, gone: Reservation, wanted: Reservation) -> bool {
        wanted.memory.0 <= self.free().0.saturating_add(gone.memory.0)
    }

    /// How full the host is, by its scarcer resource.
    pub(crate) fn load(&self) -> u64 {
        let part = |used: u64, of: u64| {
            u64::try_from(u128::from(used) * u128::from(FULL) / u128::from(of.max(1)))
                .unwrap_or(u64::MAX)
        };
        let (used, of) = (self.used, self.host.capacity);
        part(used.memory.0, of.memory.0).max(part(used.cpu.0, of.cpu.0))
    }

    pub(crate) fn jobs(&self) -> u32 {
        self.jobs
    }

    pub(crate) fn tie_breaker(&self) -> u64 {
        self.tie_breaker
    }

    fn add(&mut self, reservation: Reservation) {
        self.used.memory.0 = self.used.memory.0.saturating_add(reservation.memory.0);
        self.used.cpu.0 = self.used.cpu.0.saturating_add(reservation.cpu.0);
        self.jobs = self.jobs.saturating_add(1);
    }

    fn load_order(&self, number: usize) -> LoadOrder {
        LoadOrder { load: self.load(), jobs: self.jobs, tie_breaker: self.tie_breaker, number }
    }
}

fn availability(state: HostState, policy: &Policy, now: Mono) -> HostAvailability {
    match state {
        HostState::Serving => HostAvailability::Serving,
        HostState::Draining => HostAvailability::Draining,
        HostState::Unresponsive { since } if now.since(since) >= policy.lost_after => {
            HostAvailability::Lost
        }
        HostState::Unresponsive { .. } => HostAvailability::Unresponsive,
        HostState::Left { .. } => HostAvailability::Lost,
    }
}

/// FNV-1a. Any hash does that spreads evenly and is the same on every machine.
fn hash(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |sum, byte| {
        (sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// The finishing step of splitmix64.
fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
