//! The state of a job: the report that the daemon gets, and the record that outlives the
//! supervisor.

use kit_ids::JobId;
use kit_units::Bytes;
use serde::{Deserialize, Serialize};

use super::Stream;

/// The state of a job. It changes only to a later one in this list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The container is being set up.
    Initial,
    /// Everything is set up; the program starts on [`Order::Resume`](super::Order::Resume).
    Ready,
    Running,
    /// The program ran and ended.
    Exited,
    /// The program never ran.
    Failed,
}

impl State {
    /// Whether the state is final.
    pub fn has_ended(self) -> bool {
        match self {
            Self::Initial | Self::Ready | Self::Running => false,
            Self::Exited | Self::Failed => true,
        }
    }

    /// Whether a signal can reach the program.
    pub fn can_signal(self) -> bool {
        self == Self::Running
    }
}

/// What a running supervisor reports about its job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateReport {
    pub job_id: JobId,
    pub state: State,
    /// Host pid of the job's first process, while it lives.
    pub pid: Option<u32>,
    /// Host pid of the supervisor.
    pub supervisor_pid: u32,
    /// Wall clock of the program's start, nanoseconds since the epoch.
    pub started_at_unix_ns: Option<u64>,
    /// How it ended, once `state.has_ended()`.
    pub exit: Option<ExitRecord>,
    /// Processes killed for lack of memory so far.
    pub oom_kills: u64,
    /// How many bytes of standard input the supervisor has accepted.
    #[serde(default)]
    pub stdin_bytes: Option<u64>,
    /// Spooled output, one entry for stdout, stderr and init.
    pub streams: Vec<StreamReport>,
    pub services: Vec<ServiceReport>,
}

/// Which part of a stream is in its spool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamReport {
    pub stream: Stream,
    /// Offset of the oldest stored byte.
    pub start: u64,
    /// Offset after the newest byte.
    pub end: u64,
}

/// One service of the job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceReport {
    pub name: String,
    /// Address and port, as `ip:port`.
    pub addr: String,
    /// Whether it should be registered: it has no check, or the check passes.
    pub up: bool,
    /// Whether discoverd has registered it.
    pub registered: bool,
    /// Why its check fails, in words for people. `None` during the first second.
    #[serde(default)]
    pub problem: Option<String>,
}

/// Why a supervisor killed its job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KillCause {
    /// A client asked for it.
    Ordered,
    /// A service whose check must pass was down.
    ServiceDown {
        service: String,
        /// Why its check failed, in words for people.
        problem: String,
    },
}

/// The durable record of a job's end, `<job_dir>/exit.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitRecord {
    pub job_id: JobId,
    /// Either [`State::Exited`] or [`State::Failed`].
    pub state: State,
    /// Exit code, when the program exited by itself.
    pub code: Option<i32>,
    /// Signal that ended the program, when one did.
    pub signal: Option<i32>,
    /// Why its supervisor killed it, when it did.
    #[serde(default)]
    pub killed: Option<KillCause>,
    /// Processes killed for lack of memory.
    pub oom_kills: u64,
    /// Most memory used, where the kernel tells.
    pub memory_peak: Option<Bytes>,
    /// Why the program never ran.
    pub error: Option<String>,
    /// Offset in the init log of the message about the job's end, which comes after all output of
    /// the program.
    #[serde(default, rename = "last_words")]
    pub exit_message_offset: Option<u64>,
    /// The length of standard output, including bytes that were dropped.
    #[serde(default)]
    pub stdout_bytes: Option<u64>,
    /// Wall clock of the program's start, nanoseconds since the epoch.
    pub started_at_unix_ns: Option<u64>,
    /// Wall clock of the end, nanoseconds since the epoch.
    pub ended_at_unix_ns: u64,
}

impl ExitRecord {
    /// The exit status in the API: the exit code, or 128 + the signal, as in shells.
    pub fn exit_status(&self) -> i32 {
        match (self.code, self.signal) {
            (Some(code), _) => code,
            (None, signal) => 128 + signal.unwrap_or(libc::SIGKILL),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_supervisor_of_an_earlier_release_says_is_understood() {
        let record = r#"{"job_id":"host1-a","state":"exited","code":null,"signal":9,"oom_kills":1,"memory_peak":7,"error":null,"started_at_unix_ns":1,"ended_at_unix_ns":2}"#;
        let exit: ExitRecord = serde_json::from_str(record).unwrap();
        assert_eq!((exit.exit_status(), exit.killed, exit.exit_message_offset), (137, None, None));
        let service = r#"{"name":"web","addr":"10.0.0.2:80","up":false,"registered":false}"#;
        let service: ServiceReport = serde_json::from_str(service).unwrap();
        assert_eq!(service.problem, None);
    }
}
