//! The planner's input: the state of the cluster at one moment.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use kit_clock::{Mono, Wall};
use kit_ids::{AppId, HostId, JobId, ReleaseId, VolumeId};
use kit_units::{Bytes, Millicpu};

/// Hosts, formations, jobs and volumes at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Snapshot {
    /// Every known host, unresponsive ones included. A job on a host that is missing here counts as lost.
    pub hosts: BTreeMap<HostId, Host>,
    /// The desired state. Jobs of a formation that is missing here are left alone.
    pub formations: BTreeMap<FormationKey, Formation>,
    /// All jobs that run or were ordered. One-off jobs are included, because they use memory too.
    pub jobs: Vec<Job>,
    /// The reservations of further jobs, whose apps are left out of this snapshot.
    pub omitted: BTreeMap<HostId, Vec<Reservation>>,
    /// Volumes with data of formation jobs.
    pub volumes: BTreeMap<VolumeId, Volume>,
    /// The replicated databases that [`databases_to_read`](crate::databases_to_read) names. While one is missing, it
    /// gets no stand-in and keeps its surplus servers.
    pub databases: BTreeMap<(AppId, ProcessName), crate::Database>,
    /// Ended jobs whose replacement has not been started.
    pub retries: Vec<Retry>,
    /// Jobs that their hosts are about to restart, and that are [due to move](crate::is_due_to_move).
    pub failing: BTreeSet<JobId>,
    /// Hosts that refused a job, and until when they are not asked again.
    pub refusals: Vec<Refusal>,
    /// The open requests of healthy jobs. When a count falls, the jobs that are missing here are stopped first, and
    /// then the least busy ones.
    pub load: BTreeMap<JobId, u64>,
    /// The number of this snapshot; the plan has the same one.
    pub generation: u64,
}

/// Names a formation: one release of an app.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FormationKey {
    pub app: AppId,
    pub release: ReleaseId,
}

/// The name of a process type, such as `web`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProcessName(String);

impl ProcessName {
    /// The name as written in the release.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<&str> for ProcessName {
    fn from(name: &str) -> Self {
        Self(name.to_owned())
    }
}

impl fmt::Display for ProcessName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// What is reserved of a host for a job, whether the job uses it or not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reservation {
    pub memory: Bytes,
    /// Processor share. It is used to compare hosts and never keeps a job from being placed.
    pub cpu: Millicpu,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// Tags that an operator gave it.
    pub tags: BTreeMap<String, String>,
    /// What it can reserve for jobs in total.
    pub capacity: Reservation,
    /// Whether it can be used.
    pub state: HostState,
}

/// Whether a host can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostState {
    Serving,
    /// Accepts no new jobs. Its jobs are replaced elsewhere before they are stopped.
    Draining,
    /// Does not answer. It counts as lost after [`Policy::lost_after`](crate::Policy).
    Unresponsive {
        /// The later of its last answer and this scheduler's first complete view of the cluster.
        since: Mono,
    },
    /// Announced its shutdown and is gone, or was lost before. It counts as lost at once.
    Left {
        /// The same time as for an unresponsive host.
        since: Mono,
    },
}

/// The desired state of one release.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Formation {
    /// Whether the app is part of the platform. Such apps are planned first, so that other apps cannot take
    /// their memory.
    pub system: bool,
    /// Whether the last running jobs of the app are kept, whatever the counts say.
    pub critical: bool,
    /// When it was last scaled. Of an app's formations the one scaled last gets the data of a process type.
    pub scaled_at: Wall,
    /// The desired state by process type.
    pub processes: BTreeMap<ProcessName, Process>,
}

