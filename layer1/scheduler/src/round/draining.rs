//! Jobs that are stopped while they have requests: which ones a lower count removes, and how long they may drain.
//!
//! A job gets minutes for its requests if nothing waits for its exit, and otherwise only its stop timeout. This is
//! decided again in each round, from the view alone. So a new leader decides the same, and a long drain is cut short
//! when the app is scaled to zero or deleted, or when another job needs the memory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use controller_api::{ExpandedFormation, Job, JobState, Strategy};
use kit_clock::Mono;
use kit_ids::{HostId, JobId};
use placement::{FormationKey, Plan, ProcessName, Snapshot, StopReason, UnplacedReason};

use super::Scheduler;
use crate::cache::KnownHost;
use crate::cluster::{Cluster, DrainTimeouts};
use crate::view::View;
use crate::{lineage, records};

/// How long open requests may delay the stop of a job that nothing waits for, unless its stop timeout is longer.
const LONG_DRAIN_TIMEOUT: Duration = Duration::from_secs(300);

impl<C: Cluster> Scheduler<C> {
    /// Makes the round's plan. The routers are queried only if their requests can change it.
    pub(super) async fn plan_with_requests(
        &mut self,
        view: &View,
        snapshot: &mut Snapshot,
        now: Mono,
    ) -> Plan {
        let mut plan = placement::plan(snapshot, &self.policy, now);
        if chooses_jobs(&plan, snapshot) || waits_for_stopping_jobs(&plan, snapshot) {
            let activity = self.cluster.traffic().await.jobs;
            let open = |id: &JobId| activity.get(id).map_or(0, |activity| activity.open);
            let listed = self.cache.hosts.values().flat_map(|host| &host.report.jobs);

            // A job that hangs would look busy.
            let healthy = listed.clone().filter(|active| active.error.is_none());
            snapshot.load =
                healthy.map(|active| (active.job.id.clone(), open(&active.job.id))).collect();

            // The planner sees a job that is finishing requests as a one-off job: it reserves memory, and delays no start.
            let busy =
                listed.filter(|active| open(&active.job.id) > 0 && may_overlap(view, &active.job));
            let busy: BTreeSet<&JobId> = busy.map(|active| &active.job.id).collect();
            for job in &mut snapshot.jobs {
                if job.state == placement::JobState::Stopping && busy.contains(&job.id) {
                    job.formation = None;
                }
            }
            plan = placement::plan(snapshot, &self.policy, now);
        }
        self.cache.crowded_hosts = crowded_hosts(&plan, snapshot);
        plan
    }

    /// How long open requests may delay the stop of a job.
    pub(super) fn drain_timeouts(
        &self,
        view: &View,
        host: &KnownHost,
        id: &JobId,
    ) -> DrainTimeouts {
        let active = host.report.jobs.iter().find(|active| lineage::current_id(active) == id);
        let short = records::drain_timeout(active.map(|active| &active.job));
        let long = short.max(LONG_DRAIN_TIMEOUT);
        let may_overlap = active.is_some_and(|active| may_overlap(view, &active.job));
        if host.info.draining {
            DrainTimeouts::all(short)
        } else if self.is_surplus(view, id, may_overlap) {
            DrainTimeouts::all(long)
        } else if may_overlap && !self.cache.crowded_hosts.contains(&host.info.id) {
            // Event streams would keep the old code running for the whole time, and their clients reconnect.
            DrainTimeouts { requests: long, event_streams: short }
        } else {
            DrainTimeouts::all(short)
        }
    }

