//! The end of a job: kills remaining processes, drains output, removes cgroups and writes the
//! record of the end.

use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use super::{DEREGISTER_TIMEOUT, DRAIN_TIMEOUT, READ_REST_TIMEOUT, Supervisor, log, unix_now};
use crate::cgroup::Cgroups;
use crate::error::plain_error;
use crate::init::FromInit;
use crate::protocol::{EXIT_FILE_NAME, ExitRecord, HOST_OOM_FILE_NAME, Notice, State};
use crate::sys;

/// How long the removal of cgroups waits for processes to end.
const REMOVE: Duration = Duration::from_secs(2);
const FATAL: &str = "FATAL: a container process was killed due to lack of available memory";

impl Supervisor {
    /// Handles the end of init. All other processes end with its pid namespace; without one they
    /// are killed through the cgroups.
    pub(super) fn init_has_ended(&mut self) {
        if self.init_ended.is_some() {
            return;
        }
        let Some(container) = &mut self.container else { return };
        // Its last messages may still be in the channel.
        let mut exit_messages = Vec::new();
        while let Ok(Some(message)) = container.channel.receive_now() {
            exit_messages.push(message);
        }
        let mut status = None;
        sys::wait_until_ended(&container.pidfd);
        while let Some(reaped) = sys::reap() {
            if reaped.pid == container.init_pid as i32 {
                status = Some((reaped.code, reaped.signal));
            }
        }
        let _ = container.cgroup.kill();
        for message in exit_messages {
            self.take_message(message);
        }
        self.judge(status.unwrap_or((None, None)));
        self.look_at_memory();
        self.init_ended = Some(Instant::now());
    }

    /// Derives the outcome when init ended without reporting one: it was killed, and the program
    /// with it, or the program had replaced it.
    fn judge(&mut self, (code, signal): (Option<i32>, Option<i32>)) {
        if self.outcome.is_some() || self.failure.is_some() {
            return;
        }
        if self.is_init_replaced {
            // The program may have exited before the end of the channel was noticed.
            self.take_message(FromInit::Running { pid: 1 });
            self.outcome = Some((code, signal));
        } else if self.state == State::Running {
            self.outcome = Some((None, signal.or(Some(libc::SIGKILL))));
        } else {
            let how = match (code, signal) {
                (_, Some(signal)) => format!("by signal {signal}"),
                (code, None) => format!("with code {}", code.unwrap_or(0)),
            };
            self.failure = Some(format!("init exited {how} before the command started"));
        }
    }

    /// Reports processes that the kernel killed for lack of memory since the last call.
    pub(super) fn look_at_memory(&mut self) {
        let Some(container) = &self.container else { return };
        if let Some(oom) = &container.oom {
            oom.acknowledge();
        }
        let kills = container.cgroup.oom_kills();
        if kills <= self.oom_kills {
            return;
        }
        let memory = container.cgroup.memory().unwrap_or_default();
        // The memory of the killed process may be free already, so the maximum is reported.
        let used = memory.peak.unwrap_or(memory.used).max(memory.used).min(self.spec.cgroup.memory);
        let limit = self.spec.cgroup.memory;
        let mut text = format!("{FATAL}: used {} of {limit}", rounded(used.0));
        // The file describes the latest kill. An error affects only the wording of the exit's reason.
        let file = self.spec.job_dir.join(HOST_OOM_FILE_NAME);
        let _ = if container.cgroup.has_reached_limit() {
            fs::remove_file(file)
        } else {
            text.push_str(", but the host ran out of memory");
            fs::write(file, "")
        };
        let line = format!("lvl=crit msg={text:?} component=flynn-host\n");
        for _ in self.oom_kills..kills.min(self.oom_kills + 10) {
            self.spools[2].append(line.as_bytes());
        }
        self.oom_kills = kills;
        self.clients.notify_all(&Notice::OutOfMemory { used: used.0, limit: limit.0, kills });
    }

