//! The parent of a command that runs in a job. It blocks on nothing that the job controls, because a job's PID
//! namespace cannot end until this process has reaped the command.

use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{DumpableBehavior, Pid, PidfdFlags, WaitOptions};

use super::{EXEC, ExecSpec, FromMonitor, KILL_TIMEOUT, MAX_EXECS, ToMonitor};
use crate::cgroup::{Cgroups, JobCgroup};
use crate::error::{SetupError, Step};
use crate::init::{Channel, FromEntering, enter_job};
use crate::protocol::CgroupSpec;
use crate::supervise::{own_program, set_oom_score};
use crate::sys::{self, Cloned};

/// The second argument of a monitor that runs from a read-only copy of its program.
const PROTECTED: &std::ffi::CStr = c"protected";
/// How long a command may take to exit after SIGHUP, when its client has left.
const HANG_UP_GRACE: Duration = Duration::from_secs(2);

/// Runs the command that the daemon describes on standard input, and returns the exit code of this process.
pub fn run_monitor(argument: Option<&str>) -> i32 {
    if argument.map(str::as_bytes) != Some(PROTECTED.to_bytes()) {
        // A script that begins with `#!/proc/self/exe` runs this program inside the job, which can then open it.
        if let (Ok(program), Ok(mode)) = (own_program(), std::ffi::CString::new(EXEC)) {
            let args = [c"flynn-init".to_owned(), mode, PROTECTED.to_owned()];
            sys::exec_descriptor(program.as_fd(), &args, &[]);
        }
        return 1;
    }
    let Ok(mut daemon) = detach() else { return 1 };
    let Ok(ToMonitor::Start(spec)) = daemon.receive() else { return 1 };
    let last = match run(&spec, &mut daemon) {
        Ok(status) => FromMonitor::Exited(status),
        Err(reason) => FromMonitor::Failed(reason),
    };
    // The daemon may be gone.
    let _ = daemon.send(&last, &[]);
    0
}

/// Gives up what was inherited from the daemon, and returns the channel to it.
fn detach() -> io::Result<Channel> {
    sys::close_rest()?;
    rustix::process::setsid()?;
    rustix::process::chdir("/")?;
    rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    let socket = rustix::io::fcntl_dupfd_cloexec(rustix::stdio::stdin(), 3)?;
    sys::put_on(fs::File::open("/dev/null")?.as_fd(), 0)?;
    Ok(Channel::new(socket))
}

fn run(spec: &ExecSpec, daemon: &mut Channel) -> Result<i32, String> {
    let report = |error: SetupError| error.report();
    let signals = sys::signals_as_descriptor().step("taking signals").map_err(report)?;
    let CgroupSpec { prefix, partition, name, .. } = &spec.job.cgroup;
    let job = Cgroups::detect().and_then(|trees| trees.job(prefix, partition, name));
    let job = job.step("finding control groups").map_err(report)?;
    let target = open_first_process(spec, &job).map_err(report)?;
    let slot = job.create_exec_group(MAX_EXECS).step("creating a control group").map_err(report)?;
    let Some((slot, group)) = slot else {
        return Err(format!(
            "the job already runs {MAX_EXECS} commands and copies: wait until one of them has exited"
        ));
    };
    // As for the job itself, the daemon reports a failure.
    let _ = crate::apparmor::enter();
    // It stays open until the command is killed, unless the client ends the input.
    let mut stdin = None;
    let status = spawn(spec, &target, &job, &group)
        .map_err(report)
        .and_then(|child| watch(daemon, child, &signals, slot, &mut stdin));
    // What remains after a failure is removed with the job.
    let _ = group.kill();
    while rustix::process::wait(WaitOptions::empty()).is_ok() {}
    let _ = group.remove(KILL_TIMEOUT);
    status
}

/// The pidfd is opened before the checks, so it cannot refer to a process that has reused the pid.
fn open_first_process(spec: &ExecSpec, job: &JobCgroup) -> Result<OwnedFd, SetupError> {
    let gone = || SetupError::because("entering the job", "it is not running");
    let pid = i32::try_from(spec.pid).ok().and_then(Pid::from_raw).ok_or_else(gone)?;
    let target = rustix::process::pidfd_open(pid, PidfdFlags::empty()).map_err(|_| gone())?;
    if !job.contains(pid.as_raw_pid()) {
        return Err(gone());
    }
    let theirs = fs::read_link(format!("/proc/{}/ns/user", spec.pid)).map_err(|_| gone())?;
    let ours = fs::read_link("/proc/self/ns/user").step("reading the user namespace")?;
    if (theirs != ours) != spec.job.user_namespace.is_some() {
        let reason = "its user namespace does not match its description: restart the job";
        return Err(SetupError::because("entering the job", reason));
    }
    Ok(target)
}

