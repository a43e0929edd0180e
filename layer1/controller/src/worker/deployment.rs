//! Runs one deployment from its current state to completion.
//!
//! Each iteration reads the state from the database: desired counts, both formations, the scale request of the
//! last step, the jobs. Then it waits, applies the next step of the strategy, or records a failure and rolls
//! back. All decisions are in the database, so any worker can run the next iteration.

mod command;
mod responses;
mod restart;
mod startup;
mod stuck;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use controller_api::{
    DeploymentStatus, JobState, ProcessCounts, ProcessType, Release, ScaleRequest,
};
use kit_ids::DeploymentId;
use kit_pg::{Client, GenericClient, Listener};
use rollout::{
    JobPhase, RequestPhase, Step, StepFailure, StepObservation, StepRequirements, StepStatus,
};

use super::ages::Ages;
use super::chain::ChainReadiness;
use super::observation::{self, DrainingJobs};
use super::requests::RequestMeter;
use super::view::DeploymentView;
use super::{Worker, deferred_scaling, finish, messages, traffic};
use crate::apps::formations::scaling;
use crate::error::Result;
use crate::store::change::{Change, Op};
use crate::store::deployments::EventDetail;
use crate::store::queue::Claim;
use crate::store::scale_requests::ScaleOrigin;
use crate::store::{self, rows};

/// The poll interval when no notification arrives.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Notifications within this time cause one iteration.
const DEBOUNCE: Duration = Duration::from_millis(20);
/// How long a job may take to be reported as exited after it was killed.
const STOP_MARGIN: Duration = Duration::from_secs(15);
/// How long a step waits for the exit of a job that may be finishing requests. An idle one usually exits in this time.
const IDLE_EXIT_WAIT: Duration = Duration::from_secs(5);
/// How long the servers of a database may take to exchange their data before the next one is replaced.
const CHAIN_WAIT: Duration = Duration::from_secs(180);
/// How long a rollback waits for the old release's jobs before the new ones go, and for those to be stopped.
const ROLLBACK_WAIT: Duration = Duration::from_secs(10);
/// How long a job must be blocked before its reason is reported: most reasons vanish earlier.
const REPORT_AFTER: Duration = Duration::from_secs(3);
/// Reasons to wait that are reported of one deployment.
const MAX_REPORTED: usize = 20;

/// Runs a deployment to completion.
pub(super) async fn perform(
    worker: &Worker,
    claim: &Claim,
    id: &DeploymentId,
    notifications: Listener,
) -> Result<()> {
    let meter = RequestMeter::default();
    let start_meter = async {
        meter.start(worker, id).await;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        never = start_meter => never,
        result = iterate(worker, claim, id, notifications, &meter) => result,
    }
}

async fn iterate(
    worker: &Worker,
    claim: &Claim,
    id: &DeploymentId,
    mut notifications: Listener,
    meter: &RequestMeter,
) -> Result<()> {
    let mut memory = Memory {
        ages: Ages::new(Instant::now()),
        reported: BTreeSet::new(),
        probes: responses::Probes::default(),
    };
    loop {
        let mut client = worker.client().await?;
        memory.ages.begin(Instant::now());
        let outcome = match DeploymentView::load(&client, id).await? {
            Some(mut view) => {
                view.meter = meter.clone();
                deferred_scaling::complete_fulfilled(&view, claim, &mut client).await?;
                view.advance(worker, claim, &mut client, &mut memory).await?
            }
            None => finish::abandon(claim, &mut client).await?,
        };
        drop(client);
        memory.probes.run(worker).await;
        match outcome {
            StepOutcome::Finished => return Ok(()),
            StepOutcome::Changed => {}
            StepOutcome::Waiting => {
                // A missed notification costs one interval.
                drop(tokio::time::timeout(POLL_INTERVAL, notifications.woken()).await);
                tokio::time::sleep(DEBOUNCE).await;
            }
        }
    }
}

/// How long a release's jobs may take to exit: the stop timeout applies once to open requests and once to the process.
/// After that the next step proceeds anyway, unless it needs their data.
fn stop_wait(release: &Release) -> Duration {
    let longest = release.processes.values().map(ProcessType::effective_stop_timeout).max();
    longest.unwrap_or_default() * 2 + STOP_MARGIN
}

