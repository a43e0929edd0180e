//! The states of a host's jobs: accepted, started, stopped, ended, restarted.

use std::time::Duration;

use host_job::{Change, Decision, Event as JobEvent, JobState, Outcome, RestartRule, Status};
use kit_ids::JobId;

use super::host::{Program, reservation};
use super::{Event, Order, World, process};

pub(super) fn ran_for(life: &JobState) -> Duration {
    match (life.started_at, life.ended_at) {
        (Some(start), Some(end)) => end.since_epoch().saturating_sub(start.since_epoch()),
        (None, _) | (_, None) => Duration::ZERO,
    }
}

impl World {
    pub(super) fn synced(&mut self, number: usize, boot: u64, job: JobId) {
        let host = &mut self.hosts[number];
        if !host.up || host.boot != boot {
            return;
        }
        host.disk.sync();
        if self.give_address(number, &job) {
            let takes = self.env.random.millis(20, 1500);
            self.env.after(takes, Event::Begin { host: number, boot, job });
        } else {
            let reason = "no free address".to_owned();
            self.handle_report(number, &job, JobEvent::Failed { reason });
        }
    }

    pub(super) fn begin(&mut self, number: usize, boot: u64, job: &JobId) {
        self.names += 1;
        let (now, program) = (self.env.now(), self.names);
        let host = &mut self.hosts[number];
        if !host.up || host.boot != boot {
            return;
        }
        let wall = host.clock.wall(now);
        let Some(record) = host.disk.read().get(job).cloned() else {
            panic!("{job} begins, and the host does not know it");
        };
        if record.life.status != Status::Starting {
            return;
        }
        if record.life.stop_requested {
            host.report(job, JobEvent::StoppedBeforeStart, wall);
            return self.ended(number, job);
        }
        let (root, process) = (record.root, record.process);
        let ip = self.link(number, job, process.as_str());
        self.env.note(format_args!("host {number}: {job} runs, {ip}"));
        let host = &mut self.hosts[number];
        host.programs.insert(job.clone(), Program { number: program, process, root, ip });
        host.report(job, JobEvent::Started, wall);
        host.check();
        self.schedule_repeated_report(number, job, &JobEvent::Started);
    }

    /// A supervisor's report may be repeated later, when the daemon already knows it or a newer one.
    fn schedule_repeated_report(&mut self, number: usize, job: &JobId, what: &JobEvent) {
        if self.env.random.chance(30) {
            let (boot, job, what) = (self.hosts[number].boot, job.clone(), what.clone());
            let late = self.env.random.millis(0, 20_000);
            self.env.after(late, Event::RepeatedReport { host: number, boot, job, what });
        }
    }

    pub(super) fn repeated_report(
        &mut self,
        number: usize,
        boot: u64,
        job: &JobId,
        what: JobEvent,
    ) {
        if self.hosts[number].up && self.hosts[number].boot == boot {
            self.handle_report(number, job, what);
        }
    }

    pub(super) fn stop(&mut self, number: usize, job: &JobId) {
        let (now, takes) = (self.env.now(), self.env.random.millis(50, 9000));
        let host = &mut self.hosts[number];
        if !host.up || !host.disk.read().contains_key(job) {
            return;
        }
        let job = &self.stop_lineage(number, job);
        let host = &mut self.hosts[number];
        let wall = host.clock.wall(now);
        host.report(job, JobEvent::StopRequested, wall);
        host.disk.sync();
        if let Some(program) = host.programs.get(job) {
            let program = program.number;
            self.env.after(takes, Event::ProgramEnds { host: number, program });
        }
    }

    pub(super) fn program_ends(&mut self, number: usize, program: u64) {
        let host = &mut self.hosts[number];
        let found = host.programs.iter().find(|(_, running)| running.number == program);
        let Some(job) = found.map(|(job, _)| job.clone()) else { return };
        let Some(program) = host.programs.remove(&job) else { return };
        self.note_released_address(&program);
        self.env.note(format_args!("host {number}: program of {job} ends"));
        // While the daemon is down, the supervisor keeps the exit status for the next daemon.
        if self.hosts[number].up {
            self.report_exit(number, &job, JobEvent::Exited { status: 1, reason: None });
        }
    }

    pub(super) fn report_exit(&mut self, number: usize, job: &JobId, how: JobEvent) {
        self.schedule_repeated_report(number, job, &how);
        self.handle_report(number, job, how);
    }

    fn handle_report(&mut self, number: usize, job: &JobId, what: JobEvent) {
        let host = &mut self.hosts[number];
        let wall = host.clock.wall(self.env.now());
        match host.report(job, what, wall) {
            Change::Stopped | Change::Failed => self.ended(number, job),
            Change::Nothing | Change::StopRecorded | Change::Started | Change::ReasonChanged => {
                host.check();
            }
        }
    }

    /// Releases what an ended job used, and decides whether it is restarted.
    fn ended(&mut self, number: usize, job: &JobId) {
        let awaits_restart = self.plan_restart(number, job);
        let host = &mut self.hosts[number];
        host.disk.sync();
        if !awaits_restart {
            host.ledger.release(job);
        }
        host.check();
        self.take_address_back(number, job);
        self.decide(number, job);
    }

    pub(super) fn decide(&mut self, number: usize, job: &JobId) {
        let seed = self.env.random.number();
        let host = &self.hosts[number];
        let Some(record) = host.disk.read().get(job) else { return };
        let outcome = Outcome {
            resurrect: process(record.process.as_str()).resurrect,
            stop_requested: record.life.stop_requested,
            ran_for: ran_for(&record.life),
            quick_ends: record.restarts,
        };
        if let Decision::Restart { delay, quick_ends } =
            RestartRule::default().decide(outcome, seed)
        {
            let (boot, job) = (host.boot, job.clone());
            self.env.after(delay, Event::Restart { host: number, boot, job, quick_ends });
        }
    }

    pub(super) fn restart(&mut self, number: usize, boot: u64, job: JobId, quick_ends: u32) {
        let successor = self.fresh_job(number);
        let host = &mut self.hosts[number];
        if !host.up || host.boot != boot || host.has_successor(&job) {
            return;
        }
        let Some(record) = host.disk.read().get(&job).cloned() else { return };
        if host.ledger.reserve(&successor, reservation(&record.process)).is_err() {
            let again = Event::Restart { host: number, boot, job, quick_ends };
            return self.env.after(Duration::from_secs(1), again);
        }
        let order = Order { job: successor, process: record.process };
        self.admit(number, order, Some(job), record.root, quick_ends);
    }
}
