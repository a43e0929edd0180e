//! Checks that apps whose data is replaced still respond afterwards, by the rule of deployments.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use controller_api::{App, Release, RestoredJob};
use kit_ids::AppId;
use kit_pg::GenericClient;
use rollout::{JobPhase, ProbeResult, ProbeVerdict};

use super::{Next, Run, Step, warning};
use crate::apps::autoscaling::changes;
use crate::apps::releases;
use crate::error::{Result, optional};
use crate::store;
use crate::store::restores::Stage;
use crate::worker::ages::Ages;
use crate::worker::observation;
use crate::worker::probe::{self, TIMEOUT, Target, WAKE_TIMEOUT, WARNING_TIMEOUT};

/// Each failed probe may add a stack trace to the app's log.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A restored process type that does not respond.
struct Problem {
    process_type: String,
    /// `None` if no job stays up.
    result: Option<ProbeResult>,
}

impl Run<'_> {
    /// Records which services respond before they are stopped.
    pub(super) async fn probe_originals(&mut self) -> Step {
        let db = self.worker.client().await?;
        let apps = Vec::from_iter(self.existing(&db).await?.into_values());
        drop(db);
        for app in &apps {
            self.wake(app).await?;
        }
        let results = self.probe_apps(&apps, TIMEOUT).await?;
        let passed = results.into_iter().filter(|(.., result)| result.is_responding());
        let responding = passed.map(|(app, target, _)| (app, target.service)).collect();
        self.operation.progress.responding = Some(responding);
        Ok(self.save(Next::Continue).await?)
    }

    /// Starts the jobs of a sleeping app and waits for them, because only they can show that it responds.
    async fn wake(&self, id: &AppId) -> Result<()> {
        let mut client = self.worker.client().await?;
        let mut change = self.begin(&mut client).await?;
        let app = store::apps::lock(&change, id).await?;
        let release = releases::current_or_empty(change.tx(), &app).await?;
        let woken = changes::wake(&mut change, id, None, "the app is being restored").await?;
        change.commit().await?;
        drop(client);
        let started = Instant::now();
        while !woken.is_empty() && started.elapsed() < WAKE_TIMEOUT {
            let up = observation::up(&self.worker.client().await?, id, &release).await?;
            if woken.iter().all(|name| up.contains_key(name)) {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Warns about started apps that do not respond.
    pub(super) async fn warn_of_responses(&mut self) -> Result<()> {
        let apps = self.operation.progress.switched.started.clone();
        for (_, target, result) in self.probe_apps(&apps, WARNING_TIMEOUT).await? {
            if rollout::evaluate_probe(false, result) == ProbeVerdict::Warn {
                self.add_all([warning(format!(
                    "warning: {}",
                    probe::warning(&target.service, result)
                ))]);
            }
        }
        Ok(())
    }

    async fn probe_apps(
        &self,
        apps: &[AppId],
        timeout: Duration,
    ) -> Result<Vec<(AppId, Target, ProbeResult)>> {
        let mut results = Vec::new();
        for id in apps {
            let db = self.worker.client().await?;
            let Some((.., targets)) = current_targets(&db, id).await? else { continue };
            drop(db);
            let probed = probe::run(self.worker, targets, timeout).await;
            results.extend(probed.into_iter().map(|(target, result)| (id.clone(), target, result)));
        }
        Ok(results)
    }

    /// Waits until every service that responded before the switch does so again, and otherwise begins to revert it.
    pub(super) async fn verify(&mut self) -> Step {
        let responding = self.operation.progress.responding.clone().unwrap_or_default();
        let mut apps = Vec::from_iter(responding.iter().map(|(app, _)| app));
        apps.dedup();
        for app in apps {
            let services = responding.iter().filter(|(id, _)| id == app);
            let services = Vec::from_iter(services.map(|(_, service)| service.as_str()));
            if let Some(problem) = self.await_responses(app, &services).await? {
                self.record_problem(app, problem).await?;
                self.operation.progress.deadline = None;
                return Ok(self.save(Next::Stage(Stage::Revert)).await?);
            }
        }
        Ok(self.save(Next::Stage(Stage::Remove)).await?)
    }

    /// `None` once the same jobs have responded for the minimum uptime. Exits alone are no failure, because the services
    /// of a project all start at once, and may restart until their dependencies are up.
    async fn await_responses(&self, id: &AppId, services: &[&str]) -> Result<Option<Problem>> {
        let started = Instant::now();
        let mut ages = Ages::new(started);
        let min_uptime = self.worker.0.config.min_uptime;
        loop {
            let db = self.worker.client().await?;
            let Some((app, release, mut targets)) = current_targets(&db, id).await? else {
                return Ok(None);
            };
            let timeout = store::deployments::timeout(&db, &app, &release).await?;
            let timeout = Duration::from_secs(timeout.try_into().unwrap_or(0)) + min_uptime;
            let (wanted, _) = store::desired::of_app(&db, &app).await?;
            let mut jobs = store::jobs::history(&db, id, &release, i64::MAX).await?;
            drop(db);
            targets.retain(|target| {
                services.contains(&target.service.as_str())
                    && wanted.processes.get(&target.process_type).is_some_and(|count| *count > 0)
            });
            let Some(process_type) = targets.first().map(|it| it.process_type.clone()) else {
                return Ok(None);
            };
            jobs.retain(|job| targets.iter().any(|it| it.process_type == job.process_type));
            let jobs = BTreeSet::from_iter(jobs.into_iter().map(|job| job.uuid));
            let results = probe::run(self.worker, targets.clone(), TIMEOUT).await;
            let problem = first_problem(targets, &results);
            ages.begin(Instant::now());
            if problem.is_none() && ages.of(format!("{jobs:?}")) >= min_uptime {
                return Ok(None);
            }
            if started.elapsed() >= timeout {
                return Ok(Some(problem.unwrap_or(Problem { process_type, result: None })));
            }
            tokio::time::sleep(POLL_INTERVAL.min(min_uptime)).await;
        }
    }

    /// Stores the cause, and the job whose output explains it.
    async fn record_problem(&mut self, id: &AppId, problem: Problem) -> Result<()> {
        let db = self.worker.client().await?;
        let app = store::apps::find(&db, id.as_str()).await?;
        let release = releases::current_or_empty(&db, &app).await?;
        let event = self.operation.progress.original.as_ref().map_or(0, |original| original.event);
        let mut jobs = store::jobs::history(&db, id, &release, event).await?;
        jobs.retain(|job| job.process_type == problem.process_type);
        let mut ages = Ages::new(Instant::now());
        let mut observed = Vec::new();
        for job in jobs {
            let uuid = job.uuid.clone();
            let job = observation::observe(&db, job, &release, &mut ages).await?;
            observed.push(match job.phase {
                JobPhase::Ended { reason, .. } => (uuid, Some(reason)),
                JobPhase::Pending | JobPhase::Starting | JobPhase::Up | JobPhase::StopRequested => {
                    (uuid, job.blocker.map(|blocker| blocker.text))
                }
            });
        }
        let (uuid, reason) =
            observed.into_iter().max_by_key(|(_, reason)| reason.is_some()).unzip();
        let cause = match (reason.flatten(), problem.result) {
            (Some(reason), _) => reason,
            (None, None | Some(ProbeResult::Unreachable)) => "it does not stay up".to_owned(),
            (None, Some(result)) => format!("it {result}"),
        };
        let text = format!(
            "the restored {} job of {} does not work: {cause}",
            problem.process_type, app.name
        );
        self.operation.progress.error = Some(text);
        self.operation.report.failed_job = uuid.map(|job| RestoredJob { app: id.clone(), job });
        Ok(())
    }
}

/// An app with its current release and that release's routed services. `None` if the app was deleted.
async fn current_targets(
    db: &impl GenericClient,
    id: &AppId,
) -> Result<Option<(App, Release, Vec<Target>)>> {
    let Some(app) = optional(store::apps::find(db, id.as_str()).await)? else { return Ok(None) };
    let release = releases::current_or_empty(db, &app).await?;
    let targets = probe::targets(db, &app, &release, &release).await?;
    Ok(Some((app, release, targets)))
}

/// The first target that does not pass the probe.
fn first_problem(targets: Vec<Target>, results: &[(Target, ProbeResult)]) -> Option<Problem> {
    targets.into_iter().find_map(|target| {
        let result = probe::result_of(&target, results);
        let passes = matches!(result, Some(ProbeResult::Status(..500 | 503)));
        (!passes).then_some(Problem { process_type: target.process_type, result })
    })
}
