//! The state of the simulated controller, discoverd and hosts, the fate of each call, and events on the
//! hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use controller_api::{Artifact, ExpandedFormation, Job, JobState, ScaleRequest, Volume};
use host_api::{ActiveJob, HostClient, JobStatus};
use kit_clock::Wall;
use kit_ids::{HostId, JobId};
use kit_units::Bytes;

use super::daemon::Daemon;
use super::invariants::{BrokenRule, History};
use crate::cluster::DurableState;
use crate::{lineage, records};

const APP: &str = "0a000000-0000-4000-8000-000000000001";
/// The release that runs first, and its successor.
pub(super) const RELEASES: [&str; 2] =
    ["0b000000-0000-4000-8000-000000000001", "0b000000-0000-4000-8000-000000000002"];

/// Seconds without a heartbeat after which discoverd ends a host's registration.
const REGISTRATION_LEASE: u64 = 10;

#[derive(Debug)]
pub(super) struct SimulatedHost {
    pub(super) jobs: BTreeMap<JobId, ActiveJob>,
    pub(super) tags: BTreeMap<String, String>,
    pub(super) draining: bool,
    /// Does not answer any call.
    pub(super) unresponsive: bool,
    /// Since when it has not answered.
    silent_since: Option<u64>,
    /// Is registered in discoverd.
    pub(super) listed: bool,
    /// Refuses every job with this message.
    pub(super) refuses: Option<String>,
    /// Answers queries, but no orders.
    pub(super) hangs: bool,
    /// How long it takes to list its jobs, in real time.
    pub(super) latency: Option<Duration>,
    pub(super) memory: Bytes,
    /// The ids of its volumes.
    pub(super) volumes: BTreeSet<String>,
    pub(super) daemon: Daemon,
}

impl Default for SimulatedHost {
    fn default() -> Self {
        Self {
            jobs: BTreeMap::new(),
            tags: BTreeMap::new(),
            draining: false,
            unresponsive: false,
            silent_since: None,
            listed: true,
            refuses: None,
            hangs: false,
            latency: None,
            memory: Bytes::gib(8),
            volumes: BTreeSet::new(),
            daemon: Daemon::default(),
        }
    }
}

impl SimulatedHost {
    /// It does not answer any more. One that drains has ended its registration itself.
    fn fall_silent(&mut self, at: u64) {
        (self.unresponsive, self.silent_since) = (true, Some(at));
        self.listed &= !self.draining;
    }

    pub(super) fn alive(&self) -> usize {
        self.jobs.values().filter(|job| !job.status.has_ended()).count()
    }

    /// Whether a job that runs or awaits its restart has one of this job's volumes.
    pub(super) fn has_volumes_of(&self, job: &host_api::Job) -> bool {
        let is_guarded = self.daemon.broken_rule != Some(BrokenRule::PendingRestartIsHidden);
        let alive = self.jobs.values();
        let alive =
            alive.filter(|it| !it.status.has_ended() || (is_guarded && it.awaits_restart()));
        let mut held = alive.flat_map(|active| &active.job.config.volumes);
        held.any(|held| job.config.volumes.iter().any(|bound| bound.volume == held.volume))
    }

    /// Whether a job of another release than this job's is alive.
    pub(super) fn runs_other_release(&self, job: &host_api::Job) -> bool {
        let release = controller_api::META_RELEASE;
        let mut alive = self.jobs.values().filter(|active| !active.status.has_ended());
        alive.any(|active| active.job.meta(release) != job.meta(release))
    }

    /// Whether the job's memory fits, by the real host's rules.
    pub(super) fn has_room(&self, job: &host_api::Job) -> bool {
        let alive = self.jobs.values().filter(|active| lineage::is_live(active));
        let reserved: u64 =
            alive.map(|active| records::reservation(&active.job.resources).memory.0).sum();
        reserved + records::reservation(&job.resources).memory.0 <= self.memory.0
    }
}

