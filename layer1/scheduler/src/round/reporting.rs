//! Reports the states of jobs to the controller. The view changes at once, and the records are sent after the starts.
//! A record that fails is not kept: the next round finds the same difference between host and controller.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{Job, JobState, MAX_JOB_RECORDS};
use futures_util::StreamExt as _;
use host_api::ActiveJob;
use kit_clock::{Mono, Wall};
use kit_ids::{HostId, JobId};
use placement::{FormationKey, Plan, ProcessName, Retry};
use tokio::time::Instant;

use super::Scheduler;
use crate::cluster::Cluster;
use crate::records;
use crate::view::View;

/// How many apps' records are sent at a time after a batch has failed.
const CONCURRENT_APPS: usize = 8;

impl<C: Cluster> Scheduler<C> {
    /// Queues the new states of the jobs that hosts list, those of the oldest job first.
    pub(super) fn collect_states(&mut self, view: &mut View, now: Mono, wall: Wall) {
        self.forget_lost_records(view);
        let responding = self.cache.hosts.values().filter(|host| host.unresponsive_since.is_none());
        let jobs = responding.flat_map(|host| &host.report.jobs);
        let listed: BTreeSet<&JobId> = jobs.clone().map(|active| &active.job.id).collect();
        let is_unchanged = |active: &ActiveJob| match self.cache.reported.get(&active.job.id) {
            Some(JobState::Up) => !active.status.has_ended(),
            Some(JobState::Down) => !view.recorded.contains_key(&active.job.id),
            Some(_) | None => false,
        };
        let mut jobs: Vec<ActiveJob> = jobs.filter(|it| !is_unchanged(it)).cloned().collect();
        jobs.sort_by_key(|active| active.created_at);
        if view.is_complete() {
            let hosts = &self.cache.hosts;
            self.cache.reported.retain(|id, _| {
                let is_unresponsive = id.host_part().parse().is_ok_and(|host: HostId| {
                    hosts.get(&host).is_some_and(|host| host.unresponsive_since.is_some())
                });
                is_unresponsive || listed.contains(id)
            });
            self.cache.retried.retain(|id| view.recorded.contains_key(id));
        }
        for active in &jobs {
            if let Some(key) = records::owner(&active.job) {
                self.collect_state(view, active, &key, now, wall);
            }
        }
    }

    /// A database that was restored or rolled back lacks records that it had confirmed.
    fn forget_lost_records(&mut self, view: &View) {
        for active in self.cache.hosts.values().flat_map(|host| &host.report.jobs) {
            let id = &active.job.id;
            let recorded =
                view.recorded.get(id).and_then(|job| job.state).unwrap_or(JobState::Down);
            let reported = self.cache.reported.get(id);
            if reported.is_some_and(|state| ![recorded, JobState::Stopping].contains(state)) {
                self.cache.reported.remove(id);
            }
        }
    }

