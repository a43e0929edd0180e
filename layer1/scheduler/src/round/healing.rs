//! Restarts jobs that keep failing their health checks. Hosts report the failures, and [`host_job::Healer`] decides.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{ExpandedFormation, Job, JobBuilder, JobState};
use host_api::{ActiveJob, JobStatus};
use host_job::{HealingRule, Health};
use kit_clock::Mono;
use kit_ids::JobId;
use placement::{FormationKey, ProcessName};

use super::Scheduler;
use crate::cache::Cache;
use crate::cluster::{Cluster, Traffic};
use crate::records;
use crate::view::View;

impl<C: Cluster> Scheduler<C> {
    /// Records the jobs that are due as stopping. They are then stopped and replaced like any other.
    pub(super) async fn restart_unhealthy_jobs(&mut self, view: &mut View, now: Mono) {
        let (due, later): (Vec<_>, Vec<_>) =
            plan(&mut self.cache, view, now).into_iter().partition(|restart| restart.at <= now);
        self.cache.next_restart = later.iter().map(|restart| restart.at).min();
        let traffic =
            if due.is_empty() { Traffic::default() } else { self.cluster.traffic().await };
        for Restart { process, job: id, reason, restart_after, .. } in due {
            let healer = self.cache.healers.entry(process.clone()).or_default();
            let mut requests = traffic.jobs.get(&id).copied().unwrap_or_default();
            // An overloaded router may have requests. One that is down delays the restart only for a limited time.
            requests.open = requests.open.max(traffic.is_incomplete.into());
            if let Some(at) = healer.postpone_if_busy(&id, requests, restart_after, now) {
                tracing::info!(job = %id, open = requests.open, "not restarting a busy job");
                self.cache.next_restart = self.cache.next_restart.into_iter().chain([at]).min();
                continue;
            }
            let Some(job) = view.recorded.get(&id) else { continue };
            let state = Some(JobState::Stopping);
            let record =
                Job { state, id: Some(id.clone()), host_error: Some(reason), ..job.clone() };
            if let Err(error) = self.cluster.record(&record).await {
                tracing::warn!(job = %id, %error, "cannot restart an unhealthy job, retrying");
                continue;
            }
            tracing::info!(job = %id, app = %process.0.app, "restarting an unhealthy job");
            self.cache.healers.entry(process).or_default().restarted(&id, now);
            self.cache.reported.insert(id.clone(), JobState::Stopping);
            view.recorded.insert(id, record);
        }
    }
}

struct Restart {
    process: (FormationKey, ProcessName),
    job: JobId,
    at: Mono,
    restart_after: Duration,
    reason: String,
}

/// Updates the healers, and returns the next restart of each process type.
fn plan(cache: &mut Cache, view: &View, now: Mono) -> Vec<Restart> {
    let responding = cache.hosts.values().filter(|host| host.unresponsive_since.is_none());
    let listed: BTreeMap<&JobId, &ActiveJob> =
        responding.flat_map(|host| &host.report.jobs).map(|it| (&it.job.id, it)).collect();
    let mut jobs = BTreeMap::<_, Vec<_>>::new();
    for (id, job) in &view.recorded {
        let Some(key) = records::key_of(job) else { continue };
        let is_stopping = cache.reported.get(id) == Some(&JobState::Stopping);
        let health = health(job, listed.get(id).copied(), is_stopping);
        let process = (key, ProcessName::from(job.process_type.as_str()));
        jobs.entry(process).or_default().push((id.clone(), health));
    }
    let covered = cache.healers.extract_if(.., |(key, _), _| view.covers(&key.app));
    let mut earlier = BTreeMap::from_iter(covered);
    let mut restarts = Vec::new();
    for (key, formation) in &view.formations {
        for (name, restart_after) in healed_types(formation) {
            let process = (key.clone(), ProcessName::from(name));
            let jobs = jobs.remove(&process).unwrap_or_default();
            let failing = jobs
                .iter()
                .find(|(_, health)| matches!(health, Health::Failing | Health::NeverPassed));
            let failing =
                failing.and_then(|(id, _)| listed.get(id)).filter(|_| !formation.deploying);
            let rule = failing.map(|active| HealingRule {
                restart_after,
                start_timeout: start_timeout(formation),
                recovery_time: active.job.recovery_time(),
            });
            let mut healer = earlier.remove(&process).unwrap_or_default();
            healer.observe(jobs, now);
            if let Some((job, at)) = rule.and_then(|rule| healer.next_restart(&rule))
                && let Some(active) = listed.get(&job)
            {
                let reason = active.unhealthy_reason(restart_after);
                restarts.push(Restart { process: process.clone(), job, at, restart_after, reason });
            }
            cache.healers.insert(process, healer);
        }
    }
    restarts
}

/// The process types whose unhealthy jobs are restarted. The platform and database servers have their own failover.
pub(super) fn healed_types(formation: &ExpandedFormation) -> Vec<(&str, Duration)> {
    let is_user_app = formation.app.as_ref().is_some_and(|app| !app.is_system());
    let Some(release) = formation.release.as_ref().filter(|_| is_user_app) else {
        return Vec::new();
    };
    let scaled = release.processes.iter().filter(|(name, process)| {
        !process.resurrect && formation.processes.get(*name).is_some_and(|count| *count > 0)
    });
    scaled.filter_map(|(name, _)| Some((name.as_str(), release.restart_after(name)?))).collect()
}

/// A running job has an error while it fails its check.
fn health(job: &Job, active: Option<&ActiveJob>, is_stopping: bool) -> Health {
    if job.state == Some(JobState::Stopping) && job.unhealthy_reason().is_some() {
        return Health::Restarting;
    }
    if is_stopping
        || job.state == Some(JobState::Stopping)
        || active.is_some_and(|it| it.force_stop)
    {
        return Health::Stopping;
    }
    let running = active.filter(|active| active.status == JobStatus::Running);
    match (job.state == Some(JobState::Up), running.map(|active| active.error.is_some())) {
        (true, None) => Health::Unknown,
        (true, Some(true)) => Health::Failing,
        (true, Some(false)) => Health::Passing,
        // A job with a volume may be recovering its data, which a restart would interrupt.
        (false, Some(true)) if job.volumes.is_empty() => Health::NeverPassed,
        (false, _) => Health::Starting,
    }
}

/// A new job gets as much time to start as in a deployment.
pub(super) fn start_timeout(formation: &ExpandedFormation) -> Duration {
    let both = formation.app.as_ref().zip(formation.release.as_ref());
    both.map_or(Duration::ZERO, |(app, release)| {
        let builder = JobBuilder::new(app, release, &formation.artifacts);
        let of_checks = builder.map_or(Duration::ZERO, |builder| builder.time_to_healthy());
        of_checks.max(Duration::from_secs(app.deploy_timeout.unsigned_abs().into()))
    })
}
