//! Finds jobs whose scratch disk is damaged. Its image is sparse, so writes are lost if the host's disk fills up
//! despite the reserve. The job can keep getting I/O errors after space is freed.
//!
//! Only jobs with `resurrect` are restarted. Others may still be serving.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use host_api::JobStatus;

use super::{Action, decide, explain, space};
use crate::host::Host;
use crate::runner;

const INTERVAL: Duration = Duration::from_secs(5);
const DAMAGED: &str = "this job's files outside of volumes are damaged, because the host's disk was full or has failed";

/// Runs for as long as the daemon does. It waits for free space, which the log and a new job need.
pub(crate) async fn watch(host: Arc<Host>) {
    let mut reported = BTreeSet::new();
    loop {
        kit_tasks::tick(INTERVAL).await;
        let action = space(&host.config.data_dir).map(|(free, total)| decide(free, total));
        if action != Some(Action::Release) {
            continue;
        }
        let records = host.jobs.list().await;
        let damaged = records.iter().map(|record| &record.active).filter(|active| {
            active.status == JobStatus::Running
                && !active.force_stop
                && host.scratch.is_damaged(&active.job.id)
        });
        let (restartable, others): (Vec<_>, Vec<_>) = damaged
            .map(|active| &active.job)
            .partition(|job| job.resurrect && host.config.resurrect);
        for job in others.iter().filter(|job| !reported.contains(&job.id)) {
            explain(&host, job, &format!("{DAMAGED}: restart the job"));
        }
        reported = others.iter().map(|job| job.id.clone()).collect();
        if let Some(job) = restartable.first() {
            explain(&host, job, &format!("{DAMAGED}: restarting it"));
            runner::stop_for_restart(&host, job).await;
        }
    }
}