/// The desired state of one process type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Process {
    /// The number of jobs; per host if `omni`.
    pub count: u32,
    /// Runs on every host.
    pub omni: bool,
    /// Its jobs are restarted by their host, not by the scheduler.
    pub resurrect: bool,
    /// Its jobs are the servers of a replicated database: a job with a new volume copies all data.
    pub replicated: bool,
    /// Tags that a host must have.
    pub tags: BTreeMap<String, String>,
    /// What one job reserves of its host.
    pub reservation: Reservation,
    /// Volumes that each job needs for itself.
    pub volumes: Vec<VolumeNeed>,
    /// Where the volumes are that its jobs share with each other and with other jobs.
    pub shared: SharedVolumes,
    /// Why no host can run its image, in words for users. No job is started then.
    pub unrunnable: Option<String>,
}

/// The shared volumes of a process type, which are all on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SharedVolumes {
    #[default]
    None,
    /// None of them exists yet. The host of a start is then only a proposal: the controller decides where they are
    /// created, and a job that was planned for another host is planned again.
    New,
    /// This one exists, and so the others are on its host too.
    On { volume: VolumeId, host: HostId },
}

impl Process {
    /// Whether its jobs leave data behind that a replacement must get.
    pub fn keeps_data(&self) -> bool {
        self.shared != SharedVolumes::None || self.volumes.iter().any(|need| !need.delete_on_stop)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeNeed {
    /// The mount path. It also identifies the data for the next job.
    pub path: String,
    /// Whether it is deleted with its job.
    pub delete_on_stop: bool,
}

/// A job that runs or was ordered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// The job's id, which contains that of its host.
    pub id: JobId,
    /// The host that it runs on.
    pub host: HostId,
    /// Its formation; `None` for one-off jobs.
    pub formation: Option<FormationKey>,
    pub process: ProcessName,
    /// Its place in the life cycle.
    pub state: JobState,
    /// The number in its name, or 0. Of equally busy jobs, the one with the highest number is stopped first.
    pub number: u32,
    /// When it was created. Of jobs with the same number, the newest is stopped first.
    pub created: Wall,
    /// What it reserves of its host.
    pub reservation: Reservation,
}

/// A job's place in its life cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobState {
    /// It is recorded, and its host has not confirmed it.
    Intended,
    /// It ended, and its host is about to restart it.
    Resurrecting,
    /// Its host is starting it.
    Starting,
    /// It runs and, if it has a service, is registered there.
    Running,
    /// It was told to stop and may still run. It does not count towards the desired number, but keeps its
    /// memory, and is replaced only when its host reports its end.
    Stopping,
}

impl JobState {
    /// Whether it counts towards the desired number.
    pub fn counts(self) -> bool {
        match self {
            Self::Intended | Self::Resurrecting | Self::Starting | Self::Running => true,
            Self::Stopping => false,
        }
    }
}

/// A volume with data of an app's jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The host that has it.
    pub host: HostId,
    /// The app whose data it holds, and the release that it was created for. Later releases get it too.
    pub formation: FormationKey,
    /// The process type that uses it.
    pub process: ProcessName,
    /// The path where jobs mount it.
    pub path: String,
    /// When a job last used it. Of several free volumes the one with the latest data is used first.
    pub used: Wall,
    /// Whether a job may use it.
    pub state: VolumeState,
}

/// Whether a job may use a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeState {
    /// No job uses it.
    Free,
    /// This job uses it until its host reports the job's end.
    InUse(JobId),
    /// An operator took it out of service.
    Decommissioned,
}

/// An ended job that is to be replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retry {
    /// The formation that it belonged to.
    pub formation: FormationKey,
    pub process: ProcessName,
    /// The host that it ran on. Jobs of omni types are replaced there.
    pub host: HostId,
    /// How often the job and its predecessors have been restarted, the coming restart included.
    pub restarts: u32,
    /// The earliest time of the restart.
    pub not_before: Mono,
}

/// A host's refusal to run jobs of a process type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The host that refused.
    pub host: HostId,
    /// The formation that was refused.
    pub formation: FormationKey,
    /// The process type that was refused.
    pub process: ProcessName,
    /// The host's error message.
    pub why: String,
    /// When the host began to refuse such jobs.
    pub since: Mono,
    /// When the host is asked again.
    pub until: Mono,
}
