//! What users and operators do while the primary changes.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use cluster_tests::{Cluster, History, until};

use super::{PRIMARY, host_with_role, recover, until_synced};
use crate::database_backups::wait_for_restore_drill;
use crate::examples::{Example, configure_git};
use crate::several_hosts::note;
use crate::several_hosts::recovery::{loads, stop};
use crate::update::{import_with, update};

/// The messages that report an outage. The last two are git's own words when the host that received its push is gone.
const HINTS: [&str; 10] = [
    "the database is not available, try again",
    "may be restarting: try again",
    "may have taken effect: check that, then try again",
    "A platform component was unavailable: push again",
    "the connection to the job failed (push again)",
    "because the controller restarted: push again",
    "the scheduler keeps trying",
    "with `flynn ps`, then try again",
    "the remote end hung up",
    "returned error: 503",
];

/// The primary's host is turned off at several moments of a push and a scale request.
pub(crate) async fn push_and_scale(cluster: &mut Cluster, history: &History) -> anyhow::Result<()> {
    configure_git(&cluster.platform)?;
    let site = Example::new(&cluster.platform, "static")?;
    site.git(&cluster.platform, &["push", "flynn", "main"])?;
    for (round, delay) in [200, 800, 1500].map(Duration::from_millis).into_iter().enumerate() {
        let index = primary_on_another_host(cluster).await?;
        let (platform, loads) = (&cluster.platform, loads(&[&cluster.platform.node])?);
        site.git(platform, &["commit", "-q", "--allow-empty", "-m", "next"])?;
        let push = || site.git(platform, &["push", "flynn", "main"]);
        let scale = || site.flynn(platform, &["scale", &format!("web={}", round + 2)]);
        let started = Instant::now();
        std::thread::scope(|scope| {
            let commands = [scope.spawn(push), scope.spawn(scale)];
            std::thread::sleep(delay);
            cluster.others[index - 1].host.power_cut()?;
            commands.into_iter().try_for_each(|command| succeeds_or_hints(command.join().unwrap()))
        })?;
        note(&format!("push and scale ended after {:.1?}", started.elapsed()));
        // The request that the lost host was answering.
        stop(loads, 1)?;
        cluster.node_mut(index)?.power_cut().await?;
        recover(cluster, history, "the primary's host is off during a push").await?;
        site.git(&cluster.platform, &["push", "flynn", "main"]).context("the repeated push")?;
    }
    Ok(())
}

fn succeeds_or_hints(outcome: anyhow::Result<String>) -> anyhow::Result<()> {
    let Err(error) = outcome else { return Ok(()) };
    // The error's cause is the command's own output.
    let output = error.root_cause().to_string();
    note(&output);
    ensure!(HINTS.iter().any(|hint| output.contains(hint)), "no hint: {output}");
    Ok(())
}

/// An update replaces all components and database servers without interrupting requests or the backup.
pub(crate) async fn update_platform(cluster: &Cluster, history: &History) -> anyhow::Result<()> {
    let (platform, backup_dir) = (&cluster.platform, tempfile::tempdir()?);
    platform.flynn(&["create", "--remote=", "ledger"])?;
    platform.flynn(&["-a", "ledger", "resource", "add", "postgres"])?;
    platform.flynn(&["pg", "backups", "enable", &backup_dir.path().to_string_lossy()])?;
    wait_for_restore_drill(platform).await?;
    platform.sql("ledger", "CREATE TABLE entries AS SELECT 1 AS n")?;
    let before = platform.sql("ledger", "SELECT now()")?;
    let loads = loads(&cluster.nodes().collect::<Vec<_>>())?;
    for image in ["core", "component", "dashboard", "postgres", "gitreceive", "registry"] {
        import_with(platform, image, "etc/next-version")?;
    }
    update(platform, &[])?;
    let output = update(platform, &["--check"])?;
    ensure!(output.ends_with("all components are up to date\n"), "{output}");
    recover(cluster, history, "an update").await?;
    stop(loads, 0)?;
    platform.sql("ledger", "UPDATE entries SET n = 2")?;
    for (time, rows) in [(platform.sql("ledger", "SELECT now()")?, "2"), (before, "1")] {
        platform.flynn(&["-a", "ledger", "pg", "backups", "restore", "-y", &time])?;
        ensure!(platform.sql("ledger", "TABLE entries")? == rows, "not the rows of {time}");
    }
    platform.flynn(&["pg", "backups", "disable"]).map(drop)
}

/// Three hosts become two, by the steps of the manual.
pub(crate) async fn remove_primarys_host(
    cluster: &mut Cluster,
    history: &History,
) -> anyhow::Result<()> {
    let index = primary_on_another_host(cluster).await?;
    let mut leaving = cluster.others.remove(index - 1);
    let ip = leaving.host.ip.to_string();
    cluster.operator(&["drain", &leaving.host.id])?;
    until("its vote is gone", async || cluster.operator(&["demote", &ip]).is_ok()).await?;
    leaving.turn_off()?;
    history.until_written().await?;
    cluster.operator(&["forget", &ip])?;
    cluster.platform.flynn(&["-a", "postgres", "scale", "postgres=2"]).with_context(|| {
        let log = cluster.platform.flynn(&["-a", "controller", "log", "-n", "200"]);
        log.unwrap_or_else(|error| format!("{error:#}"))
    })?;
    history.until_written().await?;
    let writes = history.check(&cluster.platform, Instant::now())?;
    note(&format!("two hosts: all {writes} acknowledged writes are there"));
    Ok(())
}

/// Moves the primary off the first host, where commands run, and returns its host's index.
async fn primary_on_another_host(cluster: &Cluster) -> anyhow::Result<usize> {
    if host_with_role(cluster, PRIMARY)? == 0 {
        cluster.platform.flynn(&["pg", "failover"])?;
        until_synced(cluster).await?;
    }
    host_with_role(cluster, PRIMARY)
}
