//! Restarts what the controller needs: its own jobs and those of its database. After an operator has stopped the
//! last one of them, its host does not restart it, and no controller says what should run. The stopped job is then
//! started again on the same host, with the same release and volumes.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::META_SYSTEM_CRITICAL;
use host_api::{ActiveJob, META_PREDECESSOR};
use kit_ids::{AppId, JobId};
use placement::ProcessName;

use super::Scheduler;
use crate::cluster::{Cluster, HostInfo};
use crate::records;

type TypeKey = (AppId, ProcessName);

impl<C: Cluster> Scheduler<C> {
    /// Starts the last stopped job of each critical process type that no host runs.
    pub(super) async fn restart_control_plane(&self) {
        for (host, job) in self.stopped_critical_jobs() {
            let Some(job) = successor(&job.job) else { continue };
            match self.cluster.add(host, &job).await {
                Ok(()) => tracing::warn!(
                    job = %job.id,
                    "the controller is unavailable: a stopped job of the platform is started again"
                ),
                Err(error) => {
                    tracing::warn!(job = %job.id, ?error, "job of the platform not started again");
                }
            }
        }
    }

    fn stopped_critical_jobs(&self) -> Vec<(&HostInfo, &ActiveJob)> {
        let mut running = BTreeSet::new();
        let mut stopped = BTreeMap::<TypeKey, (&HostInfo, &ActiveJob)>::new();
        let answering = self.cache.hosts.values().filter(|host| host.unresponsive_since.is_none());
        for host in answering {
            let critical = host.report.jobs.iter().filter(|active| is_critical(active));
            for active in critical {
                let Some(key) = records::owner(&active.job) else { continue };
                let key = (key.app, records::process_type(&active.job));
                if !active.status.has_ended() {
                    running.insert(key);
                } else if active.force_stop && !host.info.draining {
                    let last = stopped.entry(key).or_insert((&host.info, active));
                    if last.1.ended_at < active.ended_at {
                        *last = (&host.info, active);
                    }
                }
            }
        }
        stopped.retain(|key, _| !running.contains(key));
        stopped.into_values().collect()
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