    /// Whether a lower count has removed the job, and no job waits for its exit.
    fn is_surplus(&self, view: &View, id: &JobId, may_overlap: bool) -> bool {
        let Some(job) = view.recorded.get(id) else { return false };
        let Some(key) = records::key_of(job) else { return false };
        let is_deploying = view.formations.get(&key).is_none_or(|formation| formation.deploying);
        let formation =
            view.desired.get(&key).filter(|formation| !formation.system && !is_deploying);
        let name = ProcessName::from(job.process_type.as_str());
        let Some(process) = formation.and_then(|formation| formation.processes.get(&name)) else {
            return false;
        };
        let staying = view.recorded.iter().filter(|(other_id, other)| {
            other.process_type == job.process_type
                && other.state != Some(JobState::Stopping)
                && self.cache.reported.get(*other_id) != Some(&JobState::Stopping)
                && records::key_of(other).as_ref() == Some(&key)
        });
        let is_restarted = view.restart_stops(id, &self.cache) || view.restart_replaces(id);
        !process.omni
            && !is_restarted
            && process.count > 0
            && (may_overlap || staying.count() >= process.count as usize)
    }
}

/// Whether the plan stops some jobs of an app's process type and keeps others.
fn chooses_jobs(plan: &Plan, snapshot: &Snapshot) -> bool {
    let surplus = plan.stops().filter(|stop| stop.reason == StopReason::Surplus);
    let surplus: BTreeSet<&JobId> = surplus.map(|stop| &stop.job).collect();
    snapshot.jobs.iter().filter(|job| surplus.contains(&job.id)).any(|job| {
        let formation = job.formation.as_ref().and_then(|key| app_formation(snapshot, key));
        let process = formation.and_then(|formation| formation.processes.get(&job.process));
        process.is_some_and(|process| process.count > 0)
    })
}

fn waits_for_stopping_jobs(plan: &Plan, snapshot: &Snapshot) -> bool {
    plan.unplaced.iter().any(|jobs| {
        jobs.reason == UnplacedReason::StillStopping
            && app_formation(snapshot, &jobs.formation).is_some()
    })
}

/// `None` for the formation of a system app.
fn app_formation<'a>(
    snapshot: &'a Snapshot,
    key: &FormationKey,
) -> Option<&'a placement::Formation> {
    snapshot.formations.get(key).filter(|formation| !formation.system)
}

/// Whether some release of the app wants jobs of this job's process type, and they can run beside it.
fn may_overlap(view: &View, job: &host_api::Job) -> bool {
    let Some(owner) = records::owner(job) else { return false };
    let name = records::process_type(job);
    let wants_jobs = |(key, formation): (&FormationKey, &ExpandedFormation)| {
        let desired =
            view.desired.get(key).filter(|desired| key.app == owner.app && !desired.system);
        let process = desired.and_then(|desired| desired.processes.get(&name));
        process.is_some_and(|process| process.count > 0 && !process.omni)
            && !stops_jobs_first(formation)
    };
    records::is_formation_job(job)
        && !records::has_volume(job)
        && !job.config.host_network
        && view.recorded.get(&job.id).and_then(Job::unhealthy_reason).is_none()
        && view.formations.iter().any(wants_jobs)
}

/// Whether a deployment is in progress in which new jobs wait for the exit of old ones.
fn stops_jobs_first(formation: &ExpandedFormation) -> bool {
    let strategy = formation.app.as_ref().and_then(|app| app.strategy);
    formation.deploying && matches!(strategy, Some(Strategy::OneDownOneUp | Strategy::Sirenia))
}

/// The hosts whose stopping jobs reserve as much memory as a job without a host lacks.
fn crowded_hosts(plan: &Plan, snapshot: &Snapshot) -> BTreeSet<HostId> {
    let lacking = plan.unplaced.iter().filter_map(|jobs| {
        let UnplacedReason::NoRoom { memory, free, .. } = &jobs.reason else { return None };
        Some(memory.0.saturating_sub(free.0))
    });
    let Some(lacking) = lacking.min() else { return BTreeSet::new() };
    let mut reserved = BTreeMap::<&HostId, u64>::new();
    for job in snapshot.jobs.iter().filter(|job| job.state == placement::JobState::Stopping) {
        *reserved.entry(&job.host).or_default() += job.reservation.memory.0;
    }
    reserved.retain(|_, memory| *memory >= lacking);
    reserved.into_keys().cloned().collect()
}