#[derive(Debug)]
pub(super) struct World {
    /// The wanted number of jobs of the first release.
    pub(super) wanted: u32,
    /// The wanted number of jobs of the second release.
    pub(super) successors: u32,
    /// The instructions of a restart.
    pub(super) restart_step: Option<controller_api::RestartStep>,
    /// Changes each formation before the controller returns it.
    pub(super) edit_formation: fn(&mut ExpandedFormation),
    /// When each release was last scaled.
    asked: [u64; 2],
    /// Whether the controller still has the app.
    pub(super) app: AppState,
    /// Tags that the formation requires of its hosts.
    pub(super) tags: BTreeMap<String, String>,
    /// The formation's jobs have a volume with data.
    pub(super) keeps: bool,
    /// Which releases request the volume by name.
    pub(super) names_volume: [bool; 2],
    /// How often jobs of both releases had one volume at once.
    pub(super) overlaps: u32,
    /// The formation's jobs have a service in which none of them ever registers.
    pub(super) serves: bool,
    /// The number of the last write to each volume.
    written: BTreeMap<String, u64>,
    /// How often a job with data started without the latest data.
    pub(super) forgotten: u32,
    /// How often a volume was given to a second job.
    pub(super) shared: u32,
    /// Orders that a host did not answer.
    pub(super) unanswered: u32,
    pub(super) volumes: BTreeMap<String, Volume>,
    pub(super) request: Option<ScaleRequest>,
    pub(super) recorded: BTreeMap<String, Job>,
    pub(super) hosts: BTreeMap<HostId, SimulatedHost>,
    seed: u64,
    /// The percentage of calls whose request is lost, and the same for answers.
    pub(super) faults: u64,
    pub(super) stops_slowly: bool,
    /// The wanted number changes all the time between one and three.
    pub(super) scale_changes: bool,
    /// Calls until the scheduler dies.
    pub(super) calls_left: Option<u32>,
    pub(super) controller_unavailable: bool,
    /// Requests to the controller get neither a response nor an error.
    pub(super) controller_hangs: bool,
    /// How long the controller takes to list the changes, in real time.
    pub(super) read_latency: Option<Duration>,
    /// Another value invalidates the cursors, as a failover or a restore does.
    pub(super) database_epoch: u64,
    pub(super) feeds: super::feeds::Feeds,
    pub(super) discovery_unavailable: bool,
    /// Discoverd answers reads and cannot write.
    pub(super) no_quorum: bool,
    pub(super) durable: DurableState,
    /// Hosts that are real HTTP servers.
    pub(super) served: BTreeMap<HostId, HostClient>,
    /// What the routers report.
    pub(super) traffic: crate::cluster::Traffic,
    /// The latest time that each stopped job got for its open requests.
    pub(super) drains: BTreeMap<JobId, crate::cluster::DrainTimeouts>,
    /// Jobs that are told to stop keep running while the routers report requests for them.
    pub(super) waits_for_requests: bool,
    pub(super) latest_token: u64,
    pub(super) at: u64,
    pub(super) most_alive: usize,
    /// The percentage of seconds in which a job crashes.
    pub(super) crash_rate: u32,
    /// Seconds pass during calls to the controller.
    pub(super) controller_is_slow: bool,
    pub(super) history: History,
}

/// Whether the controller has the app.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AppState {
    Present,
    Deleted,
    /// The controller has lost all its data.
    Forgotten,
}

pub(super) enum CallOutcome {
    Delivered,
    RequestLost,
    AnswerLost,
}

impl World {
    pub(super) fn new(hosts: &[&str], wanted: u32, seed: u64) -> Self {
        let hosts = hosts
            .iter()
            .map(|host| (host.parse().expect("a host id"), SimulatedHost::default()))
            .collect();
        Self {
            wanted,
            successors: 0,
            traffic: crate::cluster::Traffic::default(),
            drains: BTreeMap::new(),
            waits_for_requests: false,
            restart_step: None,
            edit_formation: |_| {},
            asked: [1, 0],
            app: AppState::Present,
            tags: BTreeMap::new(),
            keeps: false,
            names_volume: [false; 2],
            overlaps: 0,
            serves: false,
            written: BTreeMap::new(),
            forgotten: 0,
            shared: 0,
            unanswered: 0,
            volumes: BTreeMap::new(),
            request: None,
            recorded: BTreeMap::new(),
            hosts,
            seed,
            faults: 0,
            stops_slowly: false,
            scale_changes: false,
            calls_left: None,
            controller_unavailable: false,
            controller_hangs: false,
            read_latency: None,
            database_epoch: 0,
            feeds: super::feeds::Feeds::default(),
            discovery_unavailable: false,
            no_quorum: false,
            durable: DurableState::default(),
            served: BTreeMap::new(),
            latest_token: 0,
            at: 1000,
            most_alive: 0,
            crash_rate: 0,
            controller_is_slow: false,
            history: History::default(),
        }
    }

