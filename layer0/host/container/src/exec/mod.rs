//! Runs another command in a running job, without help from the job's supervisor or init.
//!
//! The daemon starts a *monitor* (`monitor.rs`) for each command. The monitor stays outside of the job. Its child
//! enters the job (`init/enter.rs`), and the daemon gets the command's streams. When the command exits, or the
//! channel to the daemon closes, the monitor kills everything that the command has started.

mod monitor;

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::net::sockopt::{Timeout, set_socket_timeout};
use serde::{Deserialize, Serialize};

pub use monitor::run_monitor;

use crate::cgroup::Cgroups;
use crate::init::Channel;
use crate::protocol::{CgroupSpec, JobSpec};

/// The argument with which `flynn-init` runs as a monitor.
pub const EXEC: &str = "exec";
/// How many commands may run in one job at a time.
pub const MAX_EXECS: u32 = 16;
/// How long a command may take to start. The job can stop it with a signal.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long killed processes may take to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// A command for a running job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExecSpec {
    /// The job's description, with the `args`, `env` and `tty` of the command. Without `args`, it is a shell.
    pub job: JobSpec,
    /// Host pid of the job's first process.
    pub pid: u32,
}

#[derive(Debug, Serialize, Deserialize)]
enum ToMonitor {
    Start(Box<ExecSpec>),
    /// For the command's process group.
    Signal(i32),
    EndInput,
}

#[derive(Debug, Serialize, Deserialize)]
enum FromMonitor {
    /// The command runs in the cgroup of this slot. Its streams come with the message.
    Running {
        slot: u32,
    },
    Failed(String),
    /// Its exit code, or 128 plus the signal that killed it. All its processes are gone.
    Exited(i32),
}

/// The daemon's side of a running command. Its descriptor becomes readable when the command has exited.
#[derive(Debug)]
pub struct Exec {
    monitor: Child,
    channel: Channel,
    cgroup: CgroupSpec,
    slot: Option<u32>,
}

impl Exec {
    /// Starts the command, and blocks until it runs. Also returns the master of its terminal, or else the pipes of
    /// its stdout, stderr and stdin.
    pub fn start(init_binary: &Path, spec: ExecSpec) -> io::Result<(Self, Vec<OwnedFd>)> {
        let (channel, theirs) = Channel::pair()?;
        set_socket_timeout(&channel, Timeout::Recv, Some(START_TIMEOUT))?;
        let mut command = Command::new(init_binary);
        command.arg0("flynn-init").arg(EXEC).env_clear();
        command.stdin(theirs.into_socket()).stdout(Stdio::null()).stderr(Stdio::null());
        let monitor = command.spawn()?;
        drop(command);
        let mut exec = Self { monitor, channel, cgroup: spec.job.cgroup.clone(), slot: None };
        let sent = exec.channel.send(&ToMonitor::Start(Box::new(spec)), &[]);
        let error = match sent.and_then(|()| exec.channel.receive()) {
            Ok(FromMonitor::Running { slot }) => {
                exec.slot = Some(slot);
                let streams = exec.channel.take_descriptors();
                return Ok((exec, streams));
            }
            Ok(FromMonitor::Failed(reason)) => reason,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                "the command did not start in time".to_owned()
            }
            Ok(FromMonitor::Exited(_)) | Err(_) => {
                "flynn-init exited before the command started".to_owned()
            }
        };
        exec.close()?;
        Err(io::Error::other(error))
    }

    /// Sends a signal to the command's process group, without blocking.
    pub fn signal(&self, signal: i32) -> io::Result<()> {
        self.channel.send_now(&ToMonitor::Signal(signal))
    }

    /// Closes the monitor's copy of the stdin pipe, without blocking. That copy keeps the command from reading an end of
    /// file when the daemon exits.
    pub fn end_input(&self) -> io::Result<()> {
        self.channel.send_now(&ToMonitor::EndInput)
    }

    /// The exit status; `WouldBlock` while the command runs.
    pub fn try_wait(&mut self) -> io::Result<i32> {
        match self.channel.receive_now()? {
            Some(FromMonitor::Exited(status)) => Ok(status),
            Some(FromMonitor::Failed(reason)) => Err(io::Error::other(reason)),
            Some(FromMonitor::Running { .. }) | None => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    /// Ends the command if it still runs, and blocks until nothing is left of it. Dropping also ends it, but does
    /// not reap the monitor.
    pub fn close(mut self) -> io::Result<()> {
        drop(self.channel);
        let was_killed = self.monitor.wait()?.code().is_none();
        let Some(slot) = self.slot.filter(|_| was_killed) else { return Ok(()) };
        let CgroupSpec { prefix, partition, name, .. } = &self.cgroup;
        let group = Cgroups::detect()?.job(prefix, partition, name)?.exec_group(slot)?;
        group.kill().and_then(|()| group.remove(KILL_TIMEOUT))
    }
}

impl AsFd for Exec {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.channel.as_fd()
    }
}
