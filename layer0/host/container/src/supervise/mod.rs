//! The supervisor: one process per job that outlives the daemon. It creates the container, stores
//! output, registers services, records the end, and answers clients on a socket. It has one thread
//! with one loop over poll(2).

mod clients;
mod container;
mod ending;
mod log_rate;
mod orders;
mod programs;
mod readiness;
mod signals;
mod streams;

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use kit_processes::Shutdown;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::init::{Channel, CommandResult, FromInit, ToInit};
use crate::protocol::{ExitRecord, JobSpec, KillCause, Notice, State, StateReport, Stream};
use crate::services::{Failure, Services};
use crate::spool::Spool;
use crate::sys;
use clients::Clients;
use container::Container;
pub(crate) use container::{init_config, own_program, set_oom_score};
use streams::Streams;

/// How long deregistering services may delay a signal or the supervisor's end.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long output may stay open after all processes of the job were killed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long connected clients may take to read the rest of the output.
const READ_REST_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest wait in poll(2), as a safeguard against missed events.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// Runs the job that is described on standard input, and returns the exit code of this process.
pub fn run_supervisor() -> i32 {
    match Supervisor::prepare() {
        Ok(mut supervisor) => {
            supervisor.run();
            0
        }
        Err(_) => 1,
    }
}

struct Supervisor {
    spec: JobSpec,
    signals: OwnedFd,
    listener: UnixListener,
    clients: Clients,
    spools: [Spool; 3],
    state: State,
    container: Option<Container>,
    streams: Streams,
    services: Services,
    resume_wanted: bool,
    /// Whether init was ordered to start the program.
    resumed: bool,
    started_at: Option<u64>,
    /// The program's id inside the job.
    program: Option<i32>,
    /// Whether the program replaces init as PID 1, so that nothing forwards signals or reports its
    /// exit.
    is_init_replaced: bool,
    /// Set when the job was asked to stop, with the time of the next check whether its shells
    /// continue.
    ending: Option<(Shutdown, Instant)>,
    oom_kills: u64,
    /// How the program ended according to init: exit code and signal.
    outcome: Option<(Option<i32>, Option<i32>)>,
    failure: Option<String>,
    /// Why this supervisor killed the job, if it did.
    killed: Option<KillCause>,
    /// How many reasons for services that are not up were written to the init log.
    reasons_logged: u32,
    /// When the end of init was noticed.
    init_ended: Option<Instant>,
    exit: Option<ExitRecord>,
    /// Offset in the init log of the message about the job's end.
    exit_message_offset: u64,
    /// When the record was written.
    finished: Option<Instant>,
    /// A signal for the program that waits until its services are deregistered, and the latest time
    /// to send it.
    held_signal: Option<(i32, Instant)>,
    /// The time up to which all that was due is done.
    stepped_at: Instant,
}

/// The sources of events in poll(2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Signals,
    Listener,
    Init,
    InitEnd,
    OutOfMemory,
    Checks,
    Output(Stream),
    Input,
    Client(usize),
    Service,
}

impl Supervisor {
    fn prepare() -> io::Result<Self> {
        let mut text = Vec::new();
        io::stdin().lock().read_to_end(&mut text)?;
        let spec: JobSpec = serde_json::from_slice(&text)?;
        leave_daemon()?;
        let now = Instant::now();
        let spool = |stream| Spool::create(&spec.job_dir, stream, spec.spool_bytes);
        Ok(Self {
            signals: sys::signals_as_descriptor()?,
            spools: [spool(Stream::Stdout)?, spool(Stream::Stderr)?, spool(Stream::Init)?],
            listener: clients::listener()?,
            clients: Clients::new(spec.waits_for_readers),
            state: State::Initial,
            container: None,
            streams: Streams::new(spec.limit_log_rate.then(|| log_rate::LogRate::new(now))),
            services: Services::new(
                &spec.services,
                &spec.instance_meta,
                spec.discoverd.as_deref(),
                now,
            ),
            resume_wanted: spec.resume_at_once,
            resumed: false,
            started_at: None,
            program: None,
            is_init_replaced: false,
            ending: None,
            oom_kills: 0,
            outcome: None,
            failure: None,
            killed: None,
            reasons_logged: 0,
            init_ended: None,
            exit: None,
            exit_message_offset: u64::MAX,
            finished: None,
            held_signal: None,
            stepped_at: now,
            spec,
        })
    }

