//! The invariants of ADR 75. They are checked after every simulated second, from what hosts and controller have.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{Job, JobState};
use host_api::{ActiveJob, JobStatus, META_PREDECESSOR};
use kit_ids::JobId;

use super::daemon::timestamp;
use super::world::{AppState, SimulatedHost, World};
use crate::{lineage, records};

/// Seconds within which a host restarts a job: the longest back-off, and the start.
const RESTART_WITHIN: u64 = 31;
/// Seconds without faults within which a leader revokes a token.
const REVOKED_WITHIN: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Invariant {
    OneWriterPerVolume,
    StoppedJobsNeverReturn,
    CrashedJobsReturn,
    EveryExitIsRecorded,
    ClusterConverges,
}

/// A rule that the simulated hosts break, to show that an invariant depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BrokenRule {
    /// A job that awaits its restart is not reported as such, and does not keep its volumes.
    PendingRestartIsHidden,
    StopIgnoresLineage,
    TokenIsIgnored,
    NoRestart,
    /// A job leaves the list as soon as its successor starts.
    ExitIsNotListed,
    /// The list of changes omits jobs that have exited.
    ExitIsNoChange,
}

/// What the checks remember.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The first violation of each invariant.
    pub(super) violations: BTreeMap<Invariant, String>,
    /// The first job of each job's lineage.
    roots: BTreeMap<JobId, JobId>,
    /// Lineages that must get no further job, and why.
    stopped: BTreeMap<JobId, &'static str>,
    /// Lineages that the controller counted while their host was off.
    counted: BTreeSet<JobId>,
    /// When each exited job must have a successor; `None` once that is settled.
    deadlines: BTreeMap<JobId, Option<u64>>,
    /// When a scheduler was last unable to work.
    pub(super) disturbed_at: u64,
}

impl History {
    fn violate(&mut self, invariant: Invariant, detail: String) {
        self.violations.entry(invariant).or_insert(detail);
    }

    /// A host has acknowledged the stop of a job.
    pub(super) fn note_stop(&mut self, id: &JobId) {
        let root = self.roots.get(id).unwrap_or(id).clone();
        self.stopped.insert(root, "was stopped");
    }

    fn check_new_job(&mut self, active: &ActiveJob, is_new: bool) {
        let id = &active.job.id;
        if !self.roots.contains_key(id) {
            let predecessor = active.job.meta(META_PREDECESSOR).and_then(|id| id.parse().ok());
            let root = predecessor.map(|id: JobId| self.roots.get(&id).cloned().unwrap_or(id));
            self.roots.insert(id.clone(), root.unwrap_or_else(|| id.clone()));
        }
        let root = self.roots[id].clone();
        self.roots.extend(active.successor.clone().map(|successor| (successor, root.clone())));
        if is_new
            && active.job.meta(META_PREDECESSOR).is_some()
            && let Some(why) = self.stopped.get(&root)
        {
            self.violate(
                Invariant::StoppedJobsNeverReturn,
                format!("{id} started, but {root} {why}"),
            );
        }
    }

    fn check_writers(&mut self, host: &SimulatedHost) {
        let alive = host.jobs.values().filter(|active| !active.status.has_ended());
        let mut mounted = BTreeSet::new();
        for bound in alive.flat_map(|active| &active.job.config.volumes) {
            if !bound.shared && !mounted.insert(&bound.volume) {
                self.violate(Invariant::OneWriterPerVolume, bound.volume.clone());
            }
        }
    }

    /// It holds whatever the state of controller and scheduler.
    fn check_restart(&mut self, host: &SimulatedHost, active: &ActiveJob, at: u64) {
        let id = &active.job.id;
        let is_covered = active.job.restart.is_some_and(|it| it.on.covers(active.exit_status));
        let is_excused = host.daemon.is_off || host.draining || active.force_stop || !is_covered;
        let has_successor = active.successor.as_ref().is_some_and(|id| host.jobs.contains_key(id));
        let deadline = self.deadlines.entry(id.clone()).or_insert(Some(at + RESTART_WITHIN));
        *deadline = deadline.filter(|_| !is_excused && !has_successor);
        if deadline.is_some_and(|deadline| at > deadline) {
            self.violate(Invariant::CrashedJobsReturn, id.to_string());
        }
    }

