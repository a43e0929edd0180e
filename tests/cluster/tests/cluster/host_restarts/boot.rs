//! The only host loses power, and the platform's PostgreSQL cannot start afterwards.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write as _;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::{Node, Platform, retry};
use kit_ids::JobId;
use serde_json::json;

use super::{
    FRONT, LEDGER, PROGRAM, SHOP, ensure_controller_is_unavailable, flynn, host_jobs, job_ids,
    pids, running, until_adopted, until_all_serve, web,
};

/// Apps that must not return, and the commands that stop them.
const STOPPED: [(&str, &[&str]); 3] = [
    ("sleeping", &["scale", "web", "--sleep-after", "2"]),
    ("scaled-down", &["scale", "web=0"]),
    ("deleted", &["delete", "--yes"]),
];

pub(super) async fn only_wanted_jobs_return(platform: &mut Platform) -> anyhow::Result<()> {
    let stopped = start_and_stop_apps(platform).await?;
    set_database_settings(&platform.node, "this is not a setting\n")?;
    platform.node.power_cut().await?;
    let started = Instant::now();
    let platform = &*platform;
    let node = &platform.node;
    until_all_serve(platform).await?;
    println!("the apps responded {:.1?} after the boot", started.elapsed());
    ensure_controller_is_unavailable(platform).await?;
    ensure_none_returned(node, &stopped)?;

    let mut restarted = Vec::new();
    for app in [LEDGER, FRONT, SHOP] {
        restarted.push((app, running(node, app, "web")?.job.id));
    }
    retry("the settings are repaired", async || set_database_settings(node, "")).await?;
    for (app, job) in restarted {
        until_adopted(platform, app, &job).await?;
    }
    ensure_none_returned(node, &stopped)
}

/// Returns their jobs, which have all exited.
async fn start_and_stop_apps(platform: &Platform) -> anyhow::Result<BTreeSet<JobId>> {
    let mut jobs = BTreeSet::new();
    for (app, stop) in STOPPED {
        platform.app(app, &json!({"web": web(app, &[PROGRAM, "hello"])})).await?;
        flynn(platform, app, &["scale", "web=1"])?;
        jobs.insert(running(&platform.node, app, "web")?.job.id);
        flynn(platform, app, stop)?;
    }
    retry("the jobs have exited", async || {
        for (app, _) in STOPPED {
            let jobs = host_jobs(&platform.node, app, "web")?;
            ensure!(jobs.iter().all(|job| job.status.has_ended()), "{app} still runs");
        }
        Ok(())
    })
    .await?;
    Ok(jobs)
}

fn ensure_none_returned(node: &Node, stopped: &BTreeSet<JobId>) -> anyhow::Result<()> {
    for (app, _) in STOPPED {
        ensure!(job_ids(node, app, "web")?.is_subset(stopped), "{app} has a new job");
        let jobs = host_jobs(node, app, "web")?;
        let is_final = jobs.iter().all(|job| job.status.has_ended() && !job.awaits_restart());
        ensure!(is_final, "{app} runs or awaits a restart");
    }
    Ok(())
}

/// Replaces the settings that the platform's PostgreSQL reads at its start and that its driver does not write.
fn set_database_settings(node: &Node, text: &str) -> anyhow::Result<()> {
    let job = running(node, "postgres", "postgres")?.job.id;
    let open = |pid: i32| {
        let path = format!("/proc/{pid}/root/data/db/postgresql.auto.conf");
        File::options().write(true).truncate(true).open(path).ok()
    };
    let mut file = pids(node, &job)?.into_iter().find_map(open).context("no settings file")?;
    file.write_all(text.as_bytes())?;
    Ok(file.sync_all()?)
}