    fn run(&mut self) {
        ending::leave_unit(&self.spec.cgroup.prefix, |warning| {
            log(&mut self.spools[2], "warn", warning);
        });
        match container::start(&self.spec) {
            Ok(container) => {
                for name in &container.unlimited {
                    log(&mut self.spools[2], "warn", &format!("this machine cannot limit {name}"));
                }
                if let Some(error) = &container.redirect_error {
                    let line = format!("connections to localhost do not reach the router: {error}");
                    log(&mut self.spools[2], "warn", &line);
                }
                // Unlike the init stream, stderr is in the app's log by default.
                for path in &container.skipped {
                    let line = format!(
                        "{path} is not replaced by the project's file: a job has changed it"
                    );
                    log(&mut self.spools[1], "warn", &line);
                }
                self.container = Some(container);
            }
            Err(error) => {
                self.failure = Some(error.report());
                self.init_ended = Some(Instant::now());
                self.finish_if_ended();
            }
        }
        while !self.is_done() || self.takes_late_clients() {
            for (source, flags) in self.wait() {
                self.handle(source, flags);
            }
            self.step();
        }
    }

    /// What is done after every return of poll(2).
    fn step(&mut self) {
        let now = Instant::now();
        self.stepped_at = now;
        self.read_orders(now);
        self.deliver_held_signal(now);
        self.follow_ending(now);
        self.advance_services(now);
        self.diagnose_services(now);
        self.finish_if_ended();
        let ended = self.finished.is_some();
        let outputs_closed = ended || (self.state == State::Running && self.streams.are_drained());
        let stdout = outputs_closed
            || (self.state == State::Running && self.streams.output(Stream::Stdout).is_none());
        let stderr = outputs_closed
            || (self.state == State::Running && self.streams.output(Stream::Stderr).is_none());
        let room = self.streams.has_room();
        let exit_message_offset = self.exit_message_offset;
        self.clients.pump(&self.spools, [stdout, stderr, ended], exit_message_offset, room, now);
        if ended {
            let report = Notice::State(Box::new(self.report()));
            self.clients.notify_end(&report);
            self.clients.pump(&self.spools, [true; 3], exit_message_offset, room, now);
        }
    }

    fn wait(&self) -> Vec<(Source, PollFlags)> {
        let sources = self.sources();
        let mut fds: Vec<_> =
            sources.iter().map(|(_, fd, flags)| PollFd::from_borrowed_fd(*fd, *flags)).collect();
        let nap = self.next_timeout().saturating_duration_since(Instant::now());
        let timeout = Timespec {
            tv_sec: i64::try_from(nap.as_secs()).unwrap_or(1),
            tv_nsec: i64::from(nap.subsec_nanos()),
        };
        // An interrupted wait counts as a short one.
        if poll(&mut fds, Some(&timeout)).is_err() {
            return Vec::new();
        }
        let found = sources.iter().zip(&fds).map(|((source, _, _), fd)| (*source, fd.revents()));
        found.filter(|(_, flags)| !flags.is_empty()).collect()
    }

