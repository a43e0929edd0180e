//! Follows a job from the connection to its supervisor to its end.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use host_api::Timestamp;
use host_api::frame::Stream;
use host_container::protocol::{
    ExitRecord, HOST_OOM_FILE_NAME, HttpsCheck, Notice, Order, ServiceReport, State, StateReport,
    Stream as SupervisorStream, SupervisorFrame,
};
use host_job::{Change, Event};
use kit_backoff::Backoff;
use kit_clock::Wall;
use kit_ids::JobId;
use tokio::time::Instant;

use super::disk_watch::DiskWatch;
use super::ending::{self, ExitContext};
use super::memory::MemoryWatch;
use super::pump::{LogStart, Pump};
use super::{https, retry_until_stored, stop, time_limit};
use crate::host::{Host, is_direct};
use crate::store::StoreError;
use crate::supervisor::{Supervisor, order};

/// How long a program waits for pending attaches. A client that hangs must not keep the job from
/// running.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(30);

/// Delay before a broken connection to a supervisor is made again.
const RECONNECT_DELAY: Duration = Duration::from_millis(50);
const RECONNECT_DELAY_MAX: Duration = Duration::from_secs(5);
/// How many reasons for not being up are written to a job's log: a program may go up and down
/// forever.
const MAX_LOGGED_PROBLEMS: u32 = 20;
/// How long a job must be down for the same reason before that is logged: most programs need a
/// moment to start.
const PROBLEM_LOG_DELAY: Duration = Duration::from_secs(5);

/// How a job ended.
pub(super) struct End {
    pub(super) event: Event,
    /// When its program started and ended according to the supervisor: the daemon may not have been
    /// running.
    pub(super) ran: Option<(Timestamp, Timestamp)>,
}

/// The state of a job that is followed.
struct Follower<'a> {
    host: &'a Arc<Host>,
    job: &'a JobId,
    /// `None` for jobs whose output goes to the attached client only.
    pump: Option<Pump>,
    waits_for_attachers: bool,
    resumed: bool,
    /// Whether its program was seen running.
    started: bool,
    /// Whether its record says that its services were up.
    was_up: bool,
    /// The services that have not been up since the last report of a running program.
    awaited_services: BTreeSet<String>,
    exit: Option<ExitRecord>,
    /// `None` for jobs without a log.
    disk: Option<DiskWatch>,
    /// Checked together with the disk.
    memory: Option<MemoryWatch>,
    /// Why the job is not up and when that will be logged.
    problem: Option<(Instant, String)>,
    problems_logged: u32,
}

/// Follows a job with a live supervisor to its end.
pub(super) async fn follow(
    host: &Arc<Host>,
    job: &JobId,
    supervisor: Supervisor,
    log: LogStart,
) -> End {
    let pump = pump_of(host, job, log).await;
    let (waits_for_attachers, resumed, started) = (false, false, false);
    let disk = if pump.is_some() { disk_of(host, job).await } else { None };
    let record = host.jobs.get(job).await.ok().flatten();
    if let Some(record) = &record {
        time_limit::enforce(host, &record.active.job);
    }
    let memory = record.and_then(|record| MemoryWatch::new(host, &record.active.job));
    let (exit, problem, problems_logged) = (None, None, 0);
    let mut follower = Follower {
        host,
        job,
        pump,
        waits_for_attachers,
        resumed,
        started,
        was_up: false,
        awaited_services: BTreeSet::new(),
        exit,
        disk,
        memory,
        problem,
        problems_logged,
    };
    follower.follow_to_end(supervisor).await;
    let Follower { mut pump, exit, .. } = follower;
    // A supervisor whose job exited before the output was requested reports the exit first.
    drain(host, job, &mut pump);
    let exit = exit.or_else(|| read_exit(&host.job_dir(job)));
    end(host, job, pump, exit).await
}

/// Records the start of a program that ended before it was seen running.
async fn note_start(host: &Host, job: &JobId, exit: Option<&ExitRecord>) {
    if exit.is_none_or(|exit| exit.state != State::Exited) {
        return;
    }
    if let Err(error) = host.jobs.apply(job, Event::Started).await {
        tracing::error!(%job, %error, "cannot record the job's start");
    }
}

/// Records the end of a job whose supervisor had ended when the daemon started.
pub(super) async fn finish_ended(
    host: &Arc<Host>,
    job: &JobId,
    record: Option<ExitRecord>,
    log: LogStart,
) -> End {
    let mut pump = pump_of(host, job, log).await;
    drain(host, job, &mut pump);
    end(host, job, pump, record).await
}

