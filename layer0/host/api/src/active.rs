//! The state of a job as a host reports it, and events about it.

use std::fmt;
use std::net::IpAddr;

use kit_http::null_as_default;
use kit_ids::JobId;
use serde::{Deserialize, Serialize};

use crate::omit::{blank_as_none, empty};
use crate::{Job, Timestamp};

/// A job with its current state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveJob {
    /// The job as it was requested, completed by the host.
    pub job: Job,
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub host_id: String,
    /// The job's address, while it has one.
    #[serde(default, deserialize_with = "blank_as_none", skip_serializing_if = "Option::is_none")]
    pub internal_ip: Option<IpAddr>,
    /// Host pid of the job's first process, while it lives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// Whether a stop was requested.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub force_stop: bool,
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "empty")]
    pub status: JobStatus,
    /// When it was added.
    #[serde(default, deserialize_with = "null_as_default")]
    pub created_at: Timestamp,
    /// When its program started.
    #[serde(default, deserialize_with = "null_as_default")]
    pub started_at: Timestamp,
    #[serde(default, deserialize_with = "null_as_default")]
    pub ended_at: Timestamp,
    /// How its program ended: its exit status, or 128 + the signal that ended it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_status: Option<i32>,
    /// The job's problem, in words for people. While its program runs: why it is not up, such as
    /// `listens on 127.0.0.1:3000; expected 0.0.0.0:8080 ($PORT)`. After its end: why it never ran,
    /// or what ended it, such as `killed: out of memory (limit 1 GB)`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// An extension: the job has a restart policy and has exited, and its host starts a successor at this time or
    /// later. Until then the job keeps its reservation, layers and volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart_at: Option<Timestamp>,
    /// An extension: the job that replaces it because of its restart policy. While `restart_at` is set, it does not
    /// exist yet, and adding a job with this ID counts as the restart. A cancelled restart clears both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<JobId>,
}

/// The status of a job: a number in JSON, where `starting` is left out.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(into = "u8", try_from = "u8")]
pub enum JobStatus {
    /// Accepted; its program does not run yet.
    #[default]
    Starting,
    Running,
    /// Its program ended with exit status 0, or by a signal after a stop was requested.
    Done,
    /// Its program ended with another exit status, or by a signal without a stop request.
    Crashed,
    /// Its program never ran.
    Failed,
}

impl JobStatus {
    const ALL: [Self; 5] = [Self::Starting, Self::Running, Self::Done, Self::Crashed, Self::Failed];

    /// The name people read.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Done => "done",
            Self::Crashed => "crashed",
            Self::Failed => "failed",
        }
    }

    /// Whether the status is final.
    pub fn has_ended(self) -> bool {
        match self {
            Self::Starting | Self::Running => false,
            Self::Done | Self::Crashed | Self::Failed => true,
        }
    }
}

impl fmt::Display for JobStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A number that is no job status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid job status {0}: expected 0 to 4")]
pub struct UnknownStatus(pub u8);

impl From<JobStatus> for u8 {
    fn from(status: JobStatus) -> Self {
        status as Self
    }
}

impl TryFrom<u8> for JobStatus {
    type Error = UnknownStatus;
    fn try_from(number: u8) -> Result<Self, UnknownStatus> {
        Self::ALL.get(usize::from(number)).copied().ok_or(UnknownStatus(number))
    }
}

/// Something happened to a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub event: EventKind,
    pub job_id: JobId,
    /// The job at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<ActiveJob>,
}

/// What happened to a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    Create,
    Start,
    Stop,
    Error,
    /// Its resources are released.
    Cleanup,
    /// An extension: its `error` changed while its program runs, because it went up or is not up. Or its pending
    /// restart was cancelled.
    Note,
    /// A kind this client does not know.
    #[serde(other)]
    Unknown,
}
