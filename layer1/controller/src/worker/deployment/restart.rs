//! The steps of a restart, a deployment that replaces jobs of the current release.
//!
//! The counts of the formation stay as they are. For each batch the worker stores which jobs the scheduler is to
//! replace, waits until the replacements pass the checks of a deployment, and then has the old jobs stopped. Jobs that
//! cannot run beside their replacement are stopped first. The instructions end with the deployment, so after a
//! failure the old jobs count again, and the scheduler stops the new ones as surplus.

use std::collections::BTreeSet;
use std::time::Duration;

use controller_api::{DeploymentStatus, Job, JobState, JobUuid, Restart, RestartStep};
use kit_pg::Client;
use rollout::{
    JobPhase, ObservedJob, ProcessCounts, RequestPhase, Step, StepFailure, StepObservation,
    StepRequirements, StepStatus, Strategy,
};

use super::{IDLE_EXIT_WAIT, Memory, StepOutcome, responses, stop_wait};
use crate::error::{Error, Result};
use crate::store;
use crate::store::change::{Change, Op};
use crate::store::deployments::EventDetail;
use crate::store::queue::Claim;
use crate::store::restarts::Batch;
use crate::worker::view::DeploymentView;
use crate::worker::{Worker, finish, messages, observation, traffic};

impl DeploymentView {
    pub(super) async fn advance_restart(
        &self,
        worker: &Worker,
        claim: &Claim,
        client: &mut Client,
        memory: &mut Memory,
        restart: &Restart,
    ) -> Result<StepOutcome> {
        // Users may scale during a restart.
        let is_applied =
            |(name, count): (&String, &u32)| self.now.new.get(name).copied().unwrap_or(0) == *count;
        if !self.desired.new.iter().all(is_applied) || self.has_other_tags() {
            return self.apply(claim, client, Step::ScaleNew(self.desired.new.clone())).await;
        }
        let batch = store::restarts::batch(client, &self.id).await?;
        if batch.waiting_for.is_empty() {
            return self.leave_batch(worker, claim, client, memory, (restart, batch)).await;
        }
        let (requirements, seen) = self.observe_batch(worker, client, memory, &batch).await?;
        self.update_stuck(worker, claim, client, &seen).await?;
        match rollout::evaluate(&requirements, &seen) {
            StepStatus::InProgress => {
                self.report_waiting(claim, client, memory, &seen).await?;
                Ok(StepOutcome::Waiting)
            }
            StepStatus::Failed(why) => {
                finish::fail(self, claim, client, &responses::explain(&why, &seen)).await
            }
            StepStatus::Succeeded => {
                let stop = self.old_jobs(client, &batch).await?;
                let step = RestartStep { stop, ..RestartStep::default() };
                self.store_batch(claim, client, &Batch { step, ..Batch::default() }).await
            }
        }
    }

    /// Waits for the old jobs of the last batch to stop, then begins the next batch or finishes.
    async fn leave_batch(
        &self,
        worker: &Worker,
        claim: &Claim,
        client: &mut Client,
        memory: &mut Memory,
        (restart, last): (&Restart, Batch),
    ) -> Result<StepOutcome> {
        let strategy = match self.strategy(worker).await? {
            Ok(strategy) => strategy,
            Err(refusal) => return finish::fail(self, claim, client, &refusal).await,
        };
        // Read before the jobs, so that every job is either kept or has a later event.
        let event = store::events::newest_id(client).await?;
        let release = self.new.id.as_ref().ok_or(Error::NotFound)?;
        let jobs = store::restarts::active_jobs(client, &self.app, release).await?;
        let stopped = self.old_jobs(client, &last).await?;
        let old: Vec<&Job> = jobs.iter().filter(|job| is_among(job, &stopped)).collect();
        let waited = memory.ages.of(format!("stop of {:?}", last.step.stop.first()));
        if old.iter().any(|job| job.state != Some(JobState::Stopping)) {
            if waited < self.timeout().max(stop_wait(&self.new)) {
                return Ok(StepOutcome::Waiting);
            }
            let why = StepFailure::OldJobsRemain { waited }.to_string();
            return finish::fail(self, claim, client, &why).await;
        }
        let Some(next) = self.next_batch(strategy, restart, &jobs) else {
            let stopping =
                jobs.iter().filter(|job| is_among(job, &restart.jobs) || is_among(job, &stopped));
            let stopping: Vec<_> =
                stopping.filter_map(|job| Some(job.uuid.as_ref()?.to_string())).collect();
            if !traffic::have_left_services(worker, &self.new, &stopping, &mut memory.ages).await {
                return Ok(StepOutcome::Waiting);
            }
            return finish::complete(self, claim, client).await;
        };
        let may_finish = |job: &&Job| self.may_finish_requests(&self.new, &job.process_type);
        let limit = if old.iter().all(may_finish) { IDLE_EXIT_WAIT } else { stop_wait(&self.new) };
        if strategy != Strategy::AllAtOnce && !old.is_empty() && waited < limit {
            return Ok(StepOutcome::Waiting);
        }
        self.store_batch(claim, client, &Batch { event, ..next }).await
    }

    /// The batch's jobs, and those that hosts have started in their place after a crash.
    async fn old_jobs(&self, client: &Client, batch: &Batch) -> Result<Vec<JobUuid>> {
        let release = self.new.id.as_ref().ok_or(Error::NotFound)?;
        let jobs = [batch.step.replace.as_slice(), &batch.step.stop].concat();
        store::jobs::with_successors(client, &self.app, release, &jobs).await
    }