    fn collect_state(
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
        if let Some(state) = reported {
            self.cache.reported.entry(id.clone()).or_insert(state);
        }
        for state in states {
            let Some(record) = records::record_of(active, key, known.as_ref(), state) else {
                return;
            };
            if state != JobState::Down {
                view.recorded.insert(id.clone(), record.clone());
                view.unrecorded.push(record);
                continue;
            }
            let was_wanted = known.is_some() && reported != Some(JobState::Stopping);
            let completed = was_wanted && view.has_completed(active, key);
            if completed {
                view.reduce_count(key, &records::process_type(&active.job));
            }
            // A deployment keeps the count after a failure, so that job needs its delay too.
            let is_done = completed && active.exit_status == Some(0);
            let is_replaced = was_wanted
                && !is_done
                && active.successor.is_none()
                && !view.restarts_on_host(active, reported, wall);
            if is_replaced
                && records::is_formation_job(&active.job)
                && self.cache.retried.insert(id.clone())
            {
                self.remember_to_retry(active, key, known.as_ref(), now);
            }
            view.queue_exit(id, Job { completed, ..record });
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

    /// Queues the exits of jobs that their host does not list any more.
    pub(super) fn collect_vanished(&self, view: &mut View) {
        let listed = self.cache.listed_jobs();
        let vanished: Vec<(JobId, Job)> = view
            .recorded
            .iter()
            .filter(|(_, job)| job.state != Some(JobState::Pending))
            .filter(|(id, job)| {
                let host = records::host_of(job).and_then(|host| self.cache.hosts.get(&host));
                host.is_some_and(|host| host.unresponsive_since.is_none()) && !listed.contains(id)
            })
            .map(|(id, job)| (id.clone(), job.clone()))
            .collect();
        for (id, job) in vanished {
            tracing::warn!(job = %id, "its host no longer knows the job");
            view.queue_exit(&id, job);
        }
    }

    /// Records the exits of jobs on lost hosts before they are replaced. Otherwise the next leader, for which the host
    /// is not lost yet, would stop the replacements as surplus.
    pub(super) async fn report_lost(&mut self, view: &mut View, plan: &Plan) {
        let queued = view.unrecorded.len();
        for id in &plan.lost {
            if let Some(job) = view.recorded.get(id).cloned() {
                tracing::warn!(job = %id, "its host is lost");
                view.queue_exit(id, job);
            }
        }
        if view.unrecorded.len() > queued {
            self.record_states(view).await;
        }
        for id in &plan.lost {
            self.cache.reported.remove(id);
        }
    }

    /// Sends the queued records for a limited time, and leaves the others in the queue.
    pub(super) async fn record_states(&mut self, view: &mut View) {
        let until = Instant::now() + self.policy.lost_after / 4;
        let mut queue = std::mem::take(&mut view.unrecorded);
        view.released_numbers.clear();
        while !queue.is_empty() && Instant::now() < until {
            let batch = &queue[..queue.len().min(MAX_JOB_RECORDS)];
            if let Err(error) = self.cluster.record_all(batch).await {
                tracing::debug!(%error, "cannot record a batch of job states, recording each one");
                break;
            }
            let count = batch.len();
            queue.drain(..count).for_each(|job| self.note_recorded(&job));
        }
        let mut by_app = BTreeMap::<_, Vec<Job>>::new();
        for job in queue {
            by_app.entry(job.app.clone()).or_default().push(job);
        }
        // A batch that has timed out must not use up the time of the single records.
        let until = Instant::now() + self.policy.lost_after / 4;
        let scheduler = &*self;
        let results: Vec<_> = futures_util::stream::iter(Vec::from_iter(by_app.into_values()))
            .map(|jobs| scheduler.record_each(jobs, until))
            .buffer_unordered(CONCURRENT_APPS)
            .collect()
            .await;
        for (recorded, failed) in results {
            recorded.iter().for_each(|job| self.note_recorded(job));
            view.unrecorded.extend(failed);
        }
    }

    /// Returns the recorded jobs and the others. A failure holds back the job's later states, and the exits of jobs
    /// with its name: they are its predecessors or successors.
    async fn record_each(&self, jobs: Vec<Job>, until: Instant) -> (Vec<Job>, Vec<Job>) {
        let mut recorded = Vec::new();
        let mut failed = Vec::<Job>::new();
        for job in jobs {
            let is_exit = job.state == Some(JobState::Down) && !job.process_type.is_empty();
            let precedes = |it: &Job| it.uuid == job.uuid || (is_exit && it.name == job.name);
            if Instant::now() >= until || failed.iter().any(precedes) {
                failed.push(job);
            } else if let Err(error) = self.cluster.record(&job).await {
                let id = records::id_of(&job).map(tracing::field::display);
                tracing::warn!(job = id, %error, "cannot record the job's state, retrying");
                failed.push(job);
            } else {
                recorded.push(job);
            }
        }
        (recorded, failed)
    }

    /// A job's record, unless the controller has not accepted its first one. It never will if a restored database lacks
    /// the app, and such a job must still be stopped.
    pub(crate) fn stored_record<'a>(&self, view: &'a View, id: &JobId) -> Option<&'a Job> {
        let job = view.recorded.get(id)?;
        let is_same = |other: &Job| other.uuid == job.uuid;
        let app = self.cache.controller.apps.get(&job.app);
        let is_stored = app.is_some_and(|app| app.jobs.iter().any(is_same));
        (is_stored || !view.unrecorded.iter().any(is_same)).then_some(job)
    }

    /// Only listed jobs are noted, because an unlisted one may return with a lost host.
    fn note_recorded(&mut self, job: &Job) {
        if let Some((id, state)) = job.id.clone().zip(job.state)
            && self.cache.lists(&id)
        {
            self.cache.reported.insert(id, state);
        }
    }
}

impl View {
    /// A job that was stopping or that a restart replaces has given its number up before.
    fn queue_exit(&mut self, id: &JobId, record: Job) {
        if let Some(known) = self.recorded.remove(id)
            && let Some((key, uuid)) = records::key_of(&known).zip(known.uuid.as_ref())
            && known.state != Some(JobState::Stopping)
        {
            let step = self.formations.get(&key).and_then(|it| it.restart_step.as_ref());
            let number =
                known.number().filter(|_| step.is_none_or(|it| !it.replace.contains(uuid)));
            let process = known.process_type.as_str().into();
            self.released_numbers.entry((key, process)).or_default().extend(number);
        }
        self.unrecorded.push(Job { state: Some(JobState::Down), ..record });
    }

    /// The name of a job whose exit is not recorded yet, for its replacement. If it is empty, the controller chooses one.
    pub(super) fn take_released_name(
        &mut self,
        key: &FormationKey,
        process: &ProcessName,
    ) -> String {
        let process_type = (key.clone(), process.clone());
        let Some(numbers) = self.released_numbers.get_mut(&process_type) else {
            return String::new();
        };
        let waiting = self.waiting.get(&process_type).into_iter().flatten();
        let holders = self.recorded.values().chain(waiting).filter(|job| {
            job.release.as_ref() == Some(&key.release)
                && job.process_type == process.as_str()
                && job.state != Some(JobState::Stopping)
        });
        for number in holders.filter_map(Job::number) {
            numbers.remove(&number);
        }
        numbers.pop_first().map(|number| format!("{process}.{number}")).unwrap_or_default()
    }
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