    /// Writes the record of the end once the output is complete.
    pub(super) fn finish_if_ended(&mut self) {
        let Some(ended) = self.init_ended.filter(|_| self.finished.is_none()) else { return };
        if !self.streams.are_drained() && ended.elapsed() < DRAIN_TIMEOUT {
            return;
        }
        self.streams.close_all();
        self.exit_message_offset = self.spools[2].end();
        self.stop_services("the job has ended", Instant::now());
        let record = self.record();
        self.log_end(&record);
        self.remove_groups();
        if let Err(error) = write_record(&self.spec.job_dir, &record) {
            let line = format!("the exit record cannot be written: {}", plain_error(&error));
            log(&mut self.spools[2], "error", &line);
        }
        self.change_state(record.state);
        self.exit = Some(record);
        self.finished = Some(Instant::now());
    }

    /// Whether the supervisor can end.
    pub(super) fn is_done(&self) -> bool {
        let Some(finished) = self.finished else { return false };
        let services = self.services.is_quiet() || finished.elapsed() >= DEREGISTER_TIMEOUT;
        services
            && (self.clients.all_notified(Instant::now())
                || finished.elapsed() >= READ_REST_TIMEOUT)
    }

    fn record(&self) -> ExitRecord {
        let (code, signal) = self.outcome.unwrap_or((None, None));
        let state = if self.failure.is_some() { State::Failed } else { State::Exited };
        let memory = self.container.as_ref().and_then(|container| container.cgroup.memory());
        ExitRecord {
            job_id: self.spec.job_id.clone(),
            state,
            code,
            signal,
            killed: self.killed.clone(),
            oom_kills: self.oom_kills,
            memory_peak: memory.and_then(|memory| memory.peak),
            error: self.failure.clone(),
            exit_message_offset: Some(self.exit_message_offset),
            stdout_bytes: Some(self.spools[0].end()),
            started_at_unix_ns: self.started_at,
            ended_at_unix_ns: unix_now(),
        }
    }

    fn log_end(&mut self, record: &ExitRecord) {
        let spool = &mut self.spools[2];
        match (&record.error, record.signal) {
            (Some(error), _) => log(spool, "error", &format!("the job cannot run: {error}")),
            (None, Some(signal)) => log(spool, "info", &format!("job exited signal={signal}")),
            (None, None) => {
                log(spool, "info", &format!("job exited status={}", record.exit_status()))
            }
        }
    }

    fn remove_groups(&mut self) {
        let Some(container) = &self.container else { return };
        if let Err(error) = container.cgroup.remove(REMOVE) {
            let line = format!("cannot remove control groups: {}", plain_error(&error));
            log(&mut self.spools[2], "warn", &line);
        }
    }
}

/// Writes the record atomically and durably.
fn write_record(job_dir: &Path, record: &ExitRecord) -> io::Result<()> {
    let text = serde_json::to_vec(record)?;
    kit_atomic_file::replace(&job_dir.join(EXIT_FILE_NAME), &text, 0o600)
}

/// Moves the supervisor out of the daemon's systemd unit, whose processes end with the daemon. Does
/// nothing without systemd.
pub(super) fn leave_unit(prefix: &str, warn: impl FnOnce(&str)) {
    let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let in_unit = own.lines().any(|line| {
        let mut parts = line.splitn(3, ':').skip(1);
        matches!(parts.next(), Some("" | "name=systemd"))
            && parts.next().is_some_and(|path| path != "/")
    });
    if !in_unit {
        return;
    }
    let left =
        Cgroups::detect().and_then(|trees| trees.adopt_supervisor(prefix, std::process::id()));
    if let Err(error) = left {
        warn(&format!("staying in the daemon's control group: {}", plain_error(&error)));
    }
}

/// Rounds to whole MiB, so that people can compare it with a limit.
fn rounded(bytes: u64) -> kit_units::Bytes {
    const MIB: u64 = 1 << 20;
    if bytes < MIB {
        kit_units::Bytes(bytes)
    } else {
        kit_units::Bytes::mib((bytes + MIB / 2) / MIB)
    }
}
