//! One round: read the changes, plan, start jobs, report the hosts' job states to the controller, stop jobs, and
//! complete scale requests. Every step may be repeated, and the process may die after any of them.

mod control_plane;
mod databases;
mod draining;
mod healing;
mod last_use;
mod moves;
mod outage;
mod policies;
mod reading;
mod replicas;
mod reporting;
mod starting;
mod successors;
mod volumes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use controller_api::{Job, JobState, ScaleRequest, ScaleState};
use kit_clock::{Mono, Wall};
use kit_ids::{HostId, JobId};
use placement::{FormationKey, Plan, Policy, Snapshot, Stop, StopReason};

pub(crate) use self::policies::SentPolicies;
use crate::cache::Cache;
use crate::cluster::{Cluster, HostInfo, Unavailable};
use crate::view::View;
use crate::{hosts, records, scope};

/// How long after its creation a job shortens the pause between rounds while it starts.
const STARTUP_WINDOW: Duration = Duration::from_secs(60);

/// Runs the rounds of one scheduler.
pub(crate) struct Scheduler<C> {
    pub(crate) cluster: Arc<C>,
    pub(crate) policy: Policy,
    pub(crate) cache: Cache,
    /// Whether jobs that were started lately are not up yet.
    has_starting_jobs: bool,
    /// Whether a host does not answer and is not lost yet.
    has_unresponsive_hosts: bool,
}

impl<C: Cluster> Scheduler<C> {
    pub(crate) fn new(cluster: Arc<C>, policy: Policy) -> Self {
        let cache = Cache::default();
        Self { cluster, policy, cache, has_starting_jobs: false, has_unresponsive_hosts: false }
    }

    /// Forgets what only a leader knows: another scheduler acts from now on.
    pub(crate) fn end_leadership(&mut self) {
        let last_view = self.cache.last_view.take();
        let controller = std::mem::take(&mut self.cache.controller);
        self.cache = Cache { controller, last_view, ..Cache::default() };
    }

    /// Notes which hosts are registered, while another scheduler leads.
    pub(crate) async fn observe_hosts(&mut self, now: Mono) {
        let Self { cluster, policy, cache, .. } = self;
        if let Err(error) = hosts::observe(&**cluster, cache, policy, now).await {
            tracing::debug!(%error, "cannot list the registered hosts, retrying");
        }
    }

    /// Whether the last round saw jobs that are starting. The next round then comes sooner.
    pub(crate) fn has_starting_jobs(&self) -> bool {
        self.has_starting_jobs
    }

    /// Whether a host does not answer and is not lost yet. Its loss is only noticed in a round, so rounds
    /// come sooner.
    pub(crate) fn has_unresponsive_hosts(&self) -> bool {
        self.has_unresponsive_hosts
    }

    /// Reads this formation in every round until its scale request is complete.
    pub(crate) fn watch(&mut self, key: FormationKey) {
        self.cache.revisit(&key.app);
        self.cache.watched.insert(key);
    }

    /// Runs one round and returns its plan, whose reasons the status page shows.
    pub(crate) async fn round(
        &mut self,
        mut now: Mono,
        mut wall: Wall,
    ) -> Result<Plan, Unavailable> {
        self.cache.generation += 1;
        self.cache.forget_old(now);
        let mut view = match self.read_view(&mut now, &mut wall).await {
            Ok(view) => view,
            Err(error) => {
                self.round_without_controller(now, wall).await;
                return Err(error);
            }
        };
        self.has_unresponsive_hosts = hosts::has_unresponsive(&self.cache, &self.policy, now);
        let mounted = last_use::mounted(&view);
        self.collect_successors(&mut view);
        self.collect_cancelled_restarts(&mut view, now, wall);
        self.collect_states(&mut view, now, wall);
        self.collect_vanished(&mut view);
        let mut snapshot = view.snapshot(&self.cache, wall);
        last_use::correct(&mut snapshot, &mounted, &self.cache);
        moves::wait_for_sealed(&view.volumes, &mut snapshot, now);
        self.read_databases(&view, &mut snapshot, now, wall).await;
        self.has_starting_jobs = snapshot.jobs.iter().any(|job| is_starting(job, wall));
        let plan = self.plan_with_requests(&view, &mut snapshot, now).await;
        // The controller may choose another host for new shared volumes, and then no event follows.
        self.has_starting_jobs |= plan.starts().any(|start| {
            let formation = snapshot.formations.get(&start.formation);
            let process = formation.and_then(|formation| formation.processes.get(&start.process));
            process.is_some_and(|process| process.shared == placement::SharedVolumes::New)
        });
        self.report_lost(&mut view, &plan).await;
        self.send_orders(&mut view, &plan, now).await;
        // A stop is recorded after the job's earlier states.
        self.record_states(&mut view).await;
        for stop in plan.stops() {
            self.stop(&view, stop).await;
        }
        self.stop_restarted_jobs(&view).await;
        self.restart_unhealthy_jobs(&mut view, now).await;
        self.resend_stops(&view).await;
        self.stop_orphaned_jobs(&mut view).await;
        self.report_volumes(&view).await;
        self.destroy_orphaned_volumes(&view, wall).await;
        self.destroy_surplus_volumes(&view, &snapshot, wall).await;
        self.report_waiting(&view, &plan, (now, wall)).await;
        self.complete_requests(&view, &snapshot).await;
        self.update_hosts(&view, &plan, now).await;
        self.cache.due = scope::unsettled(&view, &self.cache, &snapshot, &plan);
        self.cache.last_view = Some(view);
        Ok(plan)
    }

