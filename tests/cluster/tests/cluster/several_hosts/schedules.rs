//! A job that is due every minute while faults are injected. The hosts' own records show what ran.

use std::collections::BTreeMap;
use std::time::SystemTime;

use anyhow::{Context as _, ensure};
use cluster_tests::{Cluster, until};
use controller_api::{Run, RunState, Schedule, Timestamp};
use host_api::ActiveJob;
use serde::de::DeserializeOwned;

use super::note;
use super::recovery::{logs, name};

pub(super) const APP: &str = "minutely";

pub(super) struct Minutely {
    id: String,
    first: Timestamp,
}

fn cron<T: DeserializeOwned>(cluster: &Cluster, args: &[&str]) -> anyhow::Result<T> {
    let output = cluster.platform.flynn(&[&["-a", APP, "cron", "--json"], args].concat())?;
    serde_json::from_str(&output).context(output)
}

/// The app's jobs on all hosts, including those that have exited.
pub(super) fn jobs(cluster: &Cluster) -> anyhow::Result<Vec<ActiveJob>> {
    let mut jobs = Vec::new();
    for node in cluster.nodes() {
        let all: BTreeMap<String, ActiveJob> = node.get_json(1113, "/host/jobs")?;
        jobs.extend(all.into_values().filter(|job| name(job).0 == APP));
    }
    Ok(jobs)
}

impl Minutely {
    /// Each run prints a line every second for so many seconds.
    pub(super) async fn start(cluster: &Cluster, seconds: u32) -> anyhow::Result<Self> {
        cluster.platform.app(APP, &serde_json::json!({})).await?;
        let command = format!("/bin/test-apps paced {seconds} 1");
        let schedule: Schedule = cron(cluster, &["add", "* * * * *", &command])?;
        Ok(Self { first: schedule.next_run_at.context("no due time")?, id: schedule.id })
    }

    /// Pauses the schedule. Each due time until now has one run in the history, which says what the hosts did with it,
    /// and no two jobs overlapped. Returns the runs.
    pub(super) async fn check(self, cluster: &Cluster) -> anyhow::Result<Vec<Run>> {
        let now = Timestamp(SystemTime::now().into());
        let has_caught_up = async || {
            cron::<Vec<Schedule>>(cluster, &[]).is_ok_and(|all| all[0].next_run_at > Some(now))
        };
        until("all due times are recorded", has_caught_up).await.with_context(|| logs(cluster))?;
        cron::<Schedule>(cluster, &["pause", &self.id])?;
        let mut runs: Vec<Run> = Vec::new();
        let finished = until("all runs have finished", async || {
            let Ok(listed) = cron(cluster, &["history", &self.id]) else { return false };
            runs = listed;
            runs.iter().all(|run| run.state.is_finished())
        });
        finished.await.with_context(|| format!("{runs:#?}"))?;
        note(&cluster.platform.flynn(&["-a", APP, "cron", "history"])?);

        let due: Vec<i64> =
            runs.iter().rev().filter_map(|run| Some(run.due_at?.0.timestamp())).collect();
        let last = now.0.timestamp().max(due.last().copied().unwrap_or_default());
        let minutes: Vec<i64> = (self.first.0.timestamp()..=last).step_by(60).collect();
        ensure!(due == minutes, "recorded {due:?}, expected {minutes:?}");

        let mut jobs = jobs(cluster)?;
        jobs.retain(|job| job.job.config.env.contains_key("FLYNN_RUN_DUE_AT"));
        for run in &runs {
            let due = run.due_at.map(|at| at.to_string());
            let is_its =
                |job: &&ActiveJob| job.job.config.env.get("FLYNN_RUN_DUE_AT") == due.as_ref();
            let started: Vec<_> = jobs.iter().filter(is_its).map(|job| &job.job.id).collect();
            ensure!(started == Vec::from_iter(&run.job), "the hosts ran {started:?} for {run:?}");
            if run.state == RunState::Succeeded {
                let output: String = cron(cluster, &["output", &run.id])?;
                // A fault can hit the host while the worker fetches the output. The stored text then says so.
                ensure!(!output.is_empty(), "no output of {run:?}");
            } else {
                ensure!(run.error.is_some(), "no reason for {run:?}");
            }
        }
        jobs.sort_by_key(|job| job.created_at);
        ensure!(jobs.windows(2).all(|pair| pair[0].ended_at <= pair[1].created_at), "{jobs:#?}");
        Ok(runs)
    }
}
