//! Health checks that are commands. A process of their own starts them with the user and the rights of
//! the job's program, because init gives up what that takes.

use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};

use super::channel::Channel;
use super::config::{CommandCheck, CommandResult, InitConfig};
use super::program;
use crate::error::{SetupError, Step};
use crate::sys;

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
fn run_checks(config: &InitConfig, mut channel: Channel) -> std::io::Result<()> {
    // The program's streams would not end while this process held them, too.
    sys::close_all_but(channel.as_fd())?;
    program::take_identity(config)?;
    program::enter_directory(config)?;
    loop {
        let check: CommandCheck = channel.receive()?;
        let pid = sys::fork()?;
        if pid == 0 {
            run_command(config, &check);
        }
        let healthy = sys::wait_for(pid) == Some(0);
        channel.send(&CommandResult { check: check.check, healthy }, &[])?;
    }
}

fn run_command(config: &InitConfig, check: &CommandCheck) -> ! {
    if let Ok(null) = File::options().read(true).write(true).open("/dev/null") {
        for number in 0..3 {
            let _ = sys::put_on(null.as_fd(), number);
        }
        sys::end_after(check.timeout);
        // Its failure is the command's.
        let _ = program::execute(&check.args, &config.env);
    }
    sys::exit_now(127)
}
