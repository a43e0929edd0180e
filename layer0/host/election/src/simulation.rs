//! Elections over a faulty network, with a model of the kernel's address lifetime. Every step checks that at most one host
//! has the address. The constructor's seed determines delays, losses, and the offset and drift of each clock.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use kit_clock::Mono;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::{Action, Claim, Election, Health, Vote};

/// All times are in milliseconds.
const STEP: u64 = 10;
/// How late the kernel may remove an expired address.
const KERNEL_DELAY: u64 = 250;

#[derive(Clone, Copy, Debug)]
enum Fault {
    PowerOff,
    /// `kill -9` of the daemon.
    Kill,
    /// SIGTERM, before a restart.
    Stop,
    Start,
    Freeze,
    Thaw,
    /// Moves the host to the other side of a partition.
    Cut,
    Health(Health),
    /// Sets the longest delay of messages.
    Delay(u64),
    /// Sets the percentage of lost messages.
    Loss(u64),
}

#[derive(Debug)]
struct Host {
    daemon: Option<Election>,
    health: Health,
    /// The clock's origin, and its speed in thousandths.
    clock: (u64, u64),
    /// When the address's lifetime ends.
    expires: Option<u64>,
    /// When a stopping daemon exits.
    exits: Option<u64>,
    is_frozen: bool,
    is_cut: bool,
}

#[derive(Debug)]
struct Message {
    from: usize,
    to: usize,
    claim: Claim,
    vote: Option<Vote>,
}

#[derive(Debug)]
struct World {
    now: u64,
    seed: u64,
    hosts: Vec<Host>,
    in_flight: BTreeMap<u64, Vec<Message>>,
    delay: u64,
    loss: u64,
    /// The total time without a holder.
    vacant: u64,
    /// Until when a lease for a restart may be in force.
    restart_lease_ends: u64,
}

fn ip(index: usize) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, u8::try_from(index).unwrap() + 1)
}

impl World {
    /// Hosts that have elected a holder.
    fn new(count: usize, seed: u64) -> Self {
        let (hosts, in_flight) = Default::default();
        let mut world = Self {
            now: 0,
            seed,
            hosts,
            in_flight,
            delay: 20,
            loss: 0,
            vacant: 0,
            restart_lease_ends: 0,
        };
        for _ in 0..count {
            let clock = (world.random(1_000_000_000), 995 + world.random(11));
            world.hosts.push(Host {
                daemon: None,
                health: Health::Healthy,
                clock,
                expires: None,
                exits: None,
                is_frozen: false,
                is_cut: false,
            });
        }
        (0..count).for_each(|index| world.inject(index, Fault::Start));
        world.run(4000);
        world.vacant = 0;
        world
    }