    fn sources(&self) -> Vec<(Source, BorrowedFd<'_>, PollFlags)> {
        let readable = PollFlags::IN;
        let mut all = vec![
            (Source::Signals, self.signals.as_fd(), readable),
            (Source::Listener, self.listener.as_fd(), readable),
        ];
        if let Some(container) = self.container.as_ref().filter(|_| self.init_ended.is_none()) {
            all.push((Source::InitEnd, container.pidfd.as_fd(), readable));
            let is_closed = self.is_init_replaced && self.state == State::Running;
            if self.outcome.is_none() && self.failure.is_none() && !is_closed {
                all.push((Source::Init, container.channel.as_fd(), readable));
            }
            let checks = container.checks.as_ref();
            all.extend(checks.map(|checks| (Source::Checks, checks.as_fd(), readable)));
            all.extend(
                container.oom.as_ref().map(|oom| (Source::OutOfMemory, oom.as_fd(), oom.flags())),
            );
        }
        // What an ended program left in its pipes is read at once.
        let is_paused =
            self.init_ended.is_none() && self.streams.paused_until(self.stepped_at).is_some();
        for stream in [Stream::Stdout, Stream::Stderr] {
            let spool = &self.spools[usize::from(stream.number() - 1)];
            let held_up = self.init_ended.is_none()
                && self.clients.lag_behind(spool, stream, self.spec.spool_bytes.0 / 2);
            let fd = self.streams.output(stream).filter(|_| !held_up && !is_paused);
            all.extend(fd.map(|fd| (Source::Output(stream), fd, readable)));
        }
        all.extend(self.streams.input().map(|fd| (Source::Input, fd, PollFlags::OUT)));
        let clients = self.clients.interest(self.streams.has_room()).enumerate();
        // Left out when no event is wanted, because a closed connection would wake the loop again
        // and again.
        let clients = clients.filter(|(_, (_, flags))| !flags.is_empty());
        all.extend(
            clients.map(|(at, (stream, flags))| (Source::Client(at), stream.as_fd(), flags)),
        );
        all.extend(
            self.services.interest().into_iter().map(|(fd, flags)| (Source::Service, fd, flags)),
        );
        all
    }

    fn next_timeout(&self) -> Instant {
        let nap = Instant::now() + MAX_WAIT;
        let ends = [
            self.services.next_timeout(),
            self.clients.next_timeout(self.stepped_at),
            self.streams.paused_until(self.stepped_at),
            self.held_signal.map(|(_, latest)| latest),
            self.ending.as_ref().filter(|_| self.init_ended.is_none()).map(|(_, at)| *at),
            self.init_ended.filter(|_| self.finished.is_none()).map(|at| at + DRAIN_TIMEOUT),
            self.finished.map(|at| at + DEREGISTER_TIMEOUT),
            self.finished.map(|at| at + READ_REST_TIMEOUT),
        ];
        // What was due up to then is done.
        ends.into_iter().flatten().filter(|at| *at > self.stepped_at).fold(nap, Instant::min)
    }

    fn handle(&mut self, source: Source, flags: PollFlags) {
        match source {
            Source::Signals => self.take_signals(),
            Source::Listener => self.accept(),
            Source::Init => self.listen_to_init(),
            Source::InitEnd => self.init_has_ended(),
            Source::OutOfMemory => self.look_at_memory(),
            Source::Checks => self.take_check_results(),
            Source::Output(stream) => {
                let spool = &mut self.spools[usize::from(stream.number() - 1)];
                self.streams.drain(stream, spool, self.spec.spool_bytes);
            }
            Source::Input => self.streams.feed(),
            Source::Client(at)
                if flags.intersects(PollFlags::IN | PollFlags::HUP | PollFlags::ERR) =>
            {
                if let Some(client) = self.clients.get(at) {
                    client.receive();
                }
            }
            // Sending and services are handled in every step of the loop.
            Source::Client(_) | Source::Service => {}
        }
    }

    fn accept(&mut self) {
        let report = self.report();
        let greeting = || Notice::State(Box::new(report.clone()));
        self.clients.accept(&self.listener, greeting, Instant::now());
    }

    /// Stops accepting connections, and returns whether a client had connected just before.
    fn takes_late_clients(&mut self) -> bool {
        if self.finished.is_some_and(|at| at.elapsed() >= READ_REST_TIMEOUT) {
            return false;
        }
        // If the socket's path stays, connecting is refused.
        let _ = std::fs::remove_file(self.spec.job_dir.join(crate::protocol::SOCKET_NAME));
        self.accept();
        !self.is_done()
    }

    fn take_signals(&mut self) {
        while let Some(signal) = sys::next_signal(self.signals.as_fd()) {
            match signal {
                libc::SIGTERM | libc::SIGINT => self.signal_after_deregistering(signal),
                // Init is reaped when its pidfd is readable; other signals have no meaning here.
                _ => {}
            }
        }
    }