    /// A job that was given up while its host was off must not return with the host.
    fn note_abandoned(&mut self, active: &ActiveJob, recorded: &BTreeMap<String, Job>, at: u64) {
        let root = self.roots[&active.job.id].clone();
        let is_of_lineage =
            |job: &&Job| records::id_of(job).is_some_and(|id| self.roots.get(&id) == Some(&root));
        let is_active = |job: &&Job| job.state.is_some_and(JobState::is_active);
        let last = recorded.values().filter(is_active).rfind(is_of_lineage);
        let is_calm = at >= self.disturbed_at + REVOKED_WITHIN;
        match last {
            None if self.counted.contains(&root) => {
                self.stopped.insert(root, "was replaced");
            }
            None => {}
            Some(job) => {
                let is_old = job.updated_at <= Some(timestamp(at - REVOKED_WITHIN));
                if job.state == Some(JobState::Stopping) && is_calm && is_old {
                    self.stopped.insert(root.clone(), "was to be stopped");
                }
                self.counted.insert(root);
            }
        }
    }
}

impl World {
    pub(super) fn check_invariants(&mut self) {
        let history = &mut self.history;
        if self.faults > 0
            || self.no_quorum
            || self.controller_unavailable
            || self.controller_is_slow
            || self.calls_left.is_some()
        {
            history.disturbed_at = self.at;
        }
        for (id, host) in &self.hosts {
            history.check_writers(host);
            for active in host.jobs.values() {
                history.check_new_job(active, active.created_at == timestamp(self.at));
                if active.status.has_ended() {
                    history.check_restart(host, active, self.at);
                }
                if host.daemon.is_off && active.awaits_restart() && self.hosts.len() > 1 {
                    history.note_abandoned(active, &self.recorded, self.at);
                }
            }
            if !host.daemon.is_off {
                history.counted.retain(|root| root.host_part() != id.as_str());
            }
        }
    }

    /// Checks what must hold some time after the last fault.
    pub(super) fn check_final_state(&mut self) {
        let jobs = || self.hosts.values().flat_map(|host| host.jobs.values());
        for active in jobs().filter(|active| active.status.has_ended()) {
            let record = self.recorded.get(active.job.id.unique_part());
            let exit = record.map(|job| (job.state, job.exit_status));
            if exit != Some((Some(JobState::Down), active.exit_status)) {
                let detail = format!("{} has {exit:?}", active.job.id);
                self.history.violate(Invariant::EveryExitIsRecorded, detail);
            }
        }
        let live: BTreeSet<_> =
            jobs().filter(|it| lineage::is_live(it)).map(state_on_host).collect();
        let active =
            self.recorded.values().filter(|job| job.state.is_some_and(JobState::is_active));
        let recorded: BTreeSet<_> =
            active.map(|job| (records::id_of(job), job.state == Some(JobState::Up))).collect();
        let exists = u32::from(self.app == AppState::Present);
        let wanted = [self.wanted, self.successors].map(|count| (count * exists) as usize);
        let running = [self.running(0), self.running(1)];
        if live != recorded || running != wanted || live.len() != wanted[0] + wanted[1] {
            let detail = format!("wanted {wanted:?}, running {running:?}: {live:?}, {recorded:?}");
            self.history.violate(Invariant::ClusterConverges, detail);
        }
        for (id, host) in &self.hosts {
            let saved = self.durable.restart_tokens.get(id);
            let lacking = host.job_ids(|it| lineage::is_live(it) && it.job.restart.is_none());
            if saved.is_none() || saved != host.daemon.token.as_ref() || !lacking.is_empty() {
                let detail = format!("{id} lacks its token, or the policies of {lacking:?}");
                self.history.violate(Invariant::ClusterConverges, detail);
            }
        }
    }
}

fn state_on_host(active: &ActiveJob) -> (Option<JobId>, bool) {
    (Some(active.job.id.clone()), active.status == JobStatus::Running)
}