    pub(super) fn draw(&mut self) -> u64 {
        self.seed = self
            .seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        self.seed >> 33
    }

    pub(super) fn below(&mut self, limit: u32) -> u32 {
        u32::try_from(self.draw() % u64::from(limit)).unwrap_or_default()
    }

    /// The controller reduces the count when it first learns that a job has completed.
    pub(super) fn note_completion(&mut self, job: &Job) {
        let known = job.uuid.as_ref().and_then(|uuid| self.recorded.get(uuid.as_str()));
        if job.completed && known.and_then(|job| job.state).is_some_and(JobState::is_active) {
            self.wanted = self.wanted.saturating_sub(1);
        }
    }

    pub(super) fn next_outcome(&mut self) -> CallOutcome {
        match &mut self.calls_left {
            Some(0) => return CallOutcome::RequestLost,
            Some(calls) => *calls -= 1,
            None => {}
        }
        match self.draw() % 100 {
            roll if roll < self.faults => CallOutcome::RequestLost,
            roll if roll < 2 * self.faults => CallOutcome::AnswerLost,
            _ => CallOutcome::Delivered,
        }
    }

    pub(super) fn alive(&self) -> usize {
        self.hosts.values().map(SimulatedHost::alive).sum()
    }

    /// One second passes on the hosts: starting jobs run, and jobs that were told to stop end sooner or
    /// later. The registrations of silent hosts end.
    pub(super) fn tick(&mut self) {
        self.at += 1;
        for host in self.hosts.values_mut() {
            host.listed &=
                host.silent_since.is_none_or(|since| self.at < since + REGISTRATION_LEASE);
        }
        let at = Wall::from_epoch(Duration::from_secs(self.at));
        if self.scale_changes {
            self.wanted = 1 + u32::try_from(self.draw() % 3).unwrap_or_default();
        }
        let ends = !self.stops_slowly || self.draw().is_multiple_of(3);
        for active in self.hosts.values_mut().flat_map(|host| host.jobs.values_mut()) {
            if active.status.has_ended() {
                continue;
            }
            if active.force_stop && ends {
                (active.status, active.ended_at) = (JobStatus::Done, at.into());
            } else if active.status == JobStatus::Starting {
                (active.status, active.started_at) = (JobStatus::Running, at.into());
            }
        }
        if self.crash_rate > 0 && self.below(100) < self.crash_rate {
            self.crash_one();
        }
        self.run_daemons();
        self.write();
        self.check_invariants();
    }

    /// Every running job writes to its volume. A starting one finds the last write, or its data is lost. The
    /// check works for apps with one job.
    fn write(&mut self) {
        let jobs = self.hosts.values().flat_map(|host| host.jobs.values());
        let running = jobs.filter(|active| active.status == JobStatus::Running);
        let bound = running.flat_map(|active| &active.job.config.volumes);
        for volume in bound.map(|bound| bound.volume.clone()).collect::<Vec<_>>() {
            let latest = self.written.values().copied().max().unwrap_or(0);
            let found = self.written.insert(volume, latest + 1).unwrap_or(0);
            self.forgotten += u32::from(found < latest);
        }
    }