/// Starts the process that enters the job, and returns the channel on which it reports.
fn spawn(
    spec: &ExecSpec,
    target: &OwnedFd,
    job: &JobCgroup,
    group: &JobCgroup,
) -> Result<Channel, SetupError> {
    let (ours, theirs) = Channel::pair().step("making a channel")?;
    let of_job = job.join_handle().step("opening control groups")?;
    let own = group.join_handle().step("opening control groups")?;
    if let Cloned::Parent(..) = sys::clone3(0, own.unified()).step("creating a process")? {
        return Ok(ours);
    }
    let joined = of_job.join().and_then(|()| own.join()).step("joining control groups");
    let entered = joined.and_then(|()| {
        set_oom_score(std::process::id(), &spec.job.cgroup).step("setting the OOM score")?;
        enter_job(&spec.job, target.as_fd(), &theirs)
    });
    if let Err(error) = entered {
        let _ = theirs.send(&FromEntering::Failed(error.report()), &[]);
    }
    sys::exit_now(0)
}

/// Reports the command's start, forwards signals to it, and returns its exit status.
fn watch(
    daemon: &mut Channel,
    child: Channel,
    signals: &OwnedFd,
    slot: u32,
    stdin: &mut Option<OwnedFd>,
) -> Result<i32, String> {
    let (mut child, mut command) = (Some(child), None);
    let (mut exits, mut kill_at) = (Vec::new(), None::<Instant>);
    loop {
        let sources = [
            Some(signals.as_fd()),
            child.as_ref().map(AsFd::as_fd),
            kill_at.is_none().then(|| Channel::as_fd(daemon)),
        ];
        let sources = sources.into_iter().flatten();
        let mut fds: Vec<_> =
            sources.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect();
        let left = kill_at.map(|at| at.saturating_duration_since(Instant::now()));
        if poll(&mut fds, left.and_then(|left| Timespec::try_from(left).ok()).as_ref()) == Ok(0) {
            return Ok(128 + libc::SIGKILL);
        }
        let mut is_abandoned = false;
        while let Some(signal) = sys::next_signal(signals.as_fd()) {
            is_abandoned |= signal == libc::SIGTERM;
        }
        exits.extend(std::iter::from_fn(sys::reap));
        while let Some(channel) = &mut child {
            match channel.receive_now() {
                Ok(None) => break,
                Ok(Some(FromEntering::Streams)) => {}
                Ok(Some(FromEntering::Spawned(pid))) => command = Some(pid),
                Ok(Some(FromEntering::Failed(reason))) => return Err(reason),
                // The channel closes when the command is executed.
                Err(_) if command.is_some() => {
                    let streams = channel.take_descriptors();
                    let fds: Vec<_> = streams.iter().map(AsFd::as_fd).collect();
                    is_abandoned |= daemon.send(&FromMonitor::Running { slot }, &fds).is_err();
                    // It follows stdout and stderr. A terminal has only its master.
                    *stdin = streams.into_iter().nth(2);
                    child = None;
                }
                Err(_) => return Err("the command was killed before it started".to_owned()),
            }
        }
        let exit = exits.iter().find(|exit| child.is_none() && Some(exit.pid) == command);
        if let Some(exit) = exit {
            return Ok(exit.code.unwrap_or_else(|| 128 + exit.signal.unwrap_or(0)));
        }
        // Until it runs, the command has no process group. Later it is not reaped yet, so the id is still its own.
        let group = command.filter(|_| child.is_none());
        let send = |signal| drop(group.map(|pid| sys::kill(-pid, signal)));
        while kill_at.is_none() && !is_abandoned {
            match daemon.receive_now() {
                Ok(Some(ToMonitor::Signal(signal))) => send(signal),
                Ok(Some(ToMonitor::EndInput)) => *stdin = None,
                Ok(None | Some(ToMonitor::Start(_))) => break,
                Err(_) => is_abandoned = true,
            }
        }
        if is_abandoned && kill_at.is_none() {
            send(libc::SIGHUP);
            kill_at = Some(Instant::now() + HANG_UP_GRACE);
        }
    }
}
