//! What a simulated host does by itself: it restarts jobs with a policy, by the decisions of `host-job`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use host_api::{ActiveJob, JobStatus, META_PREDECESSOR, RestartPolicy, Timestamp};
use host_job::{
    Activity, Boot, BootDecision, Exit, ExitCause, Healer, HealingRule, Health, TokenCheck,
};
use kit_clock::{Mono, Wall};
use kit_ids::JobId;

use super::invariants::BrokenRule;
use super::world::{SimulatedHost, World};
use crate::{lineage, records};

/// The state of a host's daemon beside its jobs.
#[derive(Debug, Default)]
pub(super) struct Daemon {
    /// It runs with `--no-resurrect`, which leaves restarts to the scheduler.
    pub(super) no_resurrect: bool,
    /// Every job exits with status 1 after a second.
    pub(super) crashes_jobs: bool,
    pub(super) is_off: bool,
    pub(super) token: Option<String>,
    /// The restarts that wait for the token after a boot.
    pub(super) boot: Option<PendingBoot>,
    pub(super) broken_rule: Option<BrokenRule>,
    heartbeat_at: u64,
    healer: Healer,
    /// Jobs that have passed their check.
    passed: BTreeSet<JobId>,
    /// The restart count of each awaited successor.
    next_restarts: BTreeMap<JobId, u32>,
    successors: u64,
}

#[derive(Debug)]
pub(super) struct PendingBoot {
    /// The token that was on the disk.
    token: Option<String>,
    jobs: Vec<JobId>,
}

pub(super) fn timestamp(at: u64) -> Timestamp {
    Wall::from_epoch(Duration::from_secs(at)).into()
}

impl SimulatedHost {
    /// A job's process exits, or never ran if there is no status.
    pub(super) fn exit(&mut self, id: &JobId, exit_status: Option<i32>, at: u64) {
        let policy = self.jobs.get(id).and_then(|active| active.job.restart);
        let is_covered = policy.is_some_and(|policy| policy.on.covers(exit_status));
        self.end_job(id, exit_status, ExitCause::Process { is_covered }, at);
    }

    fn end_job(&mut self, id: &JobId, exit_status: Option<i32>, cause: ExitCause, at: u64) {
        let active = self.jobs.get_mut(id).expect("a listed job");
        active.status = match exit_status {
            Some(0) => JobStatus::Done,
            _ if active.started_at.is_zero() => JobStatus::Failed,
            _ => JobStatus::Crashed,
        };
        active.exit_status = exit_status;
        active.ended_at = timestamp(at);
        let Some(policy) = active.job.restart else { return };
        let restart = host_job::decide_restart(Exit {
            cause,
            stop_requested: active.force_stop,
            host_is_draining: self.draining,
            restarts: policy.restarts,
            ran_for: records::ran_for(active),
        });
        let Some(restart) = restart else { return };
        if self.daemon.no_resurrect || self.daemon.broken_rule == Some(BrokenRule::NoRestart) {
            return;
        }
        self.daemon.successors += 1;
        let host = id.host_part();
        let number = self.daemon.successors;
        let unique = format!("{:08x}-0000-4000-8000-{at:06}{number:06}", host.as_bytes()[0]);
        active.successor = format!("{host}-{unique}").parse().ok();
        active.restart_at = Some(timestamp(at + restart.delay.as_secs()));
        self.daemon.next_restarts.insert(id.clone(), restart.restarts);
    }

    pub(super) fn power_off(&mut self, at: u64) {
        for id in self.job_ids(|active| !active.status.has_ended()) {
            self.end_job(&id, None, ExitCause::Boot, at);
        }
        self.daemon.is_off = true;
    }

    pub(super) fn power_on(&mut self, at: u64) {
        if std::mem::take(&mut self.daemon.is_off) {
            let jobs = self.job_ids(ActiveJob::awaits_restart);
            self.daemon.boot = Some(PendingBoot { token: self.daemon.token.clone(), jobs });
            self.daemon.heartbeat_at = at;
        }
    }