    fn random(&mut self, below: u64) -> u64 {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.seed >> 33) % below
    }

    fn clock(&self, index: usize) -> Mono {
        let (origin, speed) = self.hosts[index].clock;
        Mono::from_origin(Duration::from_micros(origin * 1000 + self.now * speed))
    }

    fn holder(&self) -> Option<usize> {
        self.hosts.iter().position(|host| host.expires.is_some())
    }

    fn inject(&mut self, index: usize, fault: Fault) {
        let (clock, now) = (self.clock(index), self.now);
        let voters: BTreeSet<_> = (0..self.hosts.len()).map(ip).collect();
        let host = &mut self.hosts[index];
        match fault {
            Fault::PowerOff => (host.daemon, host.expires, host.exits) = (None, None, None),
            Fault::Kill => (host.daemon, host.exits) = (None, None),
            Fault::Stop if host.daemon.is_some() && host.exits.is_none() => {
                host.exits = Some(now + 200);
                self.restart_lease_ends = now + 31_000;
                self.call(index, Election::prepare_restart);
            }
            // A voter that restarts forgets a lease for a restart: the documented exception.
            Fault::Start if host.daemon.is_none() => {
                if host.expires.is_none() && now < self.restart_lease_ends {
                    return;
                }
                host.daemon = Some(Election::new(ip(index), voters, clock));
                host.is_frozen = false;
                if let Some(expires) = host.expires {
                    let remaining = Duration::from_millis(expires.saturating_sub(now));
                    self.call(index, |election, now| election.resume(remaining, now));
                }
            }
            Fault::Stop | Fault::Start => {}
            Fault::Freeze => host.is_frozen = true,
            Fault::Thaw => host.is_frozen = false,
            Fault::Cut => host.is_cut = !host.is_cut,
            Fault::Health(health) => host.health = health,
            Fault::Delay(delay) => self.delay = delay,
            Fault::Loss(loss) => self.loss = loss,
        }
    }

    fn call(&mut self, index: usize, event: impl FnOnce(&mut Election, Mono) -> Vec<Action>) {
        let clock = self.clock(index);
        let Some(daemon) = &mut self.hosts[index].daemon else { return };
        for action in event(daemon, clock) {
            let host = &mut self.hosts[index];
            match action {
                Action::Hold { seconds } => {
                    host.expires = Some(self.now + u64::from(seconds) * 1_000_000 / host.clock.1);
                }
                Action::Remove => host.expires = None,
                Action::Send(claim) => {
                    for to in (0..self.hosts.len()).filter(|to| *to != index) {
                        self.send(Message { from: index, to, claim, vote: None });
                    }
                }
            }
            let holders = self.hosts.iter().filter(|host| host.expires.is_some());
            assert!(holders.count() <= 1, "two holders at {}: {:#?}", self.now, self.hosts);
        }
    }

    fn send(&mut self, message: Message) {
        let is_cut = self.hosts[message.from].is_cut != self.hosts[message.to].is_cut;
        if !is_cut && self.random(100) >= self.loss {
            let arrives = self.now + STEP + self.random(self.delay) / STEP * STEP;
            self.in_flight.entry(arrives).or_default().push(message);
        }
    }

    fn deliver(&mut self, message: Message) {
        let Message { from, to, claim, vote } = message;
        let clock = self.clock(to);
        if self.hosts[to].is_frozen {
            self.in_flight.entry(self.now + 500).or_default().push(message);
        } else if let Some(vote) = vote {
            self.call(to, |election, now| election.receive_vote(&claim, ip(from), vote, now));
        } else if let Some(daemon) = &mut self.hosts[to].daemon {
            let vote = Some(daemon.receive_claim(&claim, clock));
            self.send(Message { from: to, to: from, claim, vote });
        }
    }

    fn run(&mut self, span: u64) {
        for _ in 0..span / STEP {
            self.now += STEP;
            let now = self.now;
            for host in &mut self.hosts {
                host.expires.take_if(|expires| *expires + KERNEL_DELAY <= now);
                if host.exits.take_if(|exits| *exits <= now).is_some() {
                    host.daemon = None;
                }
            }
            for message in self.in_flight.remove(&now).unwrap_or_default() {
                self.deliver(message);
            }
            for index in 0..self.hosts.len() {
                let Host { health, clock, is_frozen, exits, .. } = self.hosts[index];
                if !is_frozen && exits.is_none() && (now + clock.0) % 50 < STEP {
                    self.call(index, |election, now| election.tick(health, now));
                }
            }
            self.vacant += if self.holder().is_none() { STEP } else { 0 };
        }
    }
}

fn faults() -> impl Strategy<Value = Fault> {
    let simple = [Fault::PowerOff, Fault::Kill, Fault::Stop, Fault::Freeze, Fault::Cut];
    let healths = [Health::Down, Health::Degraded, Health::Healthy, Health::Healthy];
    prop_oneof![
        5 => prop::sample::select(simple.to_vec()),
        6 => prop::sample::select(vec![Fault::Start, Fault::Start, Fault::Thaw]),
        3 => prop::sample::select(healths.to_vec()).prop_map(Fault::Health),
        1 => prop::sample::select(vec![20_u64, 300, 1000, 4000]).prop_map(Fault::Delay),
        1 => prop::sample::select(vec![0_u64, 10, 60]).prop_map(Fault::Loss),
    ]
}

