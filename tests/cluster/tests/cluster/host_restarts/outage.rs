//! Jobs crash and deadlock while the platform's PostgreSQL is frozen.

use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::{Node, Platform, retry};
use controller_api::{EventFilter, EventType, Job};
use harness::faults::signal_all;
use host_api::{ActiveJob, UNHEALTHY_PREFIX};
use kit_ids::JobId;

use super::{
    FRONT, LEDGER, SHOP, controller, ensure_controller_is_unavailable, flynn, page, pids, records,
    running, signal_platform_database, successor, until_adopted, until_all_serve,
};

/// The exit status of a process that got SIGKILL.
const KILLED: i32 = 137;

/// `server` is the app of the team's database server.
pub(super) async fn jobs_are_restarted(platform: &Platform, server: &str) -> anyhow::Result<()> {
    let node = &platform.node;
    signal_platform_database(node, libc::SIGSTOP)?;
    ensure_controller_is_unavailable(platform).await?;

    let deadlocked = running(node, FRONT, "web")?;
    let deadlocked_at = Instant::now();
    page(platform, FRONT, "/deadlock")?;

    // The second job starts and exits without the controller.
    let mut crashed = Vec::new();
    for _ in 0..2 {
        let job = kill(node, LEDGER, "web")?;
        let started = Instant::now();
        successor(node, &job).await?;
        retry("the crashed app responds", async || page(platform, LEDGER, "/")).await?;
        println!("the crashed app responded again after {:.1?}", started.elapsed());
        crashed.push(job.job.id);
    }

    let database = kill(node, server, "postgres")?;
    successor(node, &database).await?;
    // The app reads the database when it starts.
    let shop = kill(node, SHOP, "web")?;

    successor(node, &deadlocked).await?;
    until_all_serve(platform).await?;
    println!("the deadlocked app responded again after {:.1?}", deadlocked_at.elapsed());
    ensure!(running(node, SHOP, "web")?.job.id != shop.job.id, "the app was not restarted");
    ensure_controller_is_unavailable(platform).await?;

    let ledger = running(node, LEDGER, "web")?;
    let front = running(node, FRONT, "web")?;
    signal_platform_database(node, libc::SIGCONT)?;
    until_adopted(platform, LEDGER, &ledger.job.id).await?;
    until_adopted(platform, FRONT, &front.job.id).await?;

    let was_killed = |job: &Job| job.exit_status == Some(KILLED);
    for job in &crashed {
        until_recorded(platform, LEDGER, "web", job, was_killed).await?;
    }
    until_recorded(platform, server, "postgres", &database.job.id, was_killed).await?;
    let was_unhealthy = |job: &Job| job.unhealthy_reason().is_some();
    until_recorded(platform, FRONT, "web", &deadlocked.job.id, was_unhealthy).await?;
    retry("the logs have each crash", async || {
        let log = flynn(platform, LEDGER, &["log"])?;
        let text = format!("exited with status {KILLED}");
        let exits = log.lines().filter(|line| line.contains("web.1 (") && line.contains(&text));
        ensure!(exits.count() == crashed.len(), "{log}");
        let log = flynn(platform, FRONT, &["log"])?;
        ensure!(log.contains(UNHEALTHY_PREFIX), "{log}");
        Ok(())
    })
    .await
}

/// Kills the processes of a process type's only job, and returns that job.
fn kill(node: &Node, app: &str, process: &str) -> anyhow::Result<ActiveJob> {
    let job = running(node, app, process)?;
    signal_all(&pids(node, &job.job.id)?, libc::SIGKILL);
    Ok(job)
}

/// Waits until `flynn ps` and an event show the job's exit.
async fn until_recorded(
    platform: &Platform,
    app: &str,
    process: &str,
    id: &JobId,
    shows_cause: impl Fn(&Job) -> bool,
) -> anyhow::Result<()> {
    let api = controller(platform)?;
    let filter = EventFilter::of_app(app).types(&[EventType::Job]);
    let shows_exit = |job: &Job| job.id.as_ref() == Some(id) && shows_cause(job);
    let recorded = retry("the exit is recorded", async || {
        let jobs = records(platform, app, process)?;
        ensure!(jobs.iter().any(shows_exit), "ps lists {jobs:?}");
        let events = api.events(&filter, None).await?;
        let jobs = Vec::from_iter(events.iter().filter_map(|it| it.data_as::<Job>().ok()));
        ensure!(jobs.iter().any(shows_exit), "the events have {jobs:?}");
        Ok(())
    });
    recorded.await.with_context(|| format!("job {id} of {app}"))
}