    pub(super) fn job_ids(&self, filter: impl Fn(&ActiveJob) -> bool) -> Vec<JobId> {
        self.jobs.values().filter(|active| filter(active)).map(|it| it.job.id.clone()).collect()
    }

    /// Its jobs as it lists them.
    pub(super) fn listed_jobs(&self) -> Vec<ActiveJob> {
        let mut jobs: Vec<ActiveJob> = self.jobs.values().cloned().collect();
        match self.daemon.broken_rule {
            Some(BrokenRule::PendingRestartIsHidden) => {
                jobs.iter_mut().filter(|active| active.awaits_restart()).for_each(cancel_restart);
            }
            Some(BrokenRule::ExitIsNotListed) => {
                jobs.retain(|active| active.successor.is_none() || active.awaits_restart());
            }
            Some(_) | None => {}
        }
        jobs
    }

    /// The last job of the lineage of `id`, which may be an awaited successor.
    fn latest(&mut self, id: &JobId) -> Option<&mut ActiveJob> {
        let is_named =
            |active: &&ActiveJob| active.job.id == *id || lineage::current_id(active) == id;
        let mut active = self.jobs.values().find(is_named)?;
        while let Some(next) = active.successor.as_ref().and_then(|id| self.jobs.get(id)) {
            active = next;
        }
        let id = active.job.id.clone();
        self.jobs.get_mut(&id)
    }

    /// Returns the last job of the lineage.
    pub(super) fn stop(&mut self, id: &JobId) -> Option<JobId> {
        let latest = self.latest(id)?.job.id.clone();
        let is_broken = self.daemon.broken_rule == Some(BrokenRule::StopIgnoresLineage);
        if let Some(active) = self.jobs.get_mut(if is_broken { id } else { &latest }) {
            active.force_stop = true;
            cancel_restart(active);
        }
        Some(latest)
    }

    /// Returns false if it will never restart the job.
    pub(super) fn set_restart_policy(&mut self, id: &JobId, policy: Option<RestartPolicy>) -> bool {
        let active = self.latest(id).filter(|it| lineage::is_live(it) && !it.force_stop);
        let Some(active) = active else { return false };
        active.job.restart = policy;
        if policy.is_none() {
            cancel_restart(active);
        }
        true
    }

    pub(super) fn heartbeat(&mut self, token: Option<&str>, at: u64) {
        self.daemon.token = token.map(str::to_owned);
        self.daemon.heartbeat_at = at;
    }

    /// `saved_token` is what discoverd has, if the host reaches a quorum.
    fn finish_boot(&mut self, saved_token: Option<Option<&String>>, is_only_member: bool) {
        let Some(boot) = self.daemon.boot.take() else { return };
        let token = match (&boot.token, saved_token) {
            _ if self.daemon.broken_rule == Some(BrokenRule::TokenIsIgnored) => TokenCheck::Valid,
            (None, _) => TokenCheck::Missing,
            (Some(_), None) => TokenCheck::Unknown,
            (Some(own), Some(saved)) if saved == Some(own) => TokenCheck::Valid,
            (Some(_), Some(_)) => TokenCheck::Revoked,
        };
        match host_job::decide_boot(Boot { is_only_member, is_draining: self.draining, token }) {
            BootDecision::Restart => {}
            BootDecision::Wait => self.daemon.boot = Some(boot),
            BootDecision::Cancel => {
                let jobs = self.jobs.values_mut().filter(|it| boot.jobs.contains(&it.job.id));
                jobs.for_each(cancel_restart);
            }
        }
    }