    fn listen_to_init(&mut self) {
        loop {
            let Some(container) = &mut self.container else { return };
            match container.channel.receive_now::<FromInit>() {
                Ok(Some(message)) => self.take_message(message),
                Ok(None) => return,
                Err(_) if self.is_init_replaced && self.failure.is_none() => {
                    return self.take_message(FromInit::Running { pid: 1 });
                }
                Err(_) => {
                    // The channel is closed or broken. Init is killed in case it still runs.
                    let _ = sys::kill(container.init_pid as i32, libc::SIGKILL);
                    self.init_has_ended();
                    return;
                }
            }
        }
    }

    fn take_check_results(&mut self) {
        let Some(container) = &mut self.container else { return };
        while let Some(checks) = &mut container.checks {
            match checks.receive_now::<CommandResult>() {
                Ok(Some(result)) => {
                    let failure = result.failure.map(Failure::Command);
                    self.services.check_result(
                        result.check,
                        failure.map_or(Ok(()), Err),
                        Instant::now(),
                    );
                }
                Ok(None) => return,
                Err(_) => container.checks = None,
            }
        }
    }

    fn take_message(&mut self, message: FromInit) {
        match message {
            FromInit::Ready if self.state == State::Initial => self.init_is_ready(),
            FromInit::Running { pid } if self.state == State::Ready => {
                self.program = Some(pid);
                self.started_at = Some(unix_now());
                self.change_state(State::Running);
                container::forget_mounts(&self.spec.job_dir);
                log(&mut self.spools[2], "info", "starting the job");
                self.services.start(Instant::now());
            }
            FromInit::Replacing => self.is_init_replaced = true,
            FromInit::Failed { error } => self.failure = Some(error),
            FromInit::Relay { signal } => self.signal_after_deregistering(signal),
            FromInit::Exited { code, signal } => self.outcome = Some((code, signal)),
            FromInit::Ready | FromInit::Running { .. } => {}
        }
    }

    fn init_is_ready(&mut self) {
        let Some(container) = &mut self.container else { return };
        let mut fds = container.channel.take_descriptors();
        if self.spec.has_command_checks() {
            container.checks = fds.pop().map(Channel::new);
        }
        if let Err(error) = self.streams.open(self.spec.tty, self.spec.open_stdin, fds) {
            self.failure = Some(error.to_string());
            self.kill_all();
        }
        self.change_state(State::Ready);
        self.resume_if_wanted();
    }

    fn resume_if_wanted(&mut self) {
        if self.resume_wanted
            && self.state == State::Ready
            && let Some(container) = &self.container
        {
            self.resume_wanted = false;
            self.resumed = true;
            // If init has ended, that is noticed anyway.
            let _ = container.channel.send_now(&ToInit::Resume);
        }
    }

    fn change_state(&mut self, state: State) {
        self.state = state;
        if !state.has_ended() {
            let report = self.report();
            self.clients.notify_all(&Notice::State(Box::new(report)));
        }
    }

    fn report(&self) -> StateReport {
        let lives = self.init_ended.is_none();
        StateReport {
            job_id: self.spec.job_id.clone(),
            state: self.state,
            pid: self.container.as_ref().filter(|_| lives).map(|container| container.init_pid),
            supervisor_pid: std::process::id(),
            started_at_unix_ns: self.started_at,
            exit: self.exit.clone(),
            oom_kills: self.oom_kills,
            stdin_bytes: Some(self.streams.input_bytes()),
            streams: self.spools.iter().map(Spool::report).collect(),
            services: self.services.report(),
        }
    }
}

/// Creates a session, gives up the inherited directory and streams, and adopts orphaned processes
/// of the job.
fn leave_daemon() -> io::Result<()> {
    sys::close_rest()?;
    // Fails only if this process leads a process group already.
    let _ = rustix::process::setsid();
    rustix::process::chdir("/")?;
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    let null = File::options().read(true).write(true).open("/dev/null")?;
    sys::put_on(null.as_fd(), 0)
}

/// Writes a line to the init log, in the format logfmt.
fn log(spool: &mut Spool, level: &str, message: &str) {
    spool.append(format!("lvl={level} msg={message:?} component=containerinit\n").as_bytes());
}

fn unix_now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
