//! Health checks: [`Checker`] does them, [`Monitor`] derives the state of the service from their
//! results.

use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use rustix::event::PollFlags;

use super::ServiceEvent;
use super::exchange::{Answer, Exchange};
use crate::init::{CommandCheck, CommandFailure};
use crate::protocol::{CheckKind, HealthCheck, HttpsCheck};

/// Interval of checks until the first success.
const START_INTERVAL: Duration = Duration::from_millis(100);
/// The same for commands, which cost more.
const COMMAND_START_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest interval while a starting job refuses connections.
const MIN_REFUSED_INTERVAL: Duration = Duration::from_millis(5);
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// How many bytes of a body are searched for the expected text.
const BODY_SEARCHED: usize = 5120;

/// The state of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Up,
    Down,
}

/// Why a check failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The connection was refused: nothing listens on the port.
    Refused,
    /// There was no answer in time.
    Silent,
    /// The answer had another status.
    Status(u16),
    /// The answer did not contain the expected text.
    Text,
    /// The command exited with an error.
    Command(CommandFailure),
    /// The answer was invalid, or the daemon reported a failed check over TLS.
    Other,
}

/// Derives the state from results: the first success counts at once, later changes need `threshold`
/// equal results in a row.
#[derive(Debug)]
pub(super) struct Monitor {
    status: Option<Health>,
    threshold: u32,
    against: u32,
    /// One success is always enough, as in Docker.
    recovers_at_once: bool,
}

impl Monitor {
    pub(super) fn new(threshold: u32) -> Self {
        Self { status: None, threshold: threshold.max(1), against: 0, recovers_at_once: false }
    }

    /// Adds a result, and returns the new state if it changed.
    pub(super) fn result(&mut self, healthy: bool) -> Option<Health> {
        let seen = if healthy { Health::Up } else { Health::Down };
        match self.status {
            None if healthy => self.change(Health::Up),
            None => None,
            Some(status) if status == seen => {
                self.against = 0;
                None
            }
            Some(_) if healthy && self.recovers_at_once => self.change(seen),
            Some(_) => {
                self.against += 1;
                if self.against >= self.threshold { self.change(seen) } else { None }
            }
        }
    }

    fn change(&mut self, to: Health) -> Option<Health> {
        self.status = Some(to);
        self.against = 0;
        Some(to)
    }
}

/// Repeats the health check of one service.
#[derive(Debug)]
pub(super) struct Checker {
    number: u32,
    addr: String,
    check: HealthCheck,
    monitor: Monitor,
    started: Instant,
    kill_after: Instant,
    next: Instant,
    running: Option<Exchange>,
    /// The result of a check that ran elsewhere.
    answer: Option<Result<(), Failure>>,
    /// Why the last check failed, if it did.
    failure: Option<Failure>,
}

impl Checker {
    pub(super) fn new(number: u32, addr: &str, check: &HealthCheck, now: Instant) -> Self {
        Self {
            number,
            addr: addr.to_owned(),
            monitor: Monitor {
                recovers_at_once: check.standalone,
                ..Monitor::new(check.threshold)
            },
            started: now,
            kill_after: now + check.start_timeout,
            check: check.clone(),
            next: now,
            running: None,
            answer: None,
            failure: None,
        }
    }

