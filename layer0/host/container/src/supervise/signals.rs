//! Signals for the program, and events of its services. Before a job is ended, its services are
//! deregistered.

use std::time::Instant;

use super::{DEREGISTER_TIMEOUT, Supervisor, log};
use crate::init::ToInit;
use crate::protocol::{KillCause, Notice, State};
use crate::services::ServiceEvent;
use crate::sys;

impl Supervisor {
    /// Deregisters the services first, so that no client is sent to a program that is ending.
    pub(super) fn signal_after_deregistering(&mut self, signal: i32) {
        let now = Instant::now();
        self.stop_services("the job was asked to stop", now);
        if !self.holds(libc::SIGKILL) {
            self.held_signal = Some((signal, now + DEREGISTER_TIMEOUT));
        }
    }

    pub(super) fn holds(&self, signal: i32) -> bool {
        self.held_signal.is_some_and(|(held, _)| held == signal)
    }

    /// Sends a held signal when the services are deregistered or the time is up.
    pub(super) fn deliver_held_signal(&mut self, now: Instant) {
        if let Some((signal, latest)) = self.held_signal
            && (self.services.is_quiet() || now >= latest)
            && !self.is_starting()
        {
            self.held_signal = None;
            if self.send_signal(signal).is_err() && self.state < State::Running {
                // The job was told to end before its program ran, so there is no process to signal.
                self.kill_all();
            }
        }
    }

    /// Whether init was ordered to start the program and has not reported the result.
    pub(super) fn is_starting(&self) -> bool {
        self.resumed
            && self.state == State::Ready
            && self.init_ended.is_none()
            && self.failure.is_none()
    }

    /// Sends a signal to the program at once.
    pub(super) fn send_signal(&mut self, signal: i32) -> Result<(), String> {
        // A paused job could not use its stop timeout.
        self.thaw();
        if self.state.can_signal() && self.signal_programs(signal) {
            return Ok(());
        }
        let Some(container) = self.container.as_ref().filter(|_| self.state.can_signal()) else {
            return Err("the job is not running".to_owned());
        };
        if signal == libc::SIGKILL {
            self.killed.get_or_insert(KillCause::Ordered);
            // Through the cgroup instead of init, which may be frozen or out of memory.
            return container.cgroup.kill().map_err(|error| error.to_string());
        }
        if self.is_init_replaced {
            // Once the program is reaped, its id may belong to another process.
            if self.init_ended.is_some() {
                return Ok(());
            }
            return sys::kill(container.init_pid as i32, signal).map_err(|error| error.to_string());
        }
        container.channel.send_now(&ToInit::Signal { signal }).map_err(|error| error.to_string())
    }

    /// Kills all processes of the job.
    pub(super) fn kill_all(&self) {
        if let Some(container) = &self.container {
            // The cgroup may be gone already.
            let _ = container.cgroup.kill();
        }
    }

    fn thaw(&self) {
        if let Some(container) = &self.container {
            container.cgroup.thaw();
        }
    }

    /// Continues health checks and registrations.
    pub(super) fn advance_services(&mut self, now: Instant) {
        if self.services.resume_checks(now) {
            // The pause is over, unless its guard was killed together with the daemon.
            self.thaw();
        }
        let mut events = Vec::new();
        self.services.advance(now, &mut events);
        self.take_service_events(events);
    }

    /// Deregisters all services for good.
    pub(super) fn stop_services(&mut self, reason: &str, now: Instant) {
        let mut events = Vec::new();
        self.services.stop(reason, now, &mut events);
        self.take_service_events(events);
    }

    fn take_service_events(&mut self, events: Vec<ServiceEvent>) {
        for event in events {
            match event {
                ServiceEvent::Up { service, addr } => {
                    self.clients.notify_all(&Notice::ServiceUp { service, addr });
                }
                ServiceEvent::Down { service, addr, reason } => {
                    log(
                        &mut self.spools[2],
                        "info",
                        &format!("service {service} is down: {reason}"),
                    );
                    self.clients.notify_all(&Notice::ServiceDown { service, addr, reason });
                }
                ServiceEvent::AskHttps(check) => {
                    // Without a client the last result counts.
                    self.clients.notify_one(&Notice::HttpsCheck(check));
                }
                ServiceEvent::RunCommand(check) => {
                    let checks = self.container.as_ref().and_then(|it| it.checks.as_ref());
                    // A job whose checks cannot run stays as healthy as it was.
                    let _ = checks.map(|checks| checks.send_now(&check));
                }
                ServiceEvent::Kill { service, problem } => {
                    let problem = problem.unwrap_or_else(|| "its health check fails".to_owned());
                    let line = format!("killing the job: service {service} is down: {problem}");
                    log(&mut self.spools[2], "error", &line);
                    self.killed.get_or_insert(KillCause::ServiceDown { service, problem });
                    let _ = self.send_signal(libc::SIGKILL);
                }
                ServiceEvent::Log(line) => log(&mut self.spools[2], "warn", &line),
            }
        }
    }
}
