//! `sdutil exec`: runs a server and registers it.
//!
//! The server has a process group of its own, so that Ctrl-C reaches it only after it is deregistered.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use clap::Args;
use discoverd_api::Client;
use futures_util::future::select_all;
use rustix::process::{
    Pid, Signal, kill_process, kill_process_group, set_parent_process_death_signal,
};
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};

use crate::registration::{RegisterArgs, Registration};

/// Signals that ask a server to exit.
const STOPPING: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];
/// Signals with which servers reload their configuration or reopen their logs.
const OTHERS: [Signal; 4] = [Signal::HUP, Signal::USR1, Signal::USR2, Signal::WINCH];

#[derive(Debug, Args)]
pub(crate) struct ExecArgs {
    /// Seconds between the deregistration and the stop signal, in which load balancers catch up.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    drain: u16,
    #[command(flatten)]
    registration: RegisterArgs,
    /// The server's command and arguments.
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<OsString>,
}

pub(crate) async fn run(args: ExecArgs, client: Client) -> anyhow::Result<ExitCode> {
    let mut registration = Registration::new(args.registration, client).await?;
    registration.ensure_port_is_free().await?;
    let mut signals = Signals::install()?;
    let mut child = match spawn(&args.command) {
        Ok(child) => child,
        Err(error) => {
            // The statuses of a shell.
            let status = if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 };
            crate::report(&anyhow::anyhow!("cannot run {}: {error}", args.command[0].display()));
            return Ok(ExitCode::from(status));
        }
    };
    let _group = Group(pid(&child));
    let end = tokio::select! {
        end = supervise(&mut child, &mut signals) => end,
        refusal = async {
            registration.port_open().await;
            registration.keep().await
        } => Err(refusal),
    };
    registration.close().await;
    let mut signal = match &end {
        Ok(Event::Exit(status)) => return Ok(exit_code(*status)),
        Ok(Event::Stop(signal)) => *signal,
        Err(_) => Signal::TERM,
    };
    // Another stop signal ends the wait.
    let drain = Duration::from_secs(args.drain.into());
    let drained = tokio::time::timeout(drain, supervise(&mut child, &mut signals)).await;
    if let Ok(Ok(Event::Stop(next))) = drained {
        signal = next;
    }
    loop {
        send(&child, signal);
        match supervise(&mut child, &mut signals).await? {
            Event::Exit(status) => return end.map(|_| exit_code(status)),
            Event::Stop(next) => signal = next,
        }
    }
}

enum Event {
    Exit(ExitStatus),
    /// A stop signal that has not been forwarded.
    Stop(Signal),
}

/// Forwards the signals that do not stop the server.
async fn supervise(child: &mut Child, signals: &mut Signals) -> anyhow::Result<Event> {
    loop {
        let signal = tokio::select! {
            status = child.wait() => return Ok(Event::Exit(status?)),
            signal = signals.next() => signal,
        };
        if STOPPING.contains(&signal) {
            return Ok(Event::Stop(signal));
        }
        send(child, signal);
    }
}

fn spawn(words: &[OsString]) -> io::Result<Child> {
    let (program, args) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    command.args(args).process_group(0);
    // A background process that reads from the terminal is suspended.
    if io::stdin().is_terminal() {
        command.stdin(Stdio::null());
    }
    // SAFETY: the closure makes one system call, and neither allocates nor locks.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::TERM))?)) };
    command.spawn()
}

/// None once the child has been waited for, when its ID may belong to another process.
fn pid(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.cast_signed())
}

/// The signals of a terminal go to the whole group, as they would without `sdutil`.
fn send(child: &Child, signal: Signal) {
    let is_of_terminal = [Signal::INT, Signal::QUIT].contains(&signal);
    let kill = if is_of_terminal { kill_process_group } else { kill_process };
    if let Some(Err(error)) = pid(child).map(|pid| kill(pid, signal)) {
        tracing::warn!(%error, "cannot forward a signal");
    }
}

/// The server's process group. Dropping it stops what a wrapper script has left behind.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        // It fails if the group is empty, as it usually is.
        let _ = self.0.map(|group| kill_process_group(group, Signal::TERM));
    }
}

/// The exit status, or 128 plus the number of the signal.
fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    ExitCode::from(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
}

struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    fn install() -> io::Result<Self> {
        let install = |it: Signal| Ok((it, unix::signal(SignalKind::from_raw(it.as_raw()))?));
        STOPPING.into_iter().chain(OTHERS).map(install).collect::<io::Result<_>>().map(Self)
    }

    async fn next(&mut self) -> Signal {
        let all = self.0.iter_mut().map(|(_, stream)| Box::pin(stream.recv()));
        let at = select_all(all).await.1;
        self.0[at].0
    }
}
