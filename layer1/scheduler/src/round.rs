//! One round: report the hosts' job states to the controller, plan, carry the plan out, and complete scale
//! requests. Every step may be repeated, and the process may die after any of them.

mod control_plane;
mod databases;
mod healing;
mod last_use;
mod moves;
mod outage;
mod replicas;
mod scaling_down;
mod starting;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use controller_api::{Job, JobState, ScaleRequest, ScaleState};
use host_api::ActiveJob;
use kit_clock::{Mono, Wall};
use kit_ids::{HostId, JobId};
use placement::{FormationKey, Plan, Policy, Retry, Snapshot, Stop, StopReason};
use tokio::time::Instant;

use crate::cache::Cache;
use crate::cluster::{Cluster, HostInfo, Unavailable};
use crate::view::{self, View};
use crate::{hosts, records};

/// How long after its creation a job shortens the pause between rounds while it starts.
const STARTUP_WINDOW: Duration = Duration::from_secs(60);

/// The part of the time until a host is lost that a read may take while the controller may be unavailable.
const SHORT_READ: u32 = 6;
/// How long reads stay short, in multiples of the time until a host is lost: one for the read that failed, and two
/// in which a host can become lost.
const SHORT_READS_PERIOD: u32 = 3;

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
        self.cache = Cache { last_view, ..Cache::default() };
    }

    /// Notes which hosts are registered, while another scheduler leads.
    pub(crate) async fn observe_hosts(&mut self, now: Mono) {
        let Self { cluster, policy, cache, .. } = self;
        if let Err(error) = hosts::observe(&**cluster, cache, policy, now).await {
            tracing::debug!(%error, "cannot list the registered hosts, retrying");
        }
    }

    /// Reads the controller while another scheduler leads. If the controller is unavailable when this one
    /// becomes the leader, it knows what to start. Returns whether the controller answered.
    pub(crate) async fn read_for_standby(&mut self) -> bool {
        let timeout = self.policy.lost_after / SHORT_READ;
        let read = tokio::time::timeout(timeout, view::read_for_standby(&*self.cluster)).await;
        match read.unwrap_or_else(|_| Err(no_answer())) {
            Ok(view) => self.cache.last_view = Some(view),
            Err(error) => {
                tracing::debug!(%error, "cannot read from the controller, retrying");
                return false;
            }
        }
        true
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
        self.cache.watched.insert(key);
    }

    /// Runs one round and returns its plan, whose reasons the status page shows.
    pub(crate) async fn round(&mut self, now: Mono, wall: Wall) -> Result<Plan, Unavailable> {
        self.cache.generation += 1;
        self.cache.forget_old(now);
        let mut view = match self.read_view(now).await {
            Ok(view) => view,
            Err(error) => {
                self.round_without_controller(now, wall).await;
                return Err(error);
            }
        };
        self.has_unresponsive_hosts = hosts::has_unresponsive(&self.cache, &self.policy, now);
        let mounted = last_use::mounted(&view);
        self.report_states(&mut view, now, wall).await;
        self.report_vanished(&mut view).await;
        let mut snapshot = view.snapshot(&self.cache, wall);
        last_use::correct(&mut snapshot, &mounted, &self.cache);
        self.detach_finishing_jobs(&view, &mut snapshot);
        moves::wait_for_sealed(&view.volumes, &mut snapshot, now);
        self.read_databases(&view, &mut snapshot, now, wall).await;
        self.has_starting_jobs = snapshot.jobs.iter().any(|job| is_starting(job, wall));
        let mut plan = placement::plan(&snapshot, &self.policy, now);
        if scaling_down::chooses_jobs(&plan, &snapshot) {
            snapshot.load = self.read_load().await;
            plan = placement::plan(&snapshot, &self.policy, now);
        }
        // The controller may choose another host for new shared volumes, and then no event follows.
        self.has_starting_jobs |= plan.starts().any(|start| {
            let formation = snapshot.formations.get(&start.formation);
            let process = formation.and_then(|formation| formation.processes.get(&start.process));
            process.is_some_and(|process| process.shared == placement::SharedVolumes::New)
        });
        self.report_lost(&mut view, &plan).await;
        for stop in plan.stops() {
            self.stop(&view, stop).await;
        }
        self.note_finishing_jobs(&view, &snapshot, &plan);
        self.stop_restarted_jobs(&view).await;
        self.restart_unhealthy_jobs(&mut view, now).await;
        self.resend_stops(&view).await;
        self.stop_orphaned_jobs(&mut view).await;
        self.send_orders(&mut view, &plan, now).await;
        self.report_volumes(&view).await;
        self.destroy_orphaned_volumes(&view, wall).await;
        self.destroy_surplus_volumes(&view, &snapshot, wall).await;
        self.report_waiting(&view, &plan, (now, wall)).await;
        self.complete_requests(&view, &snapshot).await;
        self.cache.last_view = Some(view);
        Ok(plan)
    }

    /// Gets a fencing token and reads the cluster.
    ///
    /// The first requests have a short timeout, because the connection may be to a host that is down, or the
    /// controller may be waiting for its database. No host is checked meanwhile, and a break of half of `lost_after`
    /// restarts the time until a host is lost.
    ///
    /// The rest of the read has that timeout only after a longer read has failed, and only for a limited time,
    /// because a slow controller may never meet it.
    async fn read_view(&mut self, now: Mono) -> Result<View, Unavailable> {
        let Self { cluster, policy, cache, .. } = self;
        let short = policy.lost_after / SHORT_READ;
        let started = Instant::now();
        let first = async {
            // The token makes sure that no scheduler with an older plan changes what is read from here on.
            if cluster.acquire_token().await? {
                // Another scheduler may have reported job states in the meantime.
                cache.reported.clear();
            }
            cluster.volumes().await
        };
        let volumes =
            tokio::time::timeout(short, first).await.unwrap_or_else(|_| Err(no_answer()))?;
        let is_short = cache.has_short_reads(now);
        let timeout = if is_short { short } else { policy.lost_after };
        let read = view::read(&**cluster, volumes, cache, policy, now);
        let read = tokio::time::timeout(timeout, read).await.unwrap_or_else(|_| Err(no_answer()));
        if read.is_ok() {
            cache.short_reads_until = None;
        } else if !is_short && started.elapsed() > short {
            cache.short_reads_until = Some(now + policy.lost_after * SHORT_READS_PERIOD);
        }
        read
    }

    /// Reports the state of each job that a host lists to the controller.
    async fn report_states(&mut self, view: &mut View, now: Mono, wall: Wall) {
        let responding = self.cache.hosts.values().filter(|host| host.unresponsive_since.is_none());
        let jobs = responding.flat_map(|host| &host.report.jobs);
        let listed: BTreeSet<&JobId> = jobs.clone().map(|active| &active.job.id).collect();
        let is_unchanged = |active: &ActiveJob| match self.cache.reported.get(&active.job.id) {
            Some(JobState::Up) => !active.status.has_ended(),
            Some(JobState::Down) => !view.recorded.contains_key(&active.job.id),
            Some(_) | None => false,
        };
        let jobs: Vec<ActiveJob> = jobs.filter(|active| !is_unchanged(active)).cloned().collect();
        let hosts = &self.cache.hosts;
        self.cache.reported.retain(|id, _| {
            let is_unresponsive = id.host_part().parse().is_ok_and(|host: HostId| {
                hosts.get(&host).is_none_or(|host| host.unresponsive_since.is_some())
            });
            is_unresponsive || listed.contains(id)
        });
        for active in &jobs {
            if let Some(key) = records::owner(&active.job) {
                self.report_state(view, active, &key, now, wall).await;
            }
        }
    }

    async fn report_state(
        &mut self,
        view: &mut View,
        active: &ActiveJob,
        key: &FormationKey,
        now: Mono,
        wall: Wall,
    ) {
        let id = &active.job.id;
        let known = view.recorded.get(id).cloned();
        let recorded = known.as_ref().and_then(|job| job.state);
        // The order to stop may have been recorded by another scheduler, or its answer may have been lost.
        let stopping = recorded.filter(|state| *state == JobState::Stopping);
        let reported = stopping.or(self.cache.reported.get(id).copied()).or(recorded);
        let started = !active.started_at.is_zero();
        let answers = view.answers(active, key);
        let mut states = records::states_on_the_way(reported, active.status, answers, started);
        if reported.is_none() && active.status.has_ended() && records::is_formation_job(&active.job)
        {
            // The controller has recorded its end already, or never knew it. Reporting the earlier states
            // would make it count as running for a moment.
            states.retain(|state| *state == JobState::Down);
        }
        if states.is_empty() && has_new_explanation(active, reported, known.as_ref()) {
            states.push(JobState::Starting);
        }
        for state in states {
            let Some(mut record) = records::record_of(active, key, known.as_ref(), state) else {
                return;
            };
            let completed = state == JobState::Down
                && known.is_some()
                && reported != Some(JobState::Stopping)
                && view.has_completed(active, key);
            record.completed = completed;
            if let Err(error) = self.cluster.record(&record).await {
                tracing::warn!(job = %id, %state, %error, "cannot record the job's state, retrying");
                return;
            }
            self.cache.reported.insert(id.clone(), state);
            if state == JobState::Down {
                let restarts_on_host = view.restarts_on_host(active, reported, wall);
                let was_wanted =
                    known.is_some() && reported != Some(JobState::Stopping) && !restarts_on_host;
                if completed {
                    view.reduce_count(key, &records::process_type(&active.job));
                }
                // A deployment keeps the count after a failure, so that job needs its delay too.
                let is_done = completed && active.exit_status == Some(0);
                if !is_done && was_wanted && records::is_formation_job(&active.job) {
                    self.remember_to_retry(active, key, known.as_ref(), now);
                }
                view.recorded.remove(id);
            } else {
                view.recorded.insert(id.clone(), record);
            }
        }
        if let Some(state) = reported {
            self.cache.reported.entry(id.clone()).or_insert(state);
        }
    }

    fn remember_to_retry(
        &mut self,
        active: &ActiveJob,
        key: &FormationKey,
        known: Option<&Job>,
        now: Mono,
    ) {
        let Some(host) = known.and_then(records::host_of) else { return };
        let restarts =
            known.and_then(|job| job.restarts).and_then(|restarts| u32::try_from(restarts).ok());
        let (restarts, not_before) =
            self.policy.retry(restarts.unwrap_or(0), records::ran_for(active), now);
        let process = records::process_type(&active.job);
        tracing::info!(job = %active.job.id, status = %active.status, restarts, "job exited and will be replaced");
        self.cache.retries.push(Retry {
            formation: key.clone(),
            process,
            host,
            restarts,
            not_before,
        });
    }

    /// Reports the end of jobs that their host does not list any more.
    async fn report_vanished(&mut self, view: &mut View) {
        let listed = self.cache.listed_jobs();
        let vanished: Vec<JobId> = view
            .recorded
            .iter()
            .filter(|(_, job)| job.state != Some(JobState::Pending))
            .filter(|(id, job)| {
                let host = records::host_of(job).and_then(|host| self.cache.hosts.get(&host));
                host.is_some_and(|host| host.unresponsive_since.is_none()) && !listed.contains(id)
            })
            .map(|(id, _)| id.clone())
            .collect();
        for id in vanished {
            tracing::warn!(job = %id, "its host no longer knows the job");
            self.record_down(view, &id).await;
        }
    }

    /// Reports the end of jobs on lost hosts.
    async fn report_lost(&mut self, view: &mut View, plan: &Plan) {
        for id in &plan.lost {
            self.cache.reported.remove(id);
            if view.recorded.contains_key(id) {
                tracing::warn!(job = %id, "its host is lost");
                self.record_down(view, id).await;
            }
        }
    }

    async fn record_down(&self, view: &mut View, id: &JobId) {
        let Some(job) = view.recorded.get(id) else { return };
        let record = Job { state: Some(JobState::Down), ..job.clone() };
        match self.cluster.record(&record).await {
            Ok(_) => {
                view.recorded.remove(id);
            }
            Err(error) => {
                tracing::warn!(job = %id, %error, "cannot record the job's exit, retrying")
            }
        }
    }

    fn host(&self, id: &HostId) -> Option<&HostInfo> {
        self.cache.hosts.get(id).map(|host| &host.info)
    }

    /// Stops a job. It is recorded first, so that it no longer counts for the next scheduler either.
    async fn stop(&mut self, view: &View, stop: &Stop) {
        tracing::info!(job = %stop.job, reason = %stop.reason, "stopping job");
        if let Some(job) = view.recorded.get(&stop.job) {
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
            let is_due = job.state != Some(JobState::Stopping) && view.restart_stops(id);
            if let Some(host) = records::host_of(job).filter(|_| is_due) {
                self.stop(view, &Stop { job: id.clone(), host, reason: StopReason::Restart }).await;
            }
        }
    }

    /// Repeats the order to stop jobs that still run: it may not have arrived.
    async fn resend_stops(&self, view: &View) {
        for host in self.cache.hosts.values().filter(|host| host.unresponsive_since.is_none()) {
            for active in host.report.jobs.iter().filter(|active| !active.status.has_ended()) {
                let state = view.recorded.get(&active.job.id).and_then(|job| job.state);
                if state == Some(JobState::Stopping) {
                    self.send_stop(view, &host.info.id, &active.job.id).await;
                }
            }
        }
    }

    pub(crate) async fn send_stop(&self, view: &View, host: &HostId, job: &JobId) {
        let Some(host) = self.cache.hosts.get(host) else { return };
        let drain = self.drain_timeout(view, host, job);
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
            if !is_fulfilled(key, request, snapshot, &jobs) {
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

/// Whether the host's explanation why a job is not up has changed.
fn has_new_explanation(
    active: &ActiveJob,
    reported: Option<JobState>,
    known: Option<&Job>,
) -> bool {
    reported == Some(JobState::Starting)
        && !active.status.has_ended()
        && known.is_some_and(|job| job.host_error != active.error)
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