    fn start_successors(&mut self, at: u64) {
        let waiting = self.daemon.boot.as_ref().map_or(&[][..], |boot| &boot.jobs);
        let due = self.job_ids(|active| {
            active.restart_at.is_some_and(|due| due <= timestamp(at))
                && !waiting.contains(&active.job.id)
        });
        for id in due {
            let old = self.jobs.get_mut(&id).expect("a listed job");
            old.restart_at = None;
            let mut job = old.job.clone();
            job.id = old.successor.clone().expect("a successor");
            job.metadata.insert(META_PREDECESSOR.to_owned(), id.to_string());
            job.restart.as_mut().expect("a policy").restarts = self.daemon.next_restarts[&id];
            self.insert(&job, at);
        }
    }

    /// Lists a job that it has accepted. One whose volume is missing fails to start.
    pub(super) fn insert(&mut self, job: &host_api::Job, at: u64) {
        let id = job.id.clone();
        let has_volumes = job.config.volumes.iter().all(|it| self.volumes.contains(&it.volume));
        let json = serde_json::json!({"job": job, "host_id": id.host_part()});
        let active: ActiveJob = serde_json::from_value(json).expect("an active job");
        self.jobs.insert(id.clone(), ActiveJob { created_at: timestamp(at), ..active });
        if !has_volumes {
            self.exit(&id, None, at);
        }
    }

    /// Without a scheduler, it restarts jobs that fail their checks.
    fn heal(&mut self, at: u64) {
        let passing = self.job_ids(|it| it.status == JobStatus::Running && it.error.is_none());
        self.daemon.passed.extend(passing);
        if Duration::from_secs(at - self.daemon.heartbeat_at) < host_job::SCHEDULER_TIMEOUT {
            return;
        }
        let now = Mono::from_origin(Duration::from_secs(at));
        let alive = self.jobs.values().filter(|active| !active.status.has_ended());
        let observed = alive.map(|active| {
            let health = match (self.daemon.passed.contains(&active.job.id), &active.error) {
                _ if active.force_stop => Health::Stopping,
                (false, _) => Health::Starting,
                (true, Some(_)) => Health::Failing,
                (true, None) => Health::Passing,
            };
            (active.job.id.clone(), health)
        });
        self.daemon.healer.observe(observed, now);
        let mut policies = self.jobs.values().filter_map(|active| active.job.restart?.health);
        let Some(policy) = policies.next() else { return };
        let restart_after = policy.restart_after.duration();
        let start_timeout = policy.start_timeout.duration();
        let rule = HealingRule { restart_after, start_timeout, recovery_time: Duration::ZERO };
        let healer = &mut self.daemon.healer;
        let Some((id, _)) = healer.next_restart(&rule).filter(|(_, due)| *due <= now) else {
            return;
        };
        let unknown = Activity { open: 1, response_age: None };
        if healer.postpone_if_busy(&id, unknown, restart_after, now).is_none() {
            healer.restarted(&id, now);
            let active = self.jobs.get_mut(&id).expect("a listed job");
            active.error = Some(active.unhealthy_reason(restart_after));
            self.end_job(&id, Some(143), ExitCause::Unhealthy, at);
        }
    }
}

fn cancel_restart(active: &mut ActiveJob) {
    if active.restart_at.take().is_some() {
        active.successor = None;
    }
}

impl World {
    /// One second of all daemons that have power.
    pub(super) fn run_daemons(&mut self) {
        let has_quorum = !self.no_quorum && !self.discovery_unavailable;
        let is_only_member = self.hosts.len() == 1;
        for (id, host) in self.hosts.iter_mut().filter(|(_, host)| !host.daemon.is_off) {
            let saved_token = self.durable.restart_tokens.get(id);
            host.finish_boot(
                (has_quorum && !host.unresponsive).then_some(saved_token),
                is_only_member,
            );
            host.start_successors(self.at);
            host.heal(self.at);
            if host.daemon.crashes_jobs {
                let has_run = |it: &ActiveJob| it.started_at < timestamp(self.at);
                for id in host.job_ids(|it| it.status == JobStatus::Running && has_run(it)) {
                    host.exit(&id, Some(1), self.at);
                }
            }
        }
    }
}