    fn host(&self, id: &HostId) -> Option<&HostInfo> {
        self.cache.hosts.get(id).map(|host| &host.info)
    }

    /// Stops a job. It is recorded first, so that it no longer counts for the next scheduler either.
    async fn stop(&mut self, view: &View, stop: &Stop) {
        tracing::info!(job = %stop.job, reason = %stop.reason, "stopping job");
        if let Some(job) = self.stored_record(view, &stop.job) {
            let record =
                Job { state: Some(JobState::Stopping), id: Some(stop.job.clone()), ..job.clone() };
            if let Err(error) = self.cluster.record(&record).await {
                tracing::warn!(job = %stop.job, %error, "cannot stop the job: the controller is unavailable");
                return;
            }
        }
        self.cache.reported.insert(stop.job.clone(), JobState::Stopping);
        self.send_stop(view, &stop.host, &stop.job).await;
    }

    async fn stop_restarted_jobs(&mut self, view: &View) {
        for (id, job) in &view.recorded {
            let is_due =
                job.state != Some(JobState::Stopping) && view.restart_stops(id, &self.cache);
            if let Some(host) = records::host_of(job).filter(|_| is_due) {
                self.stop(view, &Stop { job: id.clone(), host, reason: StopReason::Restart }).await;
            }
        }
    }

    /// Repeats the order to stop jobs that still run: it may not have arrived.
    async fn resend_stops(&self, view: &View) {
        for host in self.cache.hosts.values().filter(|host| host.unresponsive_since.is_none()) {
            for active in host.report.jobs.iter().filter(|active| crate::lineage::is_live(active)) {
                let id = crate::lineage::current_id(active);
                if view.recorded.get(id).and_then(|job| job.state) == Some(JobState::Stopping) {
                    self.send_stop(view, &host.info.id, id).await;
                }
            }
        }
    }

    pub(crate) async fn send_stop(&self, view: &View, host: &HostId, job: &JobId) {
        let Some(host) = self.cache.hosts.get(host) else { return };
        let drain = self.drain_timeouts(view, host, job);
        if let Err(error) = self.cluster.stop(&host.info, job, drain).await {
            tracing::warn!(%job, %error, "cannot send the stop request, retrying");
        }
    }

    /// Completes scale requests whose number of jobs runs. The jobs' states have been reported before.
    async fn complete_requests(&self, view: &View, snapshot: &Snapshot) {
        let mut jobs = BTreeMap::<_, Vec<&placement::Job>>::new();
        for job in snapshot.jobs.iter().filter(|job| job.state.counts()) {
            jobs.entry(job.formation.as_ref()).or_default().push(job);
        }
        for (key, formation) in &view.formations {
            let Some(request) = &formation.pending_scale_request else { continue };
            let jobs = jobs.remove(&Some(key)).unwrap_or_default();
            let is_reported = view.unrecorded.iter().all(|job| {
                job.app.as_ref() != Some(&key.app) || job.release.as_ref() != Some(&key.release)
            });
            if !is_reported || !is_fulfilled(key, request, snapshot, &jobs) {
                continue;
            }
            let (id, state) = (request.id.clone(), Some(ScaleState::Complete));
            let (app, release) = (Some(key.app.clone()), Some(key.release.clone()));
            let completed = ScaleRequest { id, app, release, state, ..ScaleRequest::default() };
            if let Err(error) = self.cluster.complete(key, &completed).await {
                tracing::warn!(app = %key.app, %error, "cannot mark the scale request as complete, retrying");
            }
        }
    }
}

pub(crate) fn no_answer() -> Unavailable {
    Unavailable("timed out".to_owned())
}

fn is_starting(job: &placement::Job, wall: Wall) -> bool {
    let age = wall.since_epoch().saturating_sub(job.created.since_epoch());
    match job.state {
        placement::JobState::Intended | placement::JobState::Starting => age < STARTUP_WINDOW,
        placement::JobState::Resurrecting
        | placement::JobState::Running
        | placement::JobState::Stopping => false,
    }
}

/// Whether the requested number of jobs runs, for each process type that the request names. `jobs` are the
/// formation's jobs that count.
fn is_fulfilled(
    key: &FormationKey,
    request: &ScaleRequest,
    snapshot: &Snapshot,
    jobs: &[&placement::Job],
) -> bool {
    let Some(desired) = snapshot.formations.get(key) else { return false };
    let serving = |process: &placement::Process| {
        let hosts =
            snapshot.hosts.values().filter(|host| host.state == placement::HostState::Serving);
        let tagged = hosts.filter(|host| {
            process.tags.iter().all(|(key, value)| host.tags.get(key) == Some(value))
        });
        tagged.count()
    };
    let asked = request.wanted_processes().filter(|asked| !asked.is_empty());
    let is_asked =
        |name: &placement::ProcessName| asked.is_none_or(|asked| asked.contains_key(name.as_str()));
    desired.processes.iter().filter(|(name, _)| is_asked(name)).all(|(name, process)| {
        let times = if process.omni { serving(process) } else { 1 };
        let jobs = jobs.iter().filter(|job| job.process == *name);
        let (there, running) = jobs.fold((0, 0), |(there, running), job| {
            (there + 1, running + usize::from(job.state == placement::JobState::Running))
        });
        running == process.count as usize * times && there == running
    })
}
