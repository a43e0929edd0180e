//! The real planner places the servers of a database, and each runs the real [`Peer`](sirenia::Peer). Hosts lose
//! power for seconds or minutes, and restart their servers as new jobs. Sometimes an empty server has taken the
//! primary's place, as older schedulers left it. Time passes in steps of a second, and the network is reliable.
//!
//! At every moment:
//! - the primary has every acknowledged write;
//! - no plan starts a server on a new volume while all volumes with every write are on lost hosts;
//! - no plan stops the primary's server.
//!
//! Two minutes after all hosts have returned, the wanted number of servers runs and acknowledges writes.
//!
//! Finally all these hosts lose power, and an operator gives up their volumes and continues with an empty server.
//! When the hosts return, their volumes keep the data.

mod scheduler;
mod servers;

use std::time::Duration;

use kit_clock::{Mono, Wall};
use sirenia::{Request, State};

use self::servers::{Server, Volume};
use crate::{Random, Trace};

/// In seconds, as all times of this model.
const FAULT_PHASE: u64 = 600;
const RECOVERY_TIME: u64 = 120;

/// A host without power.
#[derive(Clone, Copy, Debug)]
struct Outage {
    since: u64,
    until: u64,
}

struct World {
    random: Random,
    trace: Trace,
    now: u64,
    wanted: u32,
    hosts: Vec<Option<Outage>>,
    volumes: Vec<Volume>,
    /// In the order of their start.
    servers: Vec<Server>,
    jobs_started: u64,
    /// The state in discoverd and its index.
    state: (u64, Option<State>),
    /// The last acknowledged write, which is named by its time.
    acknowledged: Option<u64>,
}

/// Runs the model with one seed and this number of servers.
pub fn run(servers: u32, seed: u64, trace: &Trace) {
    let mut random = Random::new(seed);
    let hosts = vec![None; (servers as usize).max(2) + random.below(2)];
    let mut world = World {
        random,
        trace: trace.clone(),
        now: 0,
        wanted: servers,
        hosts,
        volumes: Vec::new(),
        servers: Vec::new(),
        jobs_started: 0,
        state: (0, None),
        acknowledged: None,
    };
    world.settle();
    for _ in 0..FAULT_PHASE {
        world.inject_fault();
        world.step();
    }
    world.settle();
    world.give_up_the_data();
}

impl World {
    fn mono(&self) -> Mono {
        Mono::from_origin(Duration::from_secs(self.now))
    }

    fn note(&self, what: std::fmt::Arguments<'_>) {
        self.trace.note(Duration::from_secs(self.now), what);
    }

    fn step(&mut self) {
        self.now += 1;
        for host in 0..self.hosts.len() {
            if self.hosts[host].is_some_and(|outage| outage.until <= self.now) {
                self.power_on(host);
            }
        }
        self.run_servers();
        self.schedule();
    }

    fn inject_fault(&mut self) {
        let host = self.random.below(self.hosts.len());
        match self.random.below(400) {
            0..5 => {
                let seconds = 1 + self.random.number() % 200;
                self.power_off(host, self.now + seconds);
            }
            5 => self.displace_primary(host),
            _ => {}
        }
    }

    fn power_off(&mut self, host: usize, until: u64) {
        self.note(format_args!("host{host} loses power"));
        self.hosts[host].get_or_insert(Outage { since: self.now, until });
    }

    fn power_on(&mut self, host: usize) {
        self.note(format_args!("host{host} returns"));
        self.hosts[host] = None;
        let volumes = self.servers.iter().map(|server| server.volume);
        let here: Vec<_> = volumes.filter(|volume| self.volumes[*volume].host == host).collect();
        for volume in here {
            self.stop_server(volume);
            self.start_server(volume);
        }
    }

    fn displace_primary(&mut self, host: usize) {
        let Some(primary) = self.primary().filter(|primary| self.is_up(*primary)) else { return };
        if self.hosts[host].is_none() && self.servers.iter().any(|server| server.volume == primary)
        {
            self.note(format_args!("an empty server on host{host} displaces v{primary}"));
            self.stop_server(primary);
            let empty = self.create_volume(host);
            self.start_server(empty);
        }
    }

    fn settle(&mut self) {
        for outage in self.hosts.iter_mut().flatten() {
            outage.until = self.now;
        }
        (0..RECOVERY_TIME).for_each(|_| self.step());
        assert_eq!(self.servers.len(), self.wanted as usize, "the wanted servers run");
        assert_eq!(self.acknowledged, Some(self.now), "writes are acknowledged: {:?}", self.state);
    }

    fn give_up_the_data(&mut self) {
        let (primary, last_write) = (self.primary().expect("a primary"), self.acknowledged.take());
        (0..self.hosts.len()).for_each(|host| self.power_off(host, u64::MAX));
        self.volumes.iter_mut().for_each(|volume| volume.is_decommissioned = true);
        self.hosts.push(None);
        (0..RECOVERY_TIME).for_each(|_| self.step());
        let (mono, empty) = (self.mono(), self.servers.last_mut().expect("an empty server"));
        let peer = empty.peer.as_mut().expect("the empty server runs");
        assert_eq!(peer.request(Request::Alone { accept_loss: true }, mono, Wall::EPOCH), Ok(()));
        self.step();
        // With more places, the returning servers are not surplus.
        self.wanted *= 2;
        self.settle();
        assert!(self.volumes[primary].has(last_write), "v{primary} was overwritten");
    }
}