/// What a worker keeps between iterations. When it is lost, waiting times start again and a reason may be
/// reported twice.
#[derive(Debug)]
struct Memory {
    ages: Ages,
    /// Reasons to wait that were reported.
    reported: BTreeSet<String>,
    probes: responses::Probes,
}

/// The result of one iteration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StepOutcome {
    /// Nothing can be done before jobs or formations change.
    Waiting,
    /// The database was changed: iterate at once.
    Changed,
    /// The deployment has finished.
    Finished,
}

impl DeploymentView {
    async fn advance(
        &self,
        worker: &Worker,
        claim: &Claim,
        client: &mut Client,
        memory: &mut Memory,
    ) -> Result<StepOutcome> {
        if self.app_deleted {
            return finish::fail(self, claim, client, "the app was deleted").await;
        }
        if let Some(failure) = &self.failure {
            return self.roll_back(worker, claim, client, memory, failure).await;
        }
        if let Some(outcome) = self.await_command(claim, client).await? {
            return Ok(outcome);
        }
        if let Some(outcome) = self.probe_old_jobs(claim, client, memory).await? {
            return Ok(outcome);
        }
        if let Some(restart) = &self.deployment.restart {
            return self.advance_restart(worker, claim, client, memory, restart).await;
        }
        let strategy = match self.strategy(worker).await? {
            Ok(strategy) => strategy,
            Err(refusal) => return self.record_failure(claim, client, &refusal).await,
        };
        if let Some(step) = self.follow(strategy, client).await? {
            return self.apply(claim, client, step).await;
        }
        if let Some(outcome) = self.await_new_jobs(worker, claim, client, memory).await? {
            return Ok(outcome);
        }
        if !self.unproven_types().is_empty() {
            return self.probe_new_jobs(claim, client, memory).await;
        }
        let step = rollout::next_step(strategy, &self.desired, &self.now);
        // All at once, the old jobs may exit in the background once the new ones serve.
        if strategy != rollout::Strategy::AllAtOnce || matches!(step, Step::ScaleNew(_)) {
            match self.check_old_jobs(client, memory).await? {
                StepStatus::Succeeded => {}
                StepStatus::InProgress => return Ok(StepOutcome::Waiting),
                StepStatus::Failed(failure) => {
                    return self.record_failure(claim, client, &failure.to_string()).await;
                }
            }
        }
        self.take(worker, claim, client, memory, step).await
    }

    /// Takes a step of the strategy, or waits until a database allows it.
    async fn take(
        &self,
        worker: &Worker,
        claim: &Claim,
        client: &mut Client,
        memory: &mut Memory,
        step: Step,
    ) -> Result<StepOutcome> {
        let readiness = match (&step, &self.old) {
            (Step::ScaleOld(counts), Some(old)) => self.prepare_chain(worker, old, counts).await,
            _ => ChainReadiness::Ready,
        };
        match (readiness, &step) {
            (ChainReadiness::Refused(reason), _) => {
                self.record_failure(claim, client, &reason).await
            }
            (ChainReadiness::Waiting(reason), _) => {
                self.wait_for_chain(claim, client, memory, &reason).await
            }
            (ChainReadiness::Ready, Step::Done) => {
                if let Some(old) = &self.old
                    && !traffic::has_stopped(worker, &*client, &self.app, old, &mut memory.ages)
                        .await?
                {
                    return Ok(StepOutcome::Waiting);
                }
                if self.old.is_none() {
                    traffic::wait_for_routers(worker).await;
                }
                finish::complete(self, claim, client).await
            }
            (ChainReadiness::Ready, _) => self.apply(claim, client, step).await,
        }
    }

    /// Waits until another server of a database can be stopped, for a limited time.
    async fn wait_for_chain(
        &self,
        claim: &Claim,
        client: &mut Client,
        memory: &mut Memory,
        reason: &str,
    ) -> Result<StepOutcome> {
        let waited = memory.ages.of(format!("chain with {:?}", self.now));
        if waited < self.timeout().max(CHAIN_WAIT) {
            if let Some(process) = self.chain_process().filter(|_| waited >= REPORT_AFTER) {
                let detail = EventDetail { job: Some((process, JobState::Up)), error: reason };
                self.report_once(claim, client, memory, &detail).await?;
            }
            return Ok(StepOutcome::Waiting);
        }
        let failure = format!("timed out after {} seconds: {reason}", waited.as_secs());
        self.record_failure(claim, client, &failure).await
    }