/// Completes the log, with the reason of the end.
async fn end(host: &Host, job: &JobId, pump: Option<Pump>, exit: Option<ExitRecord>) -> End {
    note_start(host, job, exit.as_ref()).await;
    let ran = exit.as_ref().and_then(|exit| {
        let at = |nanos| Timestamp::from(Wall::from_epoch(Duration::from_nanos(nanos)));
        Some((at(exit.started_at_unix_ns?), at(exit.ended_at_unix_ns)))
    });
    let event = event_of(host, job, exit).await;
    if let Some(mut pump) = pump {
        pump.finish(host);
        if let Some(text) = ending::notice(&event) {
            pump.write_for_app(host, &text);
        }
    }
    End { event, ran }
}

impl Follower<'_> {
    /// Follows the job until its supervisor reports the end or is gone; a broken connection is made
    /// again.
    async fn follow_to_end(&mut self, mut supervisor: Supervisor) {
        let dir = self.host.job_dir(self.job);
        let mut pause = Backoff::new(RECONNECT_DELAY, RECONNECT_DELAY_MAX, rand::random());
        loop {
            if let Err(error) = self.follow_connection(supervisor).await {
                tracing::warn!(job = %self.job, %error, "lost the connection to the supervisor");
            }
            if self.exit.is_some() || read_exit(&dir).is_some() {
                return;
            }
            let Ok(again) = Supervisor::connect(&dir) else { return };
            // The order to start the program may have been lost with the connection; a second one
            // is harmless.
            self.resumed = false;
            supervisor = again;
            tokio::time::sleep(pause.next_delay()).await;
        }
    }

    async fn follow_connection(&mut self, supervisor: Supervisor) -> io::Result<()> {
        let Supervisor { mut reader, mut writer } = supervisor;
        if let Some(pump) = &self.pump {
            let [stdout, stderr, init] = pump.offsets().map(Some);
            writer.order(Order::OpenOutput { stdout, stderr, init }).await?;
        }
        while self.exit.is_none() {
            let frame = tokio::select! {
                frame = reader.next_frame() => frame?,
                () = wait_for_attachers(self.host, self.job), if self.waits_for_attachers => {
                    self.waits_for_attachers = false;
                    self.resumed = true;
                    writer.order(Order::Resume).await?;
                    continue;
                }
                () = disk_is_due(self.disk.as_ref()), if self.started && self.disk.is_some() => {
                    self.check_disk();
                    self.check_memory();
                    continue;
                }
                text = problem_is_due(self.problem.as_ref()) => {
                    self.log_problem(&text);
                    continue;
                }
            };
            match frame {
                Some(frame) => self.handle(frame).await,
                None => return Ok(()),
            }
        }
        Ok(())
    }

    async fn handle(&mut self, frame: SupervisorFrame) {
        match frame {
            SupervisorFrame::Output { stream, offset, bytes } => {
                if let Some(pump) = &mut self.pump {
                    pump.push(self.host, wire_stream(stream), offset, &bytes);
                }
            }
            SupervisorFrame::Notice(Notice::State(report)) => self.handle_state(*report).await,
            SupervisorFrame::Notice(Notice::Dropped { stream, bytes, .. }) => {
                if let Some(pump) = &mut self.pump {
                    log_dropped(self.host, pump, stream, bytes);
                }
            }
            // The supervisor has written it to the job's init log.
            SupervisorFrame::Notice(Notice::OutOfMemory { used, limit, .. }) => {
                let mib = |bytes: u64| bytes >> 20;
                let text = format!("OOM: used {} MB of {} MB", mib(used), mib(limit));
                tracing::warn!(job = %self.job, "{text}");
            }
            SupervisorFrame::Notice(Notice::Reply { error: Some(error), .. }) => {
                tracing::warn!(job = %self.job, %error, "the supervisor rejected a command");
            }
            SupervisorFrame::Notice(Notice::ServiceUp { service, addr }) => {
                tracing::info!(job = %self.job, %service, %addr, "service up");
                if self.awaited_services.remove(&service) {
                    self.note_if_up().await;
                }
            }
            SupervisorFrame::Notice(Notice::ServiceDown { service, addr, reason }) => {
                tracing::info!(job = %self.job, %service, %addr, %reason, "service down");
            }
            SupervisorFrame::Notice(Notice::HttpsCheck(check)) => self.check_later(check),
            SupervisorFrame::Notice(Notice::EndOfStream { stream, .. }) => {
                if let Some(pump) = &mut self.pump {
                    pump.end(self.host, wire_stream(stream));
                }
            }
            SupervisorFrame::Notice(Notice::Reply { error: None, .. }) => {}
        }
    }

    /// Does a health check over TLS and sends the result to the supervisor.
    fn check_later(&self, check: HttpsCheck) {
        let dir = self.host.job_dir(self.job);
        self.host.tasks.spawn_until_stop("https check", async move {
            let healthy = https::is_healthy(&check).await;
            let result = Order::HttpsResult { check: check.check, healthy };
            if let Err(error) = order(&dir, result).await {
                tracing::debug!(addr = %check.addr, %error, "cannot send the result of a health check");
            }
        });
    }

    async fn handle_state(&mut self, report: StateReport) {
        match report.state {
            State::Initial => {}
            State::Ready if self.resumed => {}
            State::Ready => {
                self.host.jobs.ready(self.job).await;
                self.waits_for_attachers = true;
            }
            State::Running => {
                if !std::mem::replace(&mut self.started, true) {
                    self.note_running(report.pid).await;
                }
                self.note_problems(&report.services).await;
            }
            State::Exited | State::Failed => self.exit = report.exit,
        }
    }

    /// Records the start. If the store fails, a task of its own tries again, so that the job's
    /// output continues.
    async fn note_running(&self, pid: Option<u32>) {
        if let Err(error) = record_start(self.host, self.job, pid).await {
            tracing::error!(job = %self.job, %error, "cannot record the job's start yet, trying again");
            let (host, job) = (self.host.clone(), self.job.clone());
            self.host.tasks.spawn_until_stop("note a start", async move {
                retry_until_stored(&job, || record_start(&host, &job, pid)).await;
            });
        }
    }

    /// Records why services are not up. A change that cannot be stored is repeated with the next
    /// report.
    async fn note_problems(&mut self, services: &[ServiceReport]) {
        let problems: Vec<_> = services.iter().filter_map(|one| one.problem.as_deref()).collect();
        let problem = (!problems.is_empty()).then(|| problems.join("; "));
        let checked = Event::Checked { problem: problem.clone() };
        match self.host.jobs.apply(self.job, checked).await {
            Ok(Change::ReasonChanged) => {
                // A service whose check only times out stays registered.
                let state = if services.iter().all(|service| service.up) {
                    "is busy or hangs, and gets requests only if no other job is healthy"
                } else {
                    "is not up"
                };
                let line = problem.map(|problem| format!("the job {state}: {problem}"));
                self.problem = line.map(|line| (Instant::now() + PROBLEM_LOG_DELAY, line));
            }
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(job = %self.job, %error, "cannot record why the job is not up");
            }
        }
        self.awaited_services =
            services.iter().filter(|it| !it.up).map(|it| it.name.clone()).collect();
        if !services.is_empty() {
            self.note_if_up().await;
        }
    }

    async fn note_if_up(&mut self) {
        if self.awaited_services.is_empty() && !self.was_up {
            let noted = self.host.jobs.change(self.job, |record| record.lineage.was_up = true);
            self.was_up = noted.await.is_ok();
        }
    }

    fn log_problem(&mut self, line: &str) {
        self.problem = None;
        self.problems_logged += 1;
        if let Some(pump) =
            self.pump.as_mut().filter(|_| self.problems_logged <= MAX_LOGGED_PROBLEMS)
        {
            pump.write_for_app(self.host, line);
        }
    }

    fn check_disk(&mut self) {
        let notice = self.disk.as_mut().and_then(DiskWatch::look);
        if let (Some(pump), Some(text)) = (&mut self.pump, notice) {
            pump.write_for_app(self.host, &text);
        }
    }

    fn check_memory(&mut self) {
        let warning = self.memory.as_mut().and_then(MemoryWatch::check);
        if let (Some(pump), Some(text)) = (&mut self.pump, warning) {
            pump.write_for_app(self.host, &text);
        }
    }
}

