//! Jobs as the controller records them, and requests for one-off jobs.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use kit_ids::{AppId, ArtifactId, HostId, JobId, ParseIdError, ReleaseId, VolumeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::wire::{absent, blank_as_none, lenient, none_as_blank, texts};
use crate::{Resources, Timestamp};

/// The part of a job's id that stays the same before and after it was placed on a host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline, description = "")]
pub struct JobUuid(String);

impl JobUuid {
    /// The id as it stands on the wire.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The id of a job on this host.
    pub fn on(&self, host: &HostId) -> Result<JobId, ParseIdError> {
        format!("{host}-{}", self.0).parse()
    }
}

impl FromStr for JobUuid {
    type Err = ParseIdError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if kit_ids::is_uuid(text) {
            Ok(Self(text.to_owned()))
        } else {
            Err(ParseIdError::NotAUuid(text.to_owned()))
        }
    }
}

impl TryFrom<&JobId> for JobUuid {
    type Error = ParseIdError;
    fn try_from(id: &JobId) -> Result<Self, Self::Error> {
        id.unique_part().parse()
    }
}

impl fmt::Display for JobUuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for JobUuid {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = <std::borrow::Cow<'de, str>>::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// The record of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Job {
    /// The id on its host; absent while it is not placed.
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub id: Option<JobId>,
    /// The id of the record.
    #[serde(deserialize_with = "blank_as_none", serialize_with = "none_as_blank")]
    #[schemars(with = "JobUuid", extend("x-required" = true))]
    pub uuid: Option<JobUuid>,
    /// The host it was placed on.
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub host_id: Option<HostId>,
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub app: Option<AppId>,
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub release: Option<ReleaseId>,
    /// The process type; absent for one-off jobs.
    #[serde(rename = "type", deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub process_type: String,
    /// Such as `web.1`; its replacement takes it over. Absent for one-off jobs.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub name: String,
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub state: Option<JobState>,
    /// The command and its arguments.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub args: Vec<String>,
    /// Its volumes, in order.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub volumes: Vec<VolumeId>,
    #[serde(deserialize_with = "texts", skip_serializing_if = "absent")]
    pub meta: BTreeMap<String, String>,
    /// The exit status of its process.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub exit_status: Option<i32>,
    /// In the scheduler's report: it has exited by itself, and its process type's restart policy does not replace it.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub completed: bool,
    /// Why it could not run, or why it waits.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub host_error: Option<String>,
    /// When it is to be started.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub run_at: Option<Timestamp>,
    /// The number of exited jobs that it succeeds.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub restarts: Option<i32>,
    /// When the record was created.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub created_at: Option<Timestamp>,
    /// When the record was last changed.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub updated_at: Option<Timestamp>,
}

impl Job {
    /// The number in its name: 1 for `web.1`.
    pub fn number(&self) -> Option<u32> {
        let number = self.name.strip_prefix(&self.process_type)?.strip_prefix('.')?;
        number.parse().ok().filter(|number| *number > 0)
    }
}

crate::names::text_enum! {
    /// The state of a job.
    JobState {
        /// It waits for a host.
        Pending = "pending",
        /// On its host, not yet running.
        Starting = "starting",
        /// Runs (and is registered, when it has a service).
        Up = "up",
        /// Was asked to stop.
        Stopping = "stopping",
        /// Its process has ended.
        Down = "down",
        /// Old records: ended with a failure.
        Crashed = "crashed",
        /// Old records: never ran.
        Failed = "failed",
        /// Waits for a host; known to the scheduler only, never recorded.
        Blocked = "blocked",
    }
}

impl JobState {
    /// Whether a job in this state holds or will hold a place on a host.
    pub fn is_active(self) -> bool {
        match self {
            Self::Pending | Self::Starting | Self::Up | Self::Stopping => true,
            Self::Down | Self::Crashed | Self::Failed | Self::Blocked => false,
        }
    }
}

/// Why a starting job is not up, for the causes that programs act on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitReason {
    /// The process listens on a different address or port than its health check uses.
    WrongAddress,
    /// The process accepts connections, but has not passed its startup probe.
    Probe,
}

impl WaitReason {
    /// Decodes [`Job::host_error`]. Hosts of every version mark these causes with a fixed prefix.
    pub fn from_host_error(text: &str) -> Option<Self> {
        if text.starts_with(host_api::PROBE_ERROR_PREFIX) {
            return Some(Self::Probe);
        }
        text.starts_with(host_api::WRONG_ADDRESS_PREFIX).then_some(Self::WrongAddress)
    }
}

/// The header with a scheduler's fencing token, sent with each record of a job.
pub const SCHEDULER_TURN: &str = "flynn-scheduler-turn";

/// A new fencing token. Records with an older token are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SchedulerTurn {
    /// The token, greater than all before.
    pub turn: i64,
}

/// A request for a one-off job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewJob {
    /// The release's ID or number.
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    #[schemars(with = "String", extend("x-required" = true))]
    pub release: Option<ReleaseId>,
    /// Replaces the release's artifacts.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub artifacts: Vec<ArtifactId>,
    /// Pass the release's variables.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub release_env: bool,
    /// The command; the image's entry point if empty.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub args: Vec<String>,
    /// Added to all other variables.
    #[serde(deserialize_with = "texts", skip_serializing_if = "absent")]
    pub env: BTreeMap<String, String>,
    #[serde(deserialize_with = "texts", skip_serializing_if = "absent")]
    pub meta: BTreeMap<String, String>,
    /// Give it a terminal.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub tty: bool,
    /// Width of the terminal.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub tty_columns: u16,
    /// Height of the terminal.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub tty_lines: u16,
    /// Keep its output out of the log.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub disable_log: bool,
    /// Limits by name. Missing ones get defaults.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub resources: Resources,
    /// Mount a temporary volume at `/data`.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub data: bool,
    /// `background`, `system` or `user`.
    #[serde(deserialize_with = "blank_as_none", skip_serializing_if = "absent")]
    pub partition: Option<Partition>,
    /// Sets of devices and rights by name.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub profiles: Vec<String>,
    /// The process type whose mounts the job gets.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub mounts_from: String,
    /// The process type whose command, variables, user, directory and limits the job gets. `args` then follow the
    /// type's entrypoint.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub process_type: String,
    /// `NAME[:GROUP]`, in place of the image's user.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "absent")]
    pub user: String,
    /// The seconds after which its host stops it.
    #[serde(skip_serializing_if = "absent")]
    pub time_limit: Option<u32>,
}

crate::names::text_enum! {
    /// The share of a host's resources that a job runs in.
    Partition {
        /// Work nobody waits for.
        Background = "background",
        User = "user",
        System = "system",
    }
}
