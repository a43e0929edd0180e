//! The result of planning: steps, and the reason for everything that is not done.

use std::collections::BTreeMap;
use std::fmt;

use kit_clock::Mono;
use kit_ids::{HostId, JobId, VolumeId};
use kit_units::Bytes;

use crate::{FormationKey, ProcessName};

/// The steps from the present jobs to the desired ones. Each step may be taken alone and in any order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// The generation of the snapshot that was planned.
    pub generation: u64,
    /// The steps to take, stops first.
    pub steps: Vec<Step>,
    /// Jobs that are wanted and cannot be placed now.
    pub unplaced: Vec<Unplaced>,
    /// Jobs that are no longer wanted and are not stopped.
    pub protected: Vec<ProtectedJobs>,
    /// Jobs on lost hosts. They no longer count.
    pub lost: Vec<JobId>,
    /// When the next unresponsive host counts as lost.
    pub next_loss: Option<Mono>,
}

impl Plan {
    /// The next time at which the plan changes without any event.
    pub fn next_due(&self) -> Option<Mono> {
        let waiting = self.unplaced.iter().filter_map(|unplaced| unplaced.reason.until());
        waiting.chain(self.next_loss).min()
    }

    /// The steps that start jobs.
    pub fn starts(&self) -> impl Iterator<Item = &Start> {
        self.steps.iter().filter_map(|step| match step {
            Step::Start(start) => Some(start),
            Step::Stop(_) => None,
        })
    }

    /// The steps that stop jobs.
    pub fn stops(&self) -> impl Iterator<Item = &Stop> {
        self.steps.iter().filter_map(|step| match step {
            Step::Stop(stop) => Some(stop),
            Step::Start(_) => None,
        })
    }
}

/// One change of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Start a new job.
    Start(Start),
    /// Stop a running job.
    Stop(Stop),
}

/// A job to start. The caller chooses and records its id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Start {
    /// The formation that the job belongs to.
    pub formation: FormationKey,
    pub process: ProcessName,
    /// The host that it starts on.
    pub host: HostId,
    /// How often the job and its predecessors have been restarted.
    pub restarts: u32,
    /// Its volumes, in the order of the process type's.
    pub volumes: Vec<VolumeUse>,
    /// Why it is started.
    pub reason: StartReason,
}

/// A volume of a job to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeUse {
    /// The path where it is mounted.
    pub path: String,
    /// The volume with the data, or `None` for a new one.
    pub existing: Option<VolumeId>,
    /// Whether it is deleted with the job.
    pub delete_on_stop: bool,
}

/// Why a job is started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartReason {
    /// Fewer jobs exist than wanted.
    Missing,
    /// It replaces a job that ended.
    Ended,
}

impl fmt::Display for StartReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "below the desired count",
            Self::Ended => "replaces a job that exited",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stop {
    pub job: JobId,
    /// The host that it runs on.
    pub host: HostId,
    /// Why it is stopped.
    pub reason: StopReason,
}

/// Why a job is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// More jobs exist than wanted.
    Surplus,
    /// Its host is draining, and enough jobs run elsewhere.
    Draining,
    /// Its host no longer has a tag that the process type requires.
    TagsChanged,
    /// A job of another release waits for its data.
    DataWanted,
    /// A user has restarted it.
    Restart,
    /// It keeps exiting on its host, and another host can take it.
    KeepsFailing,
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Surplus => "above the desired count",
            Self::Draining => "its host is draining",
            Self::TagsChanged => "its host no longer has the tags",
            Self::DataWanted => "a job of the next release needs its volume",
            Self::Restart => "it is being restarted",
            Self::KeepsFailing => "it keeps failing on its host",
        })
    }
}

/// Jobs that are wanted and cannot be placed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unplaced {
    /// The formation that wants them.
    pub formation: FormationKey,
    pub process: ProcessName,
    /// The number of jobs with this reason.
    pub count: u32,
    /// Why they cannot be placed.
    pub reason: UnplacedReason,
}