fn log_dropped(host: &Host, pump: &mut Pump, stream: SupervisorStream, bytes: u64) {
    let text =
        format!("{bytes} bytes of {} were dropped: they were not read in time", stream.name());
    pump.write_to_init_log(host, &text);
}

async fn record_start(host: &Arc<Host>, job: &JobId, pid: Option<u32>) -> Result<(), StoreError> {
    host.jobs.update(job, |active| active.pid = pid).await?;
    host.jobs.apply(job, Event::Started).await?;
    // The stop was requested while the job started, or an earlier daemon did not finish it.
    let record = host.jobs.get(job).await?;
    if record.is_some_and(|it| it.active.force_stop || it.lineage.unhealthy.is_some()) {
        stop::end_in_background(host, job);
    }
    Ok(())
}

async fn disk_is_due(disk: Option<&DiskWatch>) {
    match disk {
        Some(disk) => disk.is_due().await,
        None => std::future::pending().await,
    }
}

async fn problem_is_due(problem: Option<&(Instant, String)>) -> String {
    match problem {
        Some((due, text)) => {
            tokio::time::sleep_until(*due).await;
            text.clone()
        }
        None => std::future::pending().await,
    }
}

async fn disk_of(host: &Host, job: &JobId) -> Option<DiskWatch> {
    let job = host.jobs.get(job).await.ok().flatten()?.active.job;
    Some(DiskWatch::new(host.scratch.mount_point(&job.id), host.limits(&job).scratch, &job))
}