    /// The step to take at once because the desired counts or tags have changed.
    async fn follow(
        &self,
        strategy: rollout::Strategy,
        db: &impl GenericClient,
    ) -> Result<Option<Step>> {
        if let Some(step) = rollout::rescale(strategy, &self.desired, &self.now) {
            return Ok(Some(step));
        }
        let same_counts = || Some(Step::ScaleNew(self.now.new.clone()));
        if self.has_other_tags() {
            return Ok(same_counts());
        }
        // Jobs that ran before the deployment get a scale request too, so that they are checked like all others.
        if !self.has_new_jobs() || self.ran_before() && !self.is_unprotected() {
            return Ok(None);
        }
        let request = store::scale_requests::last_step(db, &self.new, self.id.as_str()).await?;
        Ok(if request.is_none() { same_counts() } else { None })
    }

    /// `None` once the jobs that the last step started are ready.
    async fn await_new_jobs(
        &self,
        worker: &Worker,
        claim: &Claim,
        client: &mut Client,
        memory: &mut Memory,
    ) -> Result<Option<StepOutcome>> {
        let Some(request) =
            store::scale_requests::last_step(client, &self.new, self.id.as_str()).await?
        else {
            return Ok(None);
        };
        let mut seen =
            observation::step(client, &self.app, &self.new, &request, &mut memory.ages).await?;
        self.update_stuck(worker, claim, client, &seen).await?;
        seen.age = self.timed_age(&*client, memory, &request.id, &seen).await?;
        let requirements = StepRequirements {
            wanted: self.now.new.clone(),
            timeout: self.timeout(),
            unproven: self.unproven_types(),
            min_uptime: worker.0.config.min_uptime,
            proven_when_up: self.proven_when_up(worker, &*client).await?,
            program_error_timeout: worker.0.config.program_error_timeout,
            readiness_checks: messages::readiness_checks(&self.new),
        };
        let step = (&requirements, &seen);
        let status = self.evaluate_step((worker, claim), client, memory, &request, step).await?;
        let Some(status) = status else { return Ok(Some(StepOutcome::Changed)) };
        match status {
            StepStatus::Succeeded => return Ok(None),
            StepStatus::Failed(failure) => {
                let why = responses::explain(&failure, &seen);
                return self.record_failure(claim, client, &why).await.map(Some);
            }
            StepStatus::InProgress => {}
        }
        self.report_waiting(claim, client, memory, &seen).await?;
        if let Some(name) = self.serving_type(&seen)
            && self.is_reachable_at_once(worker).await
        {
            let detail = EventDetail { job: Some((name, JobState::Up)), error: "" };
            self.report_once(claim, client, memory, &detail).await?;
        }
        Ok(Some(StepOutcome::Waiting))
    }

    /// The part of a step's age that counts toward its timeout. A new job without a host may be waiting for the memory
    /// of an old one that is stopping, so the timeout begins when that has exited, or has had the time to.
    async fn timed_age(
        &self,
        db: &impl GenericClient,
        memory: &mut Memory,
        request: &str,
        seen: &StepObservation,
    ) -> Result<Duration> {
        let Some(old) = &self.old else { return Ok(seen.age) };
        let lacks_host =
            seen.jobs.iter().any(|job| job.phase == JobPhase::Pending && job.blocker.is_some());
        if lacks_host
            && observation::draining(db, &self.app, old, &self.now.old).await?
                == DrainingJobs::Stopping
        {
            return Ok(seen.age.saturating_sub(stop_wait(old)));
        }
        Ok(memory.ages.of(format!("{request} without old jobs")))
    }

