//! Restarts what the controller needs: its own jobs and those of its database. After an operator has stopped the
//! last one of them, its host does not restart it, and no controller says what should run. The stopped job is then
//! started again on the same host, with the same release and volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use controller_api::META_SYSTEM_CRITICAL;
use host_api::{ActiveJob, META_PREDECESSOR};
use kit_clock::Wall;
use kit_ids::{AppId, JobId};
use placement::ProcessName;

use super::Scheduler;
use crate::cluster::{Cluster, HostInfo};
use crate::records;

/// How long whoever stopped a job has to start another one, as an update does.
const GRACE: Duration = Duration::from_secs(10);

type TypeKey = (AppId, ProcessName);

impl<C: Cluster> Scheduler<C> {
    /// Starts the last stopped job of each critical process type that no host runs.
    pub(super) async fn restart_control_plane(&self, wall: Wall) {
        for (host, job) in self.stopped_critical_jobs(wall) {
            let Some(job) = successor(&job.job) else { continue };
            match self.cluster.add(host, &job).await {
                Ok(()) => tracing::warn!(
                    job = %job.id,
                    "the controller is unavailable: restarting a stopped system job"
                ),
                Err(error) => {
                    tracing::warn!(job = %job.id, ?error, "cannot restart a system job");
                }
            }
        }
    }

    /// Only the job that ended last counts: earlier ones may be of old releases.
    fn stopped_critical_jobs(&self, wall: Wall) -> Vec<(&HostInfo, &ActiveJob)> {
        let mut running = BTreeSet::new();
        let mut ended = BTreeMap::<TypeKey, _>::new();
        for host in self.cache.hosts.values() {
            for active in host.report.jobs.iter().filter(|active| is_critical(active)) {
                let Some(key) = records::owner(&active.job) else { continue };
                let key = (key.app, records::process_type(&active.job));
                if active.status.has_ended() {
                    let last = ended.entry(key).or_insert((host, active));
                    if last.1.ended_at < active.ended_at {
                        *last = (host, active);
                    }
                } else {
                    running.insert(key);
                }
            }
        }
        let is_over = |at: Wall| wall.since_epoch().saturating_sub(at.since_epoch()) >= GRACE;
        ended.retain(|key, (host, active)| {
            let is_stopped = active.force_stop && active.ended_at.wall().is_none_or(is_over);
            let takes_jobs = host.unresponsive_since.is_none() && !host.info.draining;
            is_stopped && takes_jobs && !running.contains(key)
        });
        ended.into_values().map(|(host, active)| (&host.info, active)).collect()
    }
}

fn is_critical(active: &ActiveJob) -> bool {
    records::is_formation_job(&active.job)
        && active.job.meta(META_SYSTEM_CRITICAL).is_some_and(|value| value == "true")
}

/// The same job under the next id. It follows from the old one, so that two schedulers start one job.
fn successor(old: &host_api::Job) -> Option<host_api::Job> {
    let number: uuid::Uuid = old.id.unique_part().parse().ok()?;
    let next = uuid::Uuid::from_u128(number.as_u128().wrapping_add(1));
    let id: JobId = format!("{}-{next}", old.id.host_part()).parse().ok()?;
    let mut job = host_api::Job { id, ..old.clone() };
    job.metadata.insert(META_PREDECESSOR.to_owned(), old.id.to_string());
    if let Some(name) = job.config.env.get_mut("FLYNN_JOB_ID") {
        *name = job.id.to_string();
    }
    Some(job)
}