    /// Starts checks that are due and takes answers that have arrived.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        events: &mut Vec<ServiceEvent>,
    ) -> Option<Health> {
        if let Some(result) = self.answer.take() {
            return self.take_result(result.err(), now);
        }
        if self.running.is_none() && now >= self.next {
            if self.check.standalone {
                self.run_command(now, events);
                return None;
            }
            self.next = now + self.interval(now);
            if let Err(failure) = self.begin(now, events) {
                return self.take_result(Some(failure), now);
            }
        }
        let over = self.running.as_mut()?.advance(now)?;
        self.running = None;
        let failure = match over {
            Ok(answer) => self.judge(&answer),
            Err(error) => Some(Failure::of(&error)),
        };
        if failure.is_none() && self.check.kind == CheckKind::Command {
            self.run_command(now, events);
            return None;
        }
        self.take_result(failure, now)
    }

    fn run_command(&mut self, now: Instant, events: &mut Vec<ServiceEvent>) {
        events.push(ServiceEvent::RunCommand(self.command()));
        // The result comes before, or the process that runs commands is gone.
        self.next = now + self.check.timeout + CHECK_TIMEOUT;
    }

    /// Why the last check failed, if the service is not up.
    pub(super) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref().filter(|_| self.monitor.status != Some(Health::Up))
    }

    /// Whether the job must be killed because the service is not up in time.
    pub(super) fn must_kill(&self, now: Instant) -> bool {
        self.check.kill_down && now >= self.kill_after && self.monitor.status != Some(Health::Up)
    }

    pub(super) fn answered(&mut self, result: Result<(), Failure>, now: Instant) {
        self.answer = Some(result);
        self.next = self.next.max(now);
    }

    pub(super) fn interest(&self) -> Option<(BorrowedFd<'_>, PollFlags)> {
        self.running.as_ref().map(Exchange::interest)
    }

    pub(super) fn next_timeout(&self) -> Instant {
        let next = self.running.as_ref().map_or(self.next, Exchange::deadline);
        // Matters only once; afterwards changes of the state decide.
        if self.check.kill_down && self.monitor.status.is_none() {
            next.min(self.kill_after)
        } else {
            next
        }
    }

    fn take_result(&mut self, failure: Option<Failure>, now: Instant) -> Option<Health> {
        let change = self.monitor.result(failure.is_none());
        if !self.failure.as_ref().zip(failure.as_ref()).is_some_and(|(old, new)| old.resembles(new))
        {
            self.failure = failure;
        }
        self.next = now + self.interval(now);
        change
    }

    fn interval(&self, now: Instant) -> Duration {
        let is_refused = self.failure == Some(Failure::Refused);
        match (self.monitor.status, self.check.kind) {
            (Some(_), _) => self.check.interval,
            (None, CheckKind::Command) => {
                self.check.start_interval.unwrap_or(COMMAND_START_INTERVAL)
            }
            // Requests may be waiting for this job, and a refused connection does not reach its
            // process. The interval grows with the job's age, so a slow start causes few extra checks.
            (None, CheckKind::Tcp | CheckKind::Http) if is_refused => {
                let age = now.saturating_duration_since(self.started);
                (age / 10).clamp(MIN_REFUSED_INTERVAL, START_INTERVAL)
            }
            (None, CheckKind::Tcp | CheckKind::Http | CheckKind::Https) => START_INTERVAL,
        }
    }

    fn begin(&mut self, now: Instant, events: &mut Vec<ServiceEvent>) -> Result<(), Failure> {
        let request = match self.check.kind {
            CheckKind::Tcp | CheckKind::Command => Vec::new(),
            CheckKind::Http => self.request(),
            CheckKind::Https => {
                events.push(ServiceEvent::AskHttps(self.question()));
                return Ok(());
            }
        };
        let addr: SocketAddr = self.addr.parse().map_err(|_| Failure::Other)?;
        let started = Exchange::start(addr, request, BODY_SEARCHED, now + CHECK_TIMEOUT);
        self.running = Some(started.map_err(|error| Failure::of(&error))?);
        Ok(())
    }

    fn request(&self) -> Vec<u8> {
        let host = if self.check.host.is_empty() { &self.addr } else { &self.check.host };
        let path = if self.check.path.is_empty() { "/" } else { &self.check.path };
        let text = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        text.into_bytes()
    }

    fn command(&self) -> CommandCheck {
        CommandCheck {
            check: self.number,
            args: self.check.command.clone(),
            timeout: self.check.timeout,
        }
    }

    fn question(&self) -> HttpsCheck {
        HttpsCheck {
            check: self.number,
            addr: self.addr.clone(),
            host: self.check.host.clone(),
            path: self.check.path.clone(),
            expect_status: self.check.expect_status,
            expect_text: self.check.expect_text.clone(),
            timeout: CHECK_TIMEOUT,
        }
    }

    /// Why an answer counts as a failure, if it does.
    fn judge(&self, answer: &Answer) -> Option<Failure> {
        if matches!(self.check.kind, CheckKind::Tcp | CheckKind::Command) {
            return None;
        }
        if answer.status != self.check.expect_status {
            return Some(Failure::Status(answer.status));
        }
        let body = &answer.body[..answer.body.len().min(BODY_SEARCHED)];
        let text = self.check.expect_text.as_bytes();
        let has_text = text.is_empty() || body.windows(text.len()).any(|window| window == text);
        (!has_text).then_some(Failure::Text)
    }
}

impl Failure {
    /// Whether two commands failed alike. Output that differs only in numbers, such as a time, is
    /// not reported again.
    fn resembles(&self, other: &Self) -> bool {
        let (Self::Command(one), Self::Command(other)) = (self, other) else { return false };
        let words = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
        one.status == other.status && words(&one.output) == words(&other.output)
    }

    fn of(error: &std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::ConnectionRefused {
            Self::Refused
        } else if error.kind() == std::io::ErrorKind::TimedOut {
            Self::Silent
        } else {
            Self::Other
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_need_a_row_of_results_but_the_first_success_counts() {
        for (results, want) in [
            ("- -", "  "),
            ("-+", " U"),
            ("+--", "U D"),
            ("+-+--", "U   D"),
            ("+--+-++", "U D   U"),
        ] {
            let mut monitor = Monitor::new(2);
            let changes: String = results
                .chars()
                .filter(|c| *c != ' ')
                .map(|c| match monitor.result(c == '+') {
                    Some(Health::Up) => 'U',
                    Some(Health::Down) => 'D',
                    None => ' ',
                })
                .collect();
            assert_eq!(changes, want, "{results}");
        }
    }

    #[test]
    fn only_a_starting_job_that_refuses_connections_is_checked_sooner() {
        let (start, check) = (Instant::now(), HealthCheck::new(CheckKind::Http));
        let mut checker = Checker::new(0, "127.0.0.1:1", &check, start);
        for (age_millis, failure, want) in [
            (0, Some(Failure::Refused), MIN_REFUSED_INTERVAL),
            (300, Some(Failure::Refused), Duration::from_millis(30)),
            (330, Some(Failure::Status(503)), START_INTERVAL),
            (5000, Some(Failure::Refused), START_INTERVAL),
            (5100, None, check.interval),
            (7100, Some(Failure::Refused), check.interval),
        ] {
            let now = start + Duration::from_millis(age_millis);
            checker.take_result(failure, now);
            assert_eq!(checker.next_timeout() - now, want, "after {age_millis} ms");
        }
    }

    #[test]
    fn a_job_that_never_comes_up_is_killed_after_its_start_time() {
        let now = Instant::now();
        let check = HealthCheck { kill_down: true, ..HealthCheck::new(CheckKind::Tcp) };
        let checker = Checker::new(0, "127.0.0.1:1", &check, now);
        assert!(!checker.must_kill(now + Duration::from_secs(9)));
        assert!(checker.must_kill(now + Duration::from_secs(10)));
    }
}
