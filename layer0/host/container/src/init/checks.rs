//! Health checks that are commands. A process of their own starts them with the user and the rights of
//! the job's program, because init gives up what that takes.

use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::os::fd::{AsFd, OwnedFd};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::channel::Channel;
use super::config::{CommandCheck, CommandFailure, CommandResult, InitConfig};
use super::program;
use crate::error::{SetupError, Step};
use crate::sys;

/// How many bytes of the end of a command's output are kept.
const MAX_OUTPUT: usize = 1024;
/// How often to check whether a silent command has exited.
const EXIT_POLL_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// Starts the process; the answer is the supervisor's end of its channel.
pub(super) fn start(config: &InitConfig) -> Result<OwnedFd, SetupError> {
    let (supervisor, ours) = Channel::pair().step("creating a channel for health checks")?;
    if sys::fork().step("starting the health checks")? == 0 {
        // The supervisor notices a failure by the end of the channel.
        let _ = run_checks(config, ours);
        sys::exit_now(0);
    }
    Ok(supervisor.into_socket())
}

/// Runs one command after the other, until the job ends.
fn run_checks(config: &InitConfig, mut channel: Channel) -> io::Result<()> {
    // The program's streams would not end while this process held them, too.
    sys::close_all_but(channel.as_fd())?;
    program::take_identity(config)?;
    program::enter_directory(config)?;
    loop {
        let check: CommandCheck = channel.receive()?;
        let (output, output_end) = io::pipe()?;
        let pid = sys::fork()?;
        if pid == 0 {
            run_command(config, &check, &output_end);
        }
        drop(output_end);
        let (status, tail) = wait(pid, output);
        let text = String::from_utf8_lossy(&tail);
        let last = text.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap_or_default();
        let failure = (status != 0).then(|| CommandFailure { status, output: last.to_owned() });
        channel.send(&CommandResult { check: check.check, failure }, &[])?;
    }
}

/// Waits for the command and returns its status and the end of its output. A process that it left
/// behind may keep the pipe open.
fn wait(pid: i32, output: PipeReader) -> (i32, Vec<u8>) {
    let (mut output, mut tail) = (Some(output), Vec::new());
    loop {
        let ended = sys::reap().filter(|child| child.pid == pid);
        let timeout = match (&ended, &output) {
            (Some(_), _) => Timespec::default(),
            (None, Some(_)) => EXIT_POLL_INTERVAL,
            (None, None) => Timespec { tv_sec: 0, tv_nsec: EXIT_POLL_INTERVAL.tv_nsec / 10 },
        };
        let mut fds: Vec<_> = output.iter().map(|pipe| PollFd::new(pipe, PollFlags::IN)).collect();
        let is_readable = poll(&mut fds, Some(&timeout)) == Ok(1);
        if let Some(pipe) = output.as_mut().filter(|_| is_readable) {
            // One read after the exit must get the rest, and a pipe's capacity depends on the page size.
            let capacity = rustix::pipe::fcntl_getpipe_size(&*pipe).unwrap_or(64 << 10);
            let mut chunk = vec![0; capacity];
            match pipe.read(&mut chunk) {
                Ok(count @ 1..) => tail.extend_from_slice(&chunk[..count]),
                Ok(0) | Err(_) => output = None,
            }
            tail.drain(..tail.len().saturating_sub(MAX_OUTPUT));
        }
        if let Some(child) = ended {
            return (child.code.unwrap_or_else(|| 128 + child.signal.unwrap_or(0)), tail);
        }
    }
}

fn run_command(config: &InitConfig, check: &CommandCheck, mut output: &PipeWriter) -> ! {
    if let Ok(null) = File::open("/dev/null") {
        for (number, fd) in [(0, null.as_fd()), (1, output.as_fd()), (2, output.as_fd())] {
            let _ = sys::put_on(fd, number);
        }
        sys::end_after(check.timeout);
        let error = program::execute(&check.args, &config.env);
        // The status reports the failure even if the reason is lost.
        let _ = output.write_all(error.as_bytes());
    }
    sys::exit_now(127)
}
