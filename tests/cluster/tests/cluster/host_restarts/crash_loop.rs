//! Jobs that exit at once, while the controller is available.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, retry};
use controller_api::ProblemKind;
use host_api::META_PREDECESSOR;
use serde_json::json;

use super::{PROGRAM, controller, flynn, host_jobs, job_ids, page, records, running, web};

const APP: &str = "looping";
/// The first job and its five immediate successors.
const WITHOUT_DELAY: usize = 6;
/// The delay of the next ten successors.
const BACKOFF: Duration = Duration::from_secs(10);
const MARGIN: Duration = Duration::from_secs(2);
/// The exit status of the test apps for an unknown command.
const USAGE_ERROR: i32 = 64;

pub(super) async fn run(platform: &Platform) -> anyhow::Result<()> {
    let node = &platform.node;
    let types =
        json!({"web": web(APP, &[PROGRAM, "webapp"]), "worker": {"args": [PROGRAM, "missing"]}});
    platform.app(APP, &types).await?;
    flynn(platform, APP, &["scale", "web=1"])?;

    let deployed = flynn(platform, APP, &["env", "set", "MODE=crash"]);
    let error = format!("{:#}", deployed.err().context("the deployment has succeeded")?);
    ensure!(error.contains("web job failed to start: it exited with status 3"), "{error}");

    flynn(platform, APP, &["scale", "--no-wait", "worker=1"])?;
    backs_off(platform).await?;
    is_reported(platform).await?;

    // Neither the scaled-down type nor the failed release may start a job when its back-off is over.
    flynn(platform, APP, &["scale", "worker=0"])?;
    let before = retry("no job awaits its restart", async || {
        let jobs = host_jobs(node, APP, "worker")?;
        ensure!(jobs.iter().all(|job| job.status.has_ended() && !job.awaits_restart()));
        Ok(&job_ids(node, APP, "worker")? | &job_ids(node, APP, "web")?)
    });
    let before = before.await?;
    tokio::time::sleep(BACKOFF + MARGIN).await;
    let after = &job_ids(node, APP, "worker")? | &job_ids(node, APP, "web")?;
    ensure!(after.is_subset(&before), "{before:?} became {after:?}");
    running(node, APP, "web")?;
    page(platform, APP, "/").map(drop)
}

async fn backs_off(platform: &Platform) -> anyhow::Result<()> {
    let jobs = retry("a delayed successor has started", async || {
        let jobs = host_jobs(&platform.node, APP, "worker")?;
        ensure!(jobs.len() > WITHOUT_DELAY, "only {} jobs", jobs.len());
        Ok(jobs)
    });
    let jobs = jobs.await?;
    let mut delays = Vec::new();
    for (old, new) in jobs.iter().zip(&jobs[1..]) {
        let predecessor = new.job.meta(META_PREDECESSOR);
        ensure!(predecessor == Some(old.job.id.as_str()), "the host did not start {}", new.job.id);
        delays.push((new.created_at.0 - old.ended_at.0).to_std().unwrap_or_default());
    }
    println!("the delays of a crash loop: {delays:.1?}");
    let (immediate, delayed) = delays.split_at(WITHOUT_DELAY - 1);
    ensure!(immediate.iter().all(|delay| *delay + MARGIN < BACKOFF), "{delays:?}");
    ensure!(delayed.iter().all(|delay| *delay + MARGIN >= BACKOFF), "{delays:?}");
    Ok(())
}

/// `drains::alerts` covers the alert.
async fn is_reported(platform: &Platform) -> anyhow::Result<()> {
    let api = controller(platform)?;
    retry("the loop is reported", async || {
        let jobs = records(platform, APP, "worker")?;
        let exits = jobs.iter().filter(|job| job.exit_status == Some(USAGE_ERROR));
        ensure!(exits.count() > WITHOUT_DELAY, "{jobs:?}");
        let problems = api.app_status(APP).await?.problems;
        let mut loops = problems.iter().filter(|it| it.kind == ProblemKind::CrashLoop);
        ensure!(loops.any(|it| it.subject == "worker"), "{problems:?}");
        Ok(())
    })
    .await
}
