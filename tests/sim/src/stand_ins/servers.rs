//! Volumes and their servers. A replica gets its upstream's whole log in one step.

use std::collections::BTreeSet;

use kit_clock::Wall;
use sirenia::{
    Acknowledge, Config, Configuration, Database, Effect, Event, Instance, Member, Mode, Peer,
    PeerId, Setup,
};

use super::World;

#[derive(Debug, Default)]
pub(super) struct Volume {
    pub(super) host: usize,
    pub(super) used: u64,
    pub(super) is_decommissioned: bool,
    generation: u64,
    origin: String,
    /// The writes in their order; `None` if it has no data.
    log: Option<Vec<u64>>,
}

impl Volume {
    pub(super) fn has(&self, write: Option<u64>) -> bool {
        write.is_none_or(|write| {
            self.log.as_ref().is_some_and(|log| log.binary_search(&write).is_ok())
        })
    }
}

/// A job, which is the peer of its volume.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) job: u64,
    pub(super) volume: usize,
    pub(super) created: u64,
    registers_at: u64,
    /// `None` while it starts.
    pub(super) peer: Option<Peer>,
    configuration: Option<Configuration>,
    /// The upstream whose log it received in the last step.
    copied: Option<usize>,
}

impl Server {
    fn mode(&self) -> &Mode {
        self.configuration.as_ref().map_or(&Mode::Stopped, |configuration| &configuration.mode)
    }

    fn member(&self) -> Member {
        Member { peer: peer_id(self.volume), instance: self.job.to_string() }
    }
}

fn peer_id(volume: usize) -> PeerId {
    PeerId::new(format!("v{volume}"))
}

pub(super) fn volume_of(member: &Member) -> usize {
    member.peer.as_str()[1..].parse().expect("a peer of this run")
}

impl World {
    /// The volume of the primary according to discoverd.
    pub(super) fn primary(&self) -> Option<usize> {
        self.state.1.as_ref().map(|state| volume_of(&state.primary))
    }

    pub(super) fn is_up(&self, volume: usize) -> bool {
        self.hosts[self.volumes[volume].host].is_none()
    }

    pub(super) fn create_volume(&mut self, host: usize) -> usize {
        self.volumes.push(Volume { host, ..Volume::default() });
        self.volumes.len() - 1
    }

    pub(super) fn start_server(&mut self, volume: usize) {
        assert!(self.servers.iter().all(|server| server.volume != volume), "v{volume} is shared");
        self.jobs_started += 1;
        self.volumes[volume].used = self.now;
        self.servers.push(Server {
            job: self.jobs_started,
            volume,
            created: self.now,
            registers_at: self.now + self.random.number() % 5,
            peer: None,
            configuration: None,
            copied: None,
        });
    }

    pub(super) fn stop_server(&mut self, volume: usize) {
        self.servers.retain(|server| server.volume != volume);
        self.volumes[volume].used = self.now;
    }

    fn running(&self) -> impl Iterator<Item = &Server> {
        let has_started = |server: &&Server| server.registers_at <= self.now;
        self.servers.iter().filter(has_started).filter(|server| self.is_up(server.volume))
    }

    pub(super) fn run_servers(&mut self) {
        let running: BTreeSet<_> = self.running().map(|server| server.job).collect();
        for at in 0..self.servers.len() {
            if running.contains(&self.servers[at].job) {
                self.drive(at);
                self.run_database(at);
            }
        }
    }

    fn is_online(&self, server: &Server) -> bool {
        *server.mode() != Mode::Stopped && self.volumes[server.volume].log.is_some()
    }

    fn host_name(&self, server: &Server) -> Option<String> {
        Some(self.volumes[server.volume].host.to_string())
    }

    /// What a driver tells its peer.
    fn events(&self, server: &Server) -> [Event; 3] {
        let (log, online) = (self.volumes[server.volume].log.as_ref(), self.is_online(server));
        let copies = self.running().filter(|other| other.copied == Some(server.volume));
        let database = Database {
            configuration: server.configuration.as_ref().map_or(0, |it| it.number),
            has_data: log.is_some(),
            online,
            position: log.filter(|_| online).map(|log| log.len() as u64),
            copies: copies.map(|other| peer_id(other.volume)).collect(),
        };
        let peers = self.running().map(|other| Instance {
            member: other.member(),
            host: self.host_name(other),
            ready: self.is_online(other),
        });
        let (index, state) = self.state.clone();
        [
            Event::DatabaseReported(database),
            Event::StateRead { index, state },
            Event::PeersChanged(peers.collect()),
        ]
    }

    fn drive(&mut self, at: usize) {
        let mono = self.mono();
        let mut peer = self.servers[at].peer.take().unwrap_or_else(|| {
            let server = &self.servers[at];
            let volume = &self.volumes[server.volume];
            Peer::new(Config {
                me: server.member(),
                host: self.host_name(server),
                setup: Setup::Growing,
                generation: volume.generation,
                has_data: false,
                origin: volume.origin.clone(),
            })
        });
        for event in self.events(&self.servers[at]) {
            peer.handle(event, mono, Wall::EPOCH);
        }
        while let Some(effect) = peer.poll_effect() {
            match effect {
                Effect::Configure(configuration) => self.configure(at, configuration),
                Effect::WriteState { expected, state } if expected == self.state.0 => {
                    self.state = (expected + 1, Some(state));
                    peer.handle(Event::StateWritten { index: expected + 1 }, mono, Wall::EPOCH);
                }
                Effect::WriteState { .. } => peer.handle(Event::WriteRefused, mono, Wall::EPOCH),
                Effect::ReadState => {}
            }
        }
        self.servers[at].peer = Some(peer);
    }

    fn configure(&mut self, at: usize, configuration: Configuration) {
        let number = self.servers[at].volume;
        self.note(format_args!("v{number}: {configuration:?}"));
        let volume = &mut self.volumes[number];
        volume.generation = configuration.generation;
        volume.origin.clone_from(&configuration.origin);
        (self.servers[at].configuration, self.servers[at].copied) = (Some(configuration), None);
    }

    fn run_database(&mut self, at: usize) {
        let own = self.servers[at].volume;
        match self.servers[at].mode().clone() {
            Mode::Stopped | Mode::Detached => {}
            Mode::Standby { upstream } => {
                let from = volume_of(&upstream);
                let is_up =
                    self.running().any(|other| other.volume == from && self.is_online(other));
                if is_up {
                    self.volumes[own].log = self.volumes[from].log.clone();
                }
                self.servers[at].copied = is_up.then_some(from);
            }
            Mode::Primary { acknowledge, writable } => {
                assert!(self.volumes[own].has(self.acknowledged), "v{own} leads without the data");
                let log = self.volumes[own].log.get_or_insert_default();
                if writable {
                    log.push(self.now);
                    self.acknowledge(own, &acknowledge);
                }
            }
        }
    }

    fn acknowledge(&mut self, primary: usize, how: &Acknowledge) {
        if let Acknowledge::With(sync) = how {
            let sync = volume_of(sync);
            if !self.running().any(|other| other.volume == sync && other.copied == Some(primary)) {
                return;
            }
            self.volumes[sync].log = self.volumes[primary].log.clone();
        }
        self.acknowledged = Some(self.now);
    }
}
