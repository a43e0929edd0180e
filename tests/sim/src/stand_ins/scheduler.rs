//! The loop around the planner. Its orders take effect at once.

use std::time::Duration;

use kit_clock::{Mono, Wall};
use kit_ids::{HostId, JobId, VolumeId};
use placement::{
    Database, Formation, FormationKey, Host, HostState, Job, JobState, Policy, Process, Snapshot,
    VolumeNeed, VolumeRole, VolumeState,
};

use super::World;
use super::servers::{Server, volume_of};

const PROCESS: &str = "db";
const PATH: &str = "/data";
/// Shorter than the defaults, so that stand-ins start within a run.
const POLICY: Policy = Policy {
    lost_after: Duration::from_secs(15),
    stand_in_after: Duration::from_secs(60),
    stable_after: Duration::from_secs(30),
};

impl World {
    pub(super) fn schedule(&mut self) {
        let mut snapshot = self.snapshot();
        for (key, process) in placement::databases_to_read(&snapshot, &POLICY, self.mono()) {
            snapshot.databases.insert((key.app, process), self.database());
        }
        let plan = placement::plan(&snapshot, &POLICY, self.mono());
        if !plan.steps.is_empty() {
            self.note(format_args!("{:?}", plan.steps));
        }
        for stop in plan.stops() {
            let server = self.servers.iter().find(|server| self.job_id(server) == stop.job);
            let volume = server.expect("a job of the snapshot").volume;
            assert_ne!(Some(volume), self.primary(), "the primary's server is stopped");
            if self.is_up(volume) {
                self.stop_server(volume);
            }
        }
        for start in plan.starts() {
            let host = (0..self.hosts.len()).find(|host| host_id(*host) == start.host);
            let is_given = |volume: &usize| start.volumes[0].existing == Some(volume_id(*volume));
            let volume = (0..self.volumes.len()).find(is_given).unwrap_or_else(|| {
                assert!(self.is_data_available(), "a stand-in has no server to copy from");
                self.create_volume(host.expect("a host of the snapshot"))
            });
            self.start_server(volume);
        }
    }

    fn is_data_available(&self) -> bool {
        let mut available = self.volumes.iter().filter(|volume| {
            let outage = self.hosts[volume.host];
            outage.is_none_or(|outage| self.now - outage.since < POLICY.lost_after.as_secs())
        });
        self.acknowledged.is_none() || available.any(|volume| volume.has(self.acknowledged))
    }

    fn database(&self) -> Database {
        let roles = self.state.1.iter().flat_map(|state| {
            let sync = if state.synced { VolumeRole::Sync } else { VolumeRole::Replica };
            let replicas = state.asyncs.iter().chain(&state.deposed);
            let replicas = replicas.map(|member| (member, VolumeRole::Replica));
            let sync = state.sync.iter().map(move |member| (member, sync));
            replicas.chain(sync).chain([(&state.primary, VolumeRole::Primary)])
        });
        let roles = roles.map(|(member, role)| (volume_id(volume_of(member)), role));
        Database { read_at: wall(self.now), roles: roles.collect() }
    }

    fn snapshot(&self) -> Snapshot {
        let mut snapshot = Snapshot::default();
        for (number, outage) in self.hosts.iter().enumerate() {
            let state = outage.map_or(HostState::Serving, |outage| HostState::Unresponsive {
                since: Mono::from_origin(Duration::from_secs(outage.since)),
            });
            let host = Host { tags: [].into(), capacity: Default::default(), state };
            snapshot.hosts.insert(host_id(number), host);
        }
        let volumes = vec![VolumeNeed { path: PATH.to_owned(), delete_on_stop: false }];
        let process = Process {
            count: self.wanted,
            resurrect: true,
            replicated: true,
            volumes,
            ..Process::default()
        };
        let processes = [(PROCESS.into(), process)].into();
        snapshot.formations.insert(key(), Formation { processes, ..Formation::default() });
        snapshot.jobs = self.servers.iter().map(|server| self.job(server)).collect();
        for (number, volume) in self.volumes.iter().enumerate() {
            let state = match self.servers.iter().find(|server| server.volume == number) {
                _ if volume.is_decommissioned => VolumeState::Decommissioned,
                Some(server) => VolumeState::InUse(self.job_id(server)),
                None => VolumeState::Free,
            };
            let planned = placement::Volume {
                host: host_id(volume.host),
                formation: key(),
                process: PROCESS.into(),
                path: PATH.to_owned(),
                used: wall(volume.used),
                state,
            };
            snapshot.volumes.insert(volume_id(number), planned);
        }
        snapshot
    }

    fn job(&self, server: &Server) -> Job {
        Job {
            id: self.job_id(server),
            host: host_id(self.volumes[server.volume].host),
            formation: Some(key()),
            process: PROCESS.into(),
            state: if server.peer.is_some() { JobState::Running } else { JobState::Starting },
            number: 0,
            created: wall(server.created),
            reservation: Default::default(),
        }
    }

    fn job_id(&self, server: &Server) -> JobId {
        let host = self.volumes[server.volume].host;
        format!("host{host}-{:05}", server.job).parse().expect("a job's id")
    }
}

fn wall(seconds: u64) -> Wall {
    Wall::from_epoch(Duration::from_secs(seconds))
}

fn volume_id(number: usize) -> VolumeId {
    format!("0c000000-0000-4000-8000-{number:012}").parse().expect("a volume's id")
}

fn host_id(number: usize) -> HostId {
    format!("host{number}").parse().expect("a host's id")
}

fn key() -> FormationKey {
    FormationKey {
        app: "0a000000-0000-4000-8000-000000000001".parse().expect("an app's id"),
        release: "0b000000-0000-4000-8000-000000000001".parse().expect("a release's id"),
    }
}