proptest! {
    // `script/soak floating-ip` runs more cases, with a random seed.
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(35), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn there_is_never_a_second_holder_and_one_is_elected_after_the_faults(
        count in 1_usize..=6,
        seed: u64,
        events in prop::collection::vec((0_usize..9, faults(), 0_u64..2500), 0..60),
    ) {
        let mut world = World::new(count, seed);
        for (index, fault, pause) in events {
            // Faults of the holder are the interesting ones.
            let index = world.holder().filter(|_| index >= 6).unwrap_or(index % count);
            world.inject(index, fault);
            world.run(pause);
        }
        (world.delay, world.loss) = (20, 0);
        for host in &mut world.hosts {
            (host.health, host.is_frozen, host.is_cut) = (Health::Healthy, false, false);
        }
        world.run(32_000);
        (0..count).for_each(|index| world.inject(index, Fault::Start));
        world.run(8000);
        let (holder, vacant) = (world.holder(), world.vacant);
        world.run(5000);
        prop_assert!(holder.is_some() && (world.holder(), world.vacant) == (holder, vacant));
    }

    #[test]
    fn the_address_moves_within_three_seconds_and_does_not_move_back(
        count in 3_usize..=7,
        seed: u64,
        fault in prop::sample::select(vec![Fault::PowerOff, Fault::Kill, Fault::Freeze, Fault::Cut]),
    ) {
        let mut world = World::new(count, seed);
        let old = world.holder().unwrap();
        world.inject(old, fault);
        world.run(2990);
        let new = world.holder();
        prop_assert!(new.is_some_and(|new| new != old));
        (world.hosts[old].is_frozen, world.hosts[old].is_cut, world.vacant) = (false, false, 0);
        world.inject(old, Fault::Start);
        world.run(10_000);
        prop_assert_eq!((world.holder(), world.vacant), (new, 0));
    }

    #[test]
    fn restarts_of_one_daemon_at_a_time_do_not_interrupt(count in 3_usize..=5, seed: u64) {
        let mut world = World::new(count, seed);
        let holder = world.holder();
        for index in 0..count {
            world.inject(index, Fault::Stop);
            world.run(20_000);
            world.restart_lease_ends = 0;
            world.inject(index, Fault::Start);
            world.run(5000);
        }
        prop_assert_eq!((world.holder(), world.vacant), (holder, 0));
    }

    #[test]
    fn a_holder_resigns_only_for_a_healthier_host(seed: u64) {
        let mut world = World::new(3, seed);
        let old = world.holder().unwrap();
        for index in [(old + 1) % 3, (old + 2) % 3, old] {
            world.inject(index, Fault::Health(Health::Down));
            world.run(2000);
        }
        prop_assert_eq!((world.holder(), world.vacant), (Some(old), 0));
        let (degraded, healthy) = ((old + 1) % 3, (old + 2) % 3);
        world.inject(degraded, Fault::Health(Health::Degraded));
        world.run(2000);
        prop_assert_eq!(world.holder(), Some(degraded));
        world.vacant = 0;
        world.inject(healthy, Fault::Health(Health::Healthy));
        world.run(1000);
        prop_assert_eq!(world.holder(), Some(healthy));
        prop_assert!(world.vacant <= 400, "{} ms without a holder", world.vacant);
    }
}

#[test]
fn a_minority_holds_nothing_and_the_lowest_address_breaks_a_tie() {
    for (count, off, is_held) in
        [(3, vec![0, 1], false), (2, vec![0], false), (2, vec![1], true), (4, vec![1, 2], true)]
    {
        let mut world = World::new(count, 1);
        off.iter().for_each(|index| world.inject(*index, Fault::PowerOff));
        world.run(10_000);
        assert_eq!(world.holder().is_some(), is_held, "{off:?} of {count} are off");
    }
}