/// Waits until no attach is pending, but at most for [`ATTACH_TIMEOUT`].
async fn wait_for_attachers(host: &Host, job: &JobId) {
    if tokio::time::timeout(ATTACH_TIMEOUT, host.attaches.wait_for_attaches(job)).await.is_err() {
        tracing::warn!(%job, "a client took too long to attach; the program starts without it");
    }
}

async fn pump_of(host: &Arc<Host>, job: &JobId, log: LogStart) -> Option<Pump> {
    let record = host.jobs.get(job).await.ok().flatten()?;
    if is_direct(&record.active.job) {
        return None;
    }
    Some(Pump::open(host, host.origin(&record.active.job), log).await)
}

/// The record of the job's end, if there is one.
pub(crate) fn read_exit(job_dir: &Path) -> Option<ExitRecord> {
    host_container::client::read_exit(job_dir).unwrap_or_else(|error| {
        tracing::warn!(dir = %job_dir.display(), %error, "cannot read a job's exit record");
        None
    })
}

/// Logs the output that is left in the supervisor's spool, in order: messages of init, output of
/// the program, the end.
fn drain(host: &Host, job: &JobId, pump: &mut Option<Pump>) {
    let Some(pump) = pump else { return };
    let exit_message_offset =
        read_exit(&host.job_dir(job)).and_then(|exit| exit.exit_message_offset);
    drain_stream(host, job, pump, SupervisorStream::Init, exit_message_offset.unwrap_or(0));
    for stream in SupervisorStream::ALL {
        drain_stream(host, job, pump, stream, u64::MAX);
        pump.end(host, wire_stream(stream));
    }
}

fn drain_stream(host: &Host, job: &JobId, pump: &mut Pump, stream: SupervisorStream, end: u64) {
    let mut offset = pump.offsets()[usize::from(stream.number()) - 1];
    let Ok(spool) = host_container::Spool::open(&host.job_dir(job), stream) else { return };
    let mut chunk = vec![0; 64 * 1024];
    while offset < end {
        let room = chunk.len().min(usize::try_from(end - offset).unwrap_or(usize::MAX));
        let Ok(found) = spool.read(offset, &mut chunk[..room]) else { return };
        if found.count == 0 {
            return;
        }
        if found.offset > offset {
            log_dropped(host, pump, stream, found.offset - offset);
        }
        pump.push(host, wire_stream(stream), found.offset, &chunk[..found.count]);
        offset = found.offset + found.count as u64;
    }
}

pub(crate) fn wire_stream(stream: SupervisorStream) -> Stream {
    match stream {
        SupervisorStream::Stdout => Stream::Stdout,
        SupervisorStream::Stderr => Stream::Stderr,
        SupervisorStream::Init => Stream::Init,
    }
}

async fn event_of(host: &Host, job: &JobId, exit: Option<ExitRecord>) -> Event {
    match exit {
        None => Event::Failed { reason: "host: the job's supervisor was lost".to_owned() },
        Some(exit) => match exit.state {
            State::Exited => {
                let oom_kills = exit.oom_kills.max(is_host_out_of_memory(host, job).into());
                crate::usage::record_exit(host, job, oom_kills).await;
                if let Some(event) = time_limit::exit_event(host, job).await {
                    return event;
                }
                let terms = terms(host, job).await;
                let record = host.jobs.get(job).await.ok().flatten();
                let unhealthy = record.and_then(|record| record.lineage.unhealthy);
                let reason = unhealthy.or_else(|| ending::reason(&exit, terms?));
                Event::Exited { status: exit.exit_status(), reason }
            }
            State::Failed | State::Initial | State::Ready | State::Running => {
                Event::Failed { reason: exit.error.unwrap_or_else(|| "unknown failure".to_owned()) }
            }
        },
    }
}

/// The context in which the end is described; `None` when the job's record cannot be read.
async fn terms(host: &Host, job: &JobId) -> Option<ExitContext> {
    let active = host.jobs.get(job).await.ok().flatten()?.active;
    Some(ExitContext {
        memory: host.limits(&active.job).memory,
        is_host_out_of_memory: is_host_out_of_memory(host, job),
        stop_asked: active.force_stop || host.shutting_down.load(Ordering::SeqCst),
        grace: stop::grace(host, &active.job),
    })
}

fn is_host_out_of_memory(host: &Host, job: &JobId) -> bool {
    host.job_dir(job).join(HOST_OOM_FILE_NAME).exists()
}
