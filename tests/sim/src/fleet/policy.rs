//! Jobs with a restart policy: pending restarts, successors, and the restart token.

use host_job::{Boot, BootDecision, Exit, ExitCause, decide_boot, decide_restart};
use kit_ids::JobId;
use placement::ProcessName;

use super::host::reservation;
use super::lives::ran_for;
use super::{Event, FAST, Order, WEB, World};

pub(super) fn has_policy(process: &ProcessName) -> bool {
    [WEB, FAST].contains(&process.as_str())
}

impl World {
    /// Notes the restart of a job that has just exited, and returns whether it has one. The caller syncs the disk.
    pub(super) fn plan_restart(&mut self, number: usize, job: &JobId) -> bool {
        let host = &mut self.hosts[number];
        let mut jobs = host.jobs();
        let Some(record) = jobs.get_mut(job).filter(|it| has_policy(&it.process)) else {
            return false;
        };
        let crash = ExitCause::Process { is_covered: true };
        record.pending = decide_restart(Exit {
            cause: if host.is_adopting { ExitCause::Boot } else { crash },
            stop_requested: record.life.stop_requested,
            host_is_draining: false,
            restarts: record.restarts,
            ran_for: ran_for(&record.life),
        });
        let pending = record.pending;
        host.disk.write(jobs);
        if let Some(restart) = pending.filter(|_| !host.is_adopting) {
            let due = Event::RestartIsDue { host: number, boot: host.boot, job: job.clone() };
            self.env.after(restart.delay, due);
        }
        pending.is_some()
    }

    /// A new daemon continues or cancels the restarts that it has found.
    pub(super) fn resume_restarts(&mut self, number: usize) {
        let host = &self.hosts[number];
        let boot = host.boot;
        let decision =
            decide_boot(Boot { is_only_member: false, is_draining: false, token: host.token });
        for (job, record) in host.jobs() {
            let Some(restart) = record.pending else { continue };
            if decision == BootDecision::Restart {
                self.env.after(restart.delay, Event::RestartIsDue { host: number, boot, job });
            } else {
                self.cancel_restart(number, &job);
            }
        }
    }

    pub(super) fn cancel_restart(&mut self, number: usize, job: &JobId) {
        if self.take_pending(number, job).is_some() {
            self.hosts[number].disk.sync();
        }
    }

    /// One write ends the pending restart and adds the successor, which takes over the reservation.
    pub(super) fn restart_is_due(&mut self, number: usize, boot: u64, job: JobId) {
        if !self.hosts[number].up || self.hosts[number].boot != boot {
            return;
        }
        let Some(restart) = self.take_pending(number, &job) else { return };
        let successor = self.fresh_job(number);
        let host = &mut self.hosts[number];
        let record = host.disk.read()[&job].clone();
        assert!(!host.stopped_lineages.contains(&record.root), "{job} was stopped, and returns");
        let reserved = host.ledger.reserve(&successor, reservation(&record.process));
        assert_eq!(reserved, Ok(()), "{job} has lost its reservation");
        let order = Order { job: successor, process: record.process };
        self.admit(number, order, Some(job), record.root, restart.restarts);
    }

    fn take_pending(&mut self, number: usize, job: &JobId) -> Option<host_job::Restart> {
        let host = &mut self.hosts[number];
        let mut jobs = host.jobs();
        let restart = jobs.get_mut(job)?.pending.take()?;
        host.disk.write(jobs);
        host.ledger.release(job);
        Some(restart)
    }

    /// The job that a stop of `job` applies to.
    pub(super) fn stop_lineage(&mut self, number: usize, job: &JobId) -> JobId {
        let host = &mut self.hosts[number];
        let record = &host.disk.read()[job];
        if !has_policy(&record.process) {
            return job.clone();
        }
        let root = record.root.clone();
        // Later jobs have higher IDs.
        let latest = host.disk.read().iter().rfind(|(_, other)| other.root == root);
        let latest = latest.map_or(job, |(id, _)| id).clone();
        host.stopped_lineages.insert(root);
        self.cancel_restart(number, &latest);
        latest
    }
}
