//! Restarts jobs that keep failing their health checks while no scheduler does. [`Healer`] decides, as in the scheduler.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use host_api::{HealthPolicy, JobStatus};
use host_job::{Activity, Healer, HealingRule, Health};
use kit_clock::Mono;

use super::stop::end_in_background;
use crate::host::Host;
use crate::jobs::Record;

/// How often jobs are observed while there are no heartbeats.
const INTERVAL: Duration = Duration::from_secs(1);
/// The metadata that the jobs of one process type share.
const PROCESS_TYPE: [&str; 3] =
    ["flynn-controller.app", "flynn-controller.release", "flynn-controller.type"];
/// Only routers know a job's requests, so it may have some.
const UNKNOWN_ACTIVITY: Activity = Activity { open: 1, response_age: None };

/// Runs for as long as the daemon does.
pub(crate) async fn keep_healing(host: Arc<Host>) {
    if !host.config.resurrect {
        return;
    }
    let mut healers = BTreeMap::<[String; 3], Healer>::new();
    loop {
        let last_heartbeat = *host.restarts.last_heartbeat.lock();
        let left = host.clock.mono().until(last_heartbeat + host.config.scheduler_timeout);
        // A job that is stopped now would not be restarted.
        let is_leaving = host.settings.now().draining || host.shutting_down.load(Ordering::SeqCst);
        if left.is_zero() && !is_leaving {
            let mut earlier = std::mem::take(&mut healers);
            for (process, jobs) in process_types(&host).await {
                let mut healer = earlier.remove(&process).unwrap_or_default();
                heal(&host, &mut healer, &jobs).await;
                healers.insert(process, healer);
            }
        }
        tokio::time::sleep(left.max(INTERVAL)).await;
    }
}

async fn process_types(host: &Host) -> BTreeMap<[String; 3], Vec<Arc<Record>>> {
    let mut types = BTreeMap::<_, Vec<_>>::new();
    for record in host.jobs.list().await {
        if record.is_current() && health_policy(&record).is_some() {
            let meta = |key| record.active.job.meta(key).unwrap_or_default().to_owned();
            types.entry(PROCESS_TYPE.map(meta)).or_default().push(record);
        }
    }
    types
}

async fn heal(host: &Arc<Host>, healer: &mut Healer, jobs: &[Arc<Record>]) {
    let now = host.clock.mono();
    healer.observe(jobs.iter().map(|it| (it.active.job.id.clone(), health(it))), now);
    let Some((record, restart_after)) = due_job(healer, jobs, now) else { return };
    let id = &record.active.job.id;
    let reason = record.active.unhealthy_reason(restart_after);
    let marked = host.jobs.change(id, |record| {
        let is_due = health(record) == Health::Failing && health_policy(record).is_some();
        if is_due {
            record.lineage.unhealthy = Some(reason);
        }
        is_due
    });
    match marked.await {
        Ok(Some(true)) => {
            tracing::info!(job = %id, "restarting an unhealthy job");
            healer.restarted(id, now);
            end_in_background(host, id);
        }
        Ok(Some(false) | None) => {}
        Err(error) => {
            tracing::warn!(job = %id, %error, "cannot restart an unhealthy job, retrying")
        }
    }
}

/// The job to restart now, with its `restart_after`.
fn due_job<'a>(
    healer: &mut Healer,
    jobs: &'a [Arc<Record>],
    now: Mono,
) -> Option<(&'a Record, Duration)> {
    let failing = jobs.iter().find(|record| health(record) == Health::Failing)?;
    let policy = health_policy(failing)?;
    let rule = HealingRule {
        restart_after: policy.restart_after.duration(),
        start_timeout: policy.start_timeout.duration(),
        recovery_time: failing.active.job.recovery_time(),
    };
    let (id, _) = healer.next_restart(&rule).filter(|(_, at)| *at <= now)?;
    if healer.postpone_if_busy(&id, UNKNOWN_ACTIVITY, rule.restart_after, now).is_some() {
        return None;
    }
    let record = jobs.iter().find(|record| record.active.job.id == id)?;
    Some((record, rule.restart_after))
}

fn health_policy(record: &Record) -> Option<HealthPolicy> {
    record.policy()?.health
}

/// A job that never passed its check counts as starting: it may belong to a deployment, or recover its data.
fn health(record: &Record) -> Health {
    let active = &record.active;
    if record.lineage.unhealthy.is_some() {
        Health::Restarting
    } else if active.force_stop {
        Health::Stopping
    } else if active.status != JobStatus::Running || !record.lineage.was_up {
        Health::Starting
    } else if active.error.is_some() {
        Health::Failing
    } else {
        Health::Passing
    }
}