/// Why a job cannot be placed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnplacedReason {
    /// No host accepts jobs.
    NoHosts,
    /// No host can run its image, for this reason.
    Unrunnable(String),
    /// No host that accepts jobs has these tags.
    NoTags(BTreeMap<String, String>),
    /// No host with the tags has enough memory left.
    NoRoom {
        /// The memory that one job reserves.
        memory: Bytes,
        /// The host with the most memory left.
        roomiest: HostId,
        /// The memory left on that host.
        free: Bytes,
    },
    /// Every suitable host refused the job.
    Refused {
        /// One of the hosts that refused.
        host: HostId,
        /// The host's error message.
        why: String,
        /// When the first of them is asked again.
        until: Mono,
    },
    /// A job that was told to stop may still run. Another one would be one too many.
    StillStopping,
    /// It ended repeatedly and waits for its next restart.
    BackingOff {
        /// How often the job and its predecessors have been restarted.
        restarts: u32,
        /// When it is restarted next.
        until: Mono,
    },
    /// A release that was scaled later uses the data.
    DataInUse,
    /// It is a replica whose host is down and may return.
    AwaitingHost {
        /// The host that has its volume, or is to get it.
        host: HostId,
        /// When a stand-in starts on another host.
        until: Mono,
    },
    /// Its data is on a host that cannot take the job.
    DataOnHost {
        /// The volume with the data.
        volume: VolumeId,
        /// The host that has the volume.
        host: HostId,
        /// Why the host cannot take the job.
        problem: &'static str,
    },
}

impl UnplacedReason {
    /// Whether it only waits for other jobs of the app, which takes moments.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::StillStopping | Self::DataInUse)
    }

    /// When time alone may change it.
    pub fn until(&self) -> Option<Mono> {
        match self {
            Self::Refused { until, .. }
            | Self::BackingOff { until, .. }
            | Self::AwaitingHost { until, .. } => Some(*until),
            Self::NoHosts
            | Self::Unrunnable(_)
            | Self::NoTags(_)
            | Self::NoRoom { .. }
            | Self::StillStopping
            | Self::DataInUse
            | Self::DataOnHost { .. } => None,
        }
    }
}

impl fmt::Display for UnplacedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoHosts => f.write_str("no host is accepting jobs"),
            Self::Unrunnable(why) => f.write_str(why),
            Self::NoTags(tags) => {
                let tags: Vec<_> =
                    tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
                write!(f, "no host has tag {}", tags.join(" and "))
            }
            Self::NoRoom { memory, roomiest, free } => write!(
                f,
                "no host has {} of unreserved memory: {roomiest} has the most, {}; scale something down \
                 (`flynn -a APP scale TYPE=0`) or add a host (`flynn-host admit`)",
                memory.rounded(),
                free.rounded()
            ),
            Self::Refused { host, why, .. } => write!(f, "{host} refused: {why}"),
            Self::StillStopping => f.write_str("the job that it replaces is still stopping"),
            Self::DataInUse => {
                f.write_str("its volume is in use by a more recently scaled release")
            }
            Self::BackingOff { restarts, .. } => {
                write!(f, "it exited {restarts} times in a row and is waiting to restart")
            }
            Self::AwaitingHost { host, .. } => {
                write!(f, "waiting for {host} to return before the data is copied to another host")
            }
            Self::DataOnHost { volume, host, problem } => {
                write!(f, "its data is in volume {volume} on {host}, which {problem}")
            }
        }
    }
}

/// Jobs that are no longer wanted and not stopped, because they are the last running ones of a critical app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProtectedJobs {
    /// The formation that they belong to.
    pub formation: FormationKey,
    pub process: ProcessName,
}

impl fmt::Display for ProtectedJobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "refusing to scale down critical app: no other formation of it has running jobs")
    }
}