    fn next_batch(&self, strategy: Strategy, restart: &Restart, jobs: &[Job]) -> Option<Batch> {
        let with_data = self.new.processes.iter();
        let with_data = with_data.filter(|(_, process)| process.persistent_volumes().count() > 0);
        let with_data = with_data.map(|(name, _)| name.clone()).collect();
        let remaining = jobs
            .iter()
            .filter(|job| job.state != Some(JobState::Stopping) && is_among(job, &restart.jobs))
            .filter_map(|job| Some((job.process_type.clone(), job.uuid.clone()?)));
        let next = rollout::restart_batch(strategy, &with_data, remaining.collect())?;
        let (types, chosen): (BTreeSet<String>, Vec<JobUuid>) = next.jobs.into_iter().unzip();
        let kept = jobs.iter().filter(|job| !is_among(job, &chosen));
        let kept = kept.filter_map(|job| job.uuid.clone()).collect();
        let step = if next.stops_first {
            RestartStep { stop: chosen, ..RestartStep::default() }
        } else {
            RestartStep { replace: chosen, ..RestartStep::default() }
        };
        Some(Batch { step, waiting_for: types.into_iter().collect(), kept, event: 0 })
    }

    /// The batch as a step of a deployment. Only its replacements are judged: other jobs may be unhealthy, which is a
    /// common reason for a restart.
    async fn observe_batch(
        &self,
        worker: &Worker,
        client: &Client,
        memory: &mut Memory,
        batch: &Batch,
    ) -> Result<(StepRequirements, StepObservation)> {
        let (mut old, mut kept, mut jobs) = (Vec::new(), Vec::new(), Vec::new());
        let history = store::jobs::history(client, &self.app, &self.new, batch.event).await?;
        // Read after the history, so that no successor in it is taken for a replacement.
        let replaced = self.old_jobs(client, batch).await?;
        for job in history {
            let is_in = |uuids: &[JobUuid]| uuids.iter().any(|uuid| uuid.as_str() == job.uuid);
            if is_in(&batch.step.replace) || is_in(&batch.step.stop) {
                old.push(job.process_type);
            } else if is_in(&batch.kept) {
                let counts = job.state.is_active() && job.state != JobState::Stopping;
                kept.extend(counts.then_some(job.process_type));
            } else if batch.waiting_for.contains(&job.process_type) && !is_in(&replaced) {
                jobs.push(observation::observe(client, job, &self.new, &mut memory.ages).await?);
            }
        }
        let needed = |name: &String| (name.clone(), self.replacements(name, &old, &kept));
        let wanted: ProcessCounts = batch.waiting_for.iter().map(needed).collect();
        let request =
            if are_up(&wanted, &jobs) { RequestPhase::Complete } else { RequestPhase::Pending };
        let stopping =
            if batch.step.stop.is_empty() { Duration::ZERO } else { stop_wait(&self.new) };
        let requirements = StepRequirements {
            unproven: wanted.keys().cloned().collect(),
            wanted,
            timeout: self.timeout() + stopping,
            min_uptime: worker.0.config.min_uptime,
            proven_when_up: self.proven_when_up(worker, client).await?,
            program_error_timeout: worker.0.config.program_error_timeout,
            readiness_checks: messages::readiness_checks(&self.new),
        };
        let age = memory.ages.of(format!("batch {}", batch.event));
        let unchanged = memory.ages.of(format!("batch {} {request:?}", batch.event));
        Ok((requirements, StepObservation { request, age, unchanged, jobs }))
    }

    /// How many jobs of a type the scheduler starts, given the process types of the batch's jobs and of the others.
    fn replacements(&self, name: &String, old: &[String], kept: &[String]) -> u32 {
        let count = |types: &[String]| {
            u32::try_from(types.iter().filter(|other| *other == name).count()).unwrap_or(u32::MAX)
        };
        let desired = self.desired.new.get(name).copied().unwrap_or(0);
        let is_omni = self.new.processes.get(name).is_some_and(|process| process.omni);
        if is_omni && desired > 0 { count(old) } else { desired.saturating_sub(count(kept)) }
    }

    /// The event wakes the scheduler.
    async fn store_batch(
        &self,
        claim: &Claim,
        client: &mut Client,
        batch: &Batch,
    ) -> Result<StepOutcome> {
        tracing::info!(deployment = %self.id, step = ?batch.step, "restarting jobs");
        let mut change = Change::begin(client).await?;
        claim.lock(&change).await?;
        store::restarts::set_batch(&change, &self.id, batch).await?;
        let (status, detail) = (DeploymentStatus::Pending, EventDetail::default());
        store::deployments::announce(&mut change, &self.deployment, status, Op::Update, &detail)?;
        change.commit().await?;
        Ok(StepOutcome::Changed)
    }
}

fn is_among(job: &Job, uuids: &[JobUuid]) -> bool {
    job.uuid.as_ref().is_some_and(|uuid| uuids.contains(uuid))
}

fn are_up(wanted: &ProcessCounts, jobs: &[ObservedJob]) -> bool {
    wanted.iter().all(|(name, count)| {
        let up = jobs.iter().filter(|job| job.process_type == *name && job.phase == JobPhase::Up);
        up.count() >= *count as usize
    })
}