    /// A web process type with a service whose new jobs are up, unless a job of the step has exited.
    fn serving_type<'a>(&self, seen: &'a StepObservation) -> Option<&'a str> {
        if seen.request != RequestPhase::Complete || rollout::last_exit(seen).is_some() {
            return None;
        }
        let has_service = |process: &ProcessType| {
            let mut services = process.ports.iter().filter_map(|port| port.service.as_ref());
            services.any(|service| !service.name.is_empty())
        };
        let up = seen.jobs.iter().filter(|job| job.phase == JobPhase::Up);
        up.map(|job| job.process_type.as_str())
            .filter(|name| *name == "web" || name.ends_with("-web"))
            .filter(|name| self.new.processes.get(*name).is_some_and(has_service))
            .min()
    }

    /// Announces what the deployment waits for and jobs that exited, each reason once.
    async fn report_waiting(
        &self,
        claim: &Claim,
        client: &mut Client,
        memory: &mut Memory,
        seen: &StepObservation,
    ) -> Result<()> {
        let end = rollout::last_exit(seen).map(|(job, reason)| (job, JobState::Down, reason));
        let blocker = rollout::blocker(seen).filter(|(_, known)| known.since >= REPORT_AFTER);
        let blocker = blocker.map(|(job, known)| {
            let is_starting = job.phase == JobPhase::Starting;
            let state = if is_starting { JobState::Starting } else { JobState::Pending };
            (job, state, known.text.as_str())
        });
        for (job, state, error) in end.into_iter().chain(blocker) {
            let detail = EventDetail { job: Some((&job.process_type, state)), error };
            self.report_once(claim, client, memory, &detail).await?;
        }
        Ok(())
    }

    async fn report_once(
        &self,
        claim: &Claim,
        client: &mut Client,
        memory: &mut Memory,
        detail: &EventDetail<'_>,
    ) -> Result<()> {
        let process_type = detail.job.map(|(name, _)| name).unwrap_or_default();
        let line = format!("{process_type}: {}", detail.error);
        if memory.reported.len() >= MAX_REPORTED || memory.reported.contains(&line) {
            return Ok(());
        }
        let mut change = Change::begin(client).await?;
        claim.lock(&change).await?;
        let status = DeploymentStatus::Pending;
        store::deployments::announce(&mut change, &self.deployment, status, Op::Update, detail)?;
        change.commit().await?;
        memory.reported.insert(line);
        Ok(())
    }

    /// Whether the jobs that the last step stopped have exited, or have had enough time to.
    async fn check_old_jobs(
        &self,
        db: &impl GenericClient,
        memory: &mut Memory,
    ) -> Result<StepStatus> {
        let Some(old) = &self.old else { return Ok(StepStatus::Succeeded) };
        let mut draining = observation::draining(db, &self.app, old, &self.now.old).await?;
        let waited = memory.ages.of(format!("draining of {:?}", self.now.old));
        if draining == DrainingJobs::Stopping && waited >= IDLE_EXIT_WAIT {
            let mut awaited = self.now.old.clone();
            awaited.retain(|name, _| !self.may_finish_requests(old, name));
            draining = observation::draining(db, &self.app, old, &awaited).await?;
        }
        let must_wait = draining == DrainingJobs::Running || !self.desired.with_data.is_empty();
        Ok(match draining {
            DrainingJobs::None => StepStatus::Succeeded,
            DrainingJobs::Stopping if !must_wait && waited >= stop_wait(old) => {
                StepStatus::Succeeded
            }
            DrainingJobs::Stopping | DrainingJobs::Running
                if waited < self.timeout().max(stop_wait(old)) =>
            {
                StepStatus::InProgress
            }
            DrainingJobs::Stopping | DrainingJobs::Running => {
                StepStatus::Failed(StepFailure::OldJobsRemain { waited })
            }
        })
    }

    /// Changes one of the formations.
    async fn apply(&self, claim: &Claim, client: &mut Client, step: Step) -> Result<StepOutcome> {
        let (release, counts) = match (step, &self.old) {
            (Step::ScaleNew(counts), _) => (&self.new, counts),
            (Step::ScaleOld(counts), Some(old)) => (old, counts),
            (Step::ScaleOld(_), None) | (Step::Done, _) => return Ok(StepOutcome::Changed),
        };
        tracing::info!(deployment = %self.id, release = ?release.id, ?counts, "scaling");
        self.scale(claim, client, release, counts, scaling::Kind::Scale).await
    }

    async fn scale(
        &self,
        claim: &Claim,
        client: &mut Client,
        release: &Release,
        counts: ProcessCounts,
        kind: scaling::Kind,
    ) -> Result<StepOutcome> {
        let request = ScaleRequest::pending(Some(counts), self.tags_of(release));
        let mut change = Change::begin(client).await?;
        claim.lock(&change).await?;
        // Fails when the app was deleted.
        store::apps::lock(&change, &self.app).await?;
        let origin = ScaleOrigin::Step(&self.id);
        scaling::add_in(&mut change, &self.app, release, request, kind, origin).await?;
        change.commit().await?;
        Ok(StepOutcome::Changed)
    }

    /// Recorded before the rollback begins, so that a deployment that rolls back never resumes.
    async fn record_failure(
        &self,
        claim: &Claim,
        client: &mut Client,
        why: &str,
    ) -> Result<StepOutcome> {
        tracing::info!(deployment = %self.id, why, "deployment failed, rolling back");
        let change = Change::begin(client).await?;
        claim.lock(&change).await?;
        store::deployments::set_failure(&change, &self.id, why).await?;
        change.commit().await?;
        Ok(StepOutcome::Changed)
    }

    /// Restores the old release's desired counts, then deletes the new formation.
    async fn roll_back(
        &self,
        worker: &Worker,
        claim: &Claim,
        client: &mut Client,
        memory: &mut Memory,
        why: &str,
    ) -> Result<StepOutcome> {
        let step = match self.chain_process() {
            Some(_) => rollout::gradual_rollback_step(&self.desired, &self.now),
            None => rollout::rollback_step(&self.desired, &self.now),
        };
        if let Step::ScaleNew(counts) = &step
            && let ChainReadiness::Waiting(reason) | ChainReadiness::Refused(reason) =
                self.prepare_chain(worker, &self.new, counts).await
        {
            tracing::debug!(deployment = %self.id, reason, "the rollback waits for the database");
            return Ok(StepOutcome::Waiting);
        }
        if matches!(step, Step::ScaleOld(_)) && self.new_jobs_hold_data(client, memory).await? {
            return Ok(StepOutcome::Waiting);
        }
        if step != Step::Done {
            return self.apply(claim, client, step).await;
        }
        if self.old_jobs_are_pending(worker, client, memory).await?
            || self.command_is_stopping(client, memory).await?
        {
            return Ok(StepOutcome::Waiting);
        }
        if !self.ran_before() {
            let id = rows::text_of(self.new.id.as_ref()).unwrap_or_default();
            if store::formations::find(client, &self.app, &id).await?.is_some() {
                let none = self.now.new.keys().map(|name| (name.clone(), 0)).collect();
                return self.scale(claim, client, &self.new, none, scaling::Kind::Delete).await;
            }
            let none = self.new.processes.keys().map(|name| (name.clone(), 0)).collect();
            let draining = observation::draining(client, &self.app, &self.new, &none).await?;
            let is_early = memory.ages.of("stopping new jobs".to_owned()) < ROLLBACK_WAIT;
            if draining == DrainingJobs::Running && is_early
                || !traffic::has_stopped(worker, &*client, &self.app, &self.new, &mut memory.ages)
                    .await?
            {
                return Ok(StepOutcome::Waiting);
            }
        }
        finish::fail(self, claim, client, why).await
    }

    /// Whether new jobs still use volumes that the old jobs need.
    async fn new_jobs_hold_data(
        &self,
        db: &impl GenericClient,
        memory: &mut Memory,
    ) -> Result<bool> {
        let of_data =
            self.now.new.iter().filter(|(name, _)| self.desired.with_data.contains(*name));
        let of_data = of_data.map(|(name, count)| (name.clone(), *count)).collect();
        let draining = observation::draining(db, &self.app, &self.new, &of_data).await?;
        let waited = memory.ages.of("releasing data volumes".to_owned());
        Ok(draining != DrainingJobs::None && waited < self.timeout().max(stop_wait(&self.new)))
    }

    /// Whether jobs of the old release were requested again and cannot serve yet.
    async fn old_jobs_are_pending(
        &self,
        worker: &Worker,
        db: &impl GenericClient,
        memory: &mut Memory,
    ) -> Result<bool> {
        let Some(old) = &self.old else { return Ok(false) };
        let Some(request) = store::scale_requests::last_step(db, old, self.id.as_str()).await?
        else {
            return Ok(false);
        };
        // The new jobs of a canceled deployment may work, and then serve until the old ones do.
        let is_serving = self.deployment.cancellation.is_some()
            && !observation::up(db, &self.app, &self.new).await?.is_empty();
        let limit = match request.phase {
            RequestPhase::Pending if is_serving => self.timeout().max(ROLLBACK_WAIT),
            RequestPhase::Pending => ROLLBACK_WAIT,
            RequestPhase::Complete if is_serving && !self.is_reachable_at_once(worker).await => {
                worker.0.config.min_uptime
            }
            RequestPhase::Complete | RequestPhase::Cancelled => return Ok(false),
        };
        Ok(memory.ages.of(format!("rollback {} {:?}", request.id, request.phase)) < limit)
    }
}