    /// The controller's claim: the app's only volume gets the name, or a new one is created on `host`.
    pub(super) fn claim_volume(
        &mut self,
        app: &kit_ids::AppId,
        host: &HostId,
        new: &kit_ids::VolumeId,
    ) -> controller_api::ClaimedVolumes {
        if self.volumes.is_empty() {
            self.hosts.get_mut(host).expect("a host").volumes.insert(new.to_string());
            let volume = Volume {
                id: Some(new.clone()),
                app: Some(app.clone()),
                host_id: Some(host.clone()),
                state: Some(controller_api::VolumeState::Created),
                ..Volume::default()
            };
            self.volumes.insert(new.to_string(), volume);
        }
        let volume = self.volumes.values_mut().next().expect("a volume");
        "data".clone_into(&mut volume.name);
        controller_api::ClaimedVolumes {
            host: volume.host_id.clone().expect("a host"),
            volumes: [("/data".to_owned(), volume.id.clone().expect("an id"))].into(),
        }
    }

    /// Scales one release of the app.
    pub(super) fn scale(&mut self, release: usize, count: u32) {
        *(if release == 0 { &mut self.wanted } else { &mut self.successors }) = count;
        self.asked[release] = self.at;
    }

    /// The number of running jobs of a release.
    pub(super) fn running(&self, release: usize) -> usize {
        let jobs = self.hosts.values().flat_map(|host| host.jobs.values());
        let running = jobs.filter(|active| active.status == JobStatus::Running);
        let of_release = |active: &&ActiveJob| {
            active.job.meta(controller_api::META_RELEASE) == Some(RELEASES[release])
        };
        running.filter(of_release).count()
    }

    /// The volumes in the form in which the controller lists them.
    pub(super) fn listed_volumes(&self) -> Vec<Volume> {
        let listed = self.volumes.values().map(|volume| {
            let job = volume.job.as_ref().and_then(|job| self.recorded.get(job.as_str()));
            let used_at = volume.updated_at.max(job.and_then(|job| job.updated_at));
            let app_deleted = self.app == AppState::Deleted;
            Volume { used_at, app_deleted, ..volume.clone() }
        });
        listed.collect()
    }

    pub(super) fn now(&self) -> Option<controller_api::Timestamp> {
        Some(Wall::from_epoch(Duration::from_secs(self.at)).into())
    }

    /// Kills one running job at random.
    pub(super) fn crash_one(&mut self) {
        let running: Vec<JobId> = self
            .hosts
            .values()
            .flat_map(|host| host.jobs.iter().filter(|(_, job)| job.status == JobStatus::Running))
            .map(|(id, _)| id.clone())
            .collect();
        if running.is_empty() {
            return;
        }
        let pick = usize::try_from(self.draw()).unwrap_or_default() % running.len();
        let at = self.at;
        self.host(running[pick].host_part()).exit(&running[pick], Some(137), at);
    }

    pub(super) fn host(&mut self, name: &str) -> &mut SimulatedHost {
        self.hosts.entry(name.parse().expect("a host id")).or_default()
    }

    /// A power cut: the host does not answer, and its jobs exit.
    pub(super) fn cut_power(&mut self, name: &str) {
        let now = self.at;
        let host = self.host(name);
        host.fall_silent(now);
        host.power_off(now);
        self.check_invariants();
    }

    /// Replaces the host by a new machine of the same name with empty disks.
    pub(super) fn replace(&mut self, name: &str) {
        *self.host(name) = SimulatedHost::default();
    }

    /// Cuts the host off from the network. Its jobs continue to run.
    pub(super) fn cut_off(&mut self, name: &str) {
        let at = self.at;
        self.host(name).fall_silent(at);
    }

    pub(super) fn reconnect(&mut self, name: &str) {
        let at = self.at;
        let host = self.host(name);
        host.power_on(at);
        (host.unresponsive, host.silent_since, host.listed) = (false, None, true);
    }

    /// The reasons recorded for jobs that wait for a host.
    pub(super) fn reasons(&self) -> Vec<String> {
        let waits = |job: &&Job| job.state == Some(JobState::Pending) && job.host_id.is_none();
        let waiting = self.recorded.values().filter(waits);
        waiting.map(|job| job.host_error.clone().unwrap_or_default()).collect()
    }

