//! Scaling down: the planner removes the least busy jobs, and they get time to finish their requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use controller_api::JobState;
use kit_ids::JobId;
use placement::{Plan, ProcessName, Snapshot, StopReason};

use super::Scheduler;
use crate::cache::KnownHost;
use crate::cluster::Cluster;
use crate::records;
use crate::view::View;

/// How long open requests may delay the stop of a job that is not replaced, unless its stop timeout is longer.
const SURPLUS_DRAIN_TIMEOUT: Duration = Duration::from_secs(300);

/// Whether the plan stops some jobs of an app's process type and keeps others. Only then are the routers queried.
pub(super) fn chooses_jobs(plan: &Plan, snapshot: &Snapshot) -> bool {
    let surplus = plan.stops().filter(|stop| stop.reason == StopReason::Surplus);
    let surplus: BTreeSet<&JobId> = surplus.map(|stop| &stop.job).collect();
    snapshot.jobs.iter().filter(|job| surplus.contains(&job.id)).any(|job| {
        let formation = job.formation.as_ref().and_then(|key| snapshot.formations.get(key));
        let process =
            formation.filter(|it| !it.system).and_then(|it| it.processes.get(&job.process));
        process.is_some_and(|process| process.count > 0)
    })
}

impl<C: Cluster> Scheduler<C> {
    /// The open requests of the jobs that pass their health checks. A job that hangs would look busy.
    pub(super) async fn read_load(&self) -> BTreeMap<JobId, u64> {
        let activity = self.cluster.traffic().await.jobs;
        let jobs = self.cache.hosts.values().flat_map(|host| &host.report.jobs);
        let healthy = jobs.filter(|active| active.error.is_none()).map(|active| &active.job.id);
        healthy.map(|id| (id.clone(), activity.get(id).map_or(0, |it| it.open))).collect()
    }

    /// Remembers the removed jobs that have requests. A job with a volume of its own is left out, because the next one
    /// needs that volume.
    pub(super) fn note_finishing_jobs(&mut self, view: &View, snapshot: &Snapshot, plan: &Plan) {
        for id in plan.stops().map(|stop| &stop.job) {
            if snapshot.load.get(id).is_some_and(|open| *open > 0)
                && view.recorded.get(id).is_some_and(|job| job.volumes.is_empty())
                && self.cache.reported.get(id) == Some(&JobState::Stopping)
                && self.is_surplus(view, id)
            {
                self.cache.finishing.insert(id.clone());
            }
        }
    }

    /// Shows these jobs to the planner like one-off jobs: they reserve memory, and a higher count starts jobs beside them.
    pub(super) fn detach_finishing_jobs(&mut self, view: &View, snapshot: &mut Snapshot) {
        self.cache.finishing.retain(|id| view.recorded.contains_key(id));
        for job in snapshot.jobs.iter_mut().filter(|job| self.cache.finishing.contains(&job.id)) {
            job.formation = None;
        }
    }

    /// How long open requests may delay the stop of a job. It is decided again in each round, because a deployment or
    /// another job may begin to wait for the job's exit.
    pub(super) fn drain_timeout(&self, view: &View, host: &KnownHost, id: &JobId) -> Duration {
        let active = host.report.jobs.iter().find(|active| active.job.id == *id);
        let timeout = records::drain_timeout(active.map(|active| &active.job));
        if !host.info.draining && self.is_surplus(view, id) {
            timeout.max(SURPLUS_DRAIN_TIMEOUT)
        } else {
            timeout
        }
    }

    /// Whether the job's process type keeps running, and no job waits for its exit.
    fn is_surplus(&self, view: &View, id: &JobId) -> bool {
        let Some(job) = view.recorded.get(id) else { return false };
        let Some(key) = records::key_of(job) else { return false };
        let is_deploying = view.formations.get(&key).is_none_or(|it| it.deploying);
        let formation = view.desired.get(&key).filter(|it| !it.system && !is_deploying);
        let name = ProcessName::from(job.process_type.as_str());
        let Some(process) = formation.and_then(|it| it.processes.get(&name)) else { return false };
        let staying = view.recorded.iter().filter(|(other_id, other)| {
            other.process_type == job.process_type
                && other.state != Some(JobState::Stopping)
                && self.cache.reported.get(*other_id) != Some(&JobState::Stopping)
                && records::key_of(other).as_ref() == Some(&key)
        });
        let has_enough =
            self.cache.finishing.contains(id) || staying.count() >= process.count as usize;
        !process.omni && !view.restart_stops(id, &self.cache) && process.count > 0 && has_enough
    }
}