    /// The formations that want jobs, and that of the platform, which always exists.
    pub(super) fn active(&self) -> Vec<ExpandedFormation> {
        let counts = [self.wanted, self.successors];
        let wanted = (0..2).filter(|release| self.app == AppState::Present && counts[*release] > 0);
        let platform = (self.app != AppState::Forgotten).then(platform);
        wanted.map(|release| self.formation(release)).chain(platform).collect()
    }

    pub(super) fn formation(&self, release: usize) -> ExpandedFormation {
        let volumes = match (self.keeps, self.names_volume[release]) {
            (_, true) => r#","volumes":[{"path":"/data","name":"data"}]"#,
            (true, false) => r#","volumes":[{"path":"/data"}]"#,
            (false, false) => "",
        };
        let service = if self.serves { r#","service":"demo-web""# } else { "" };
        let (id, count) = (RELEASES[release], [self.wanted, self.successors][release]);
        let json = format!(
            r#"{{"app":{{"id":"{APP}","name":"demo"}},"release":{{"id":"{id}","app_id":"{APP}",
            "processes":{{"web":{{"args":["/bin/web"]{volumes}{service}}}}}}},"processes":{{"web":{count}}}}}"#
        );
        let mut formation: ExpandedFormation = serde_json::from_str(&json).expect("a formation");
        formation.artifacts = vec![artifact()];
        formation.updated_at = Wall::from_epoch(Duration::from_secs(self.asked[release])).into();
        formation.restart_step = self.restart_step.clone();
        formation.pending_scale_request = self.request.clone();
        (self.edit_formation)(&mut formation);
        if !self.tags.is_empty() {
            formation.tags = [("web".to_owned(), self.tags.clone())].into();
        }
        formation
    }

    /// Starts a one-off job of the app on a host.
    pub(super) fn run_once(&mut self, host: &str) {
        let id = format!("{host}-0d000000-0000-4000-8000-000000000001");
        let json = format!(
            r#"{{"job":{{"id":"{id}","metadata":{{"flynn-controller.app":"{APP}",
            "flynn-controller.release":"{}"}},"config":{{"args":["/bin/once"]}}}},"host_id":"{host}"}}"#,
            RELEASES[0]
        );
        let active: ActiveJob = serde_json::from_str(&json).expect("an active job");
        self.host(host).jobs.insert(active.job.id.clone(), active);
    }
}

/// A job of the controller that an operator has stopped, as its host lists it.
pub(super) fn stopped_controller(host: &str) -> ActiveJob {
    let json = format!(
        r#"{{"job":{{"id":"{host}-0d000000-0000-4000-8000-0000000000ff","resurrect":true,"partition":"system",
        "metadata":{{"flynn-controller.app":"0a000000-0000-4000-8000-00000000000f",
        "flynn-controller.release":"0b000000-0000-4000-8000-00000000000f","flynn-controller.type":"web",
        "flynn-controller.formation":"true","flynn-system-critical":"true"}}}},
        "host_id":"{host}","force_stop":true}}"#
    );
    let active: ActiveJob = serde_json::from_str(&json).expect("an active job");
    ActiveJob { status: JobStatus::Done, ..active }
}

fn platform() -> ExpandedFormation {
    let json = r#"{"app":{"id":"0a000000-0000-4000-8000-00000000000f","name":"controller"},
        "release":{"id":"0b000000-0000-4000-8000-00000000000f"}}"#;
    serde_json::from_str(json).expect("a formation")
}

fn artifact() -> Artifact {
    let json = r#"{"id":"0c000000-0000-4000-8000-000000000001","type":"flynn","uri":"http://h/m","manifest":
        {"_type":"application/vnd.flynn.image.manifest.v1+json","entrypoints":{"_default":{"args":["/bin/web"]}},
        "rootfs":[{"platform":{"architecture":"amd64","os":"linux"},"layers":[{"id":"aa","type":
        "application/vnd.flynn.image.squashfs.v1","length":1,"hashes":{"sha512_256":"aa"}}]}]},
        "layer_url_template":"http://h/{id}"}"#;
    serde_json::from_str(json).expect("an artifact")
}
