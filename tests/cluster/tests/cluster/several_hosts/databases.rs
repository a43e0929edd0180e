//! The platform's database as a chain of three servers, one on each host.

use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::{Cluster, Node, until};
use serde_json::Value;

use super::whole::{loads, logs, place_of, stop, until_whole_with};
use super::{Times, note};
use crate::database_backups::{sql, until_drilled};

/// The most seconds without a change through the controller after the primary's host is gone.
const MOST_WITHOUT_CHANGES: f32 = 60.0;

/// One server becomes three without a pause. Then the host of the primary is off: changes go on with another one, and
/// none that was acknowledged is lost. In the long form a new release replaces the servers afterwards.
pub(super) async fn chain_fails_over(cluster: &mut Cluster, times: Times) -> anyhow::Result<()> {
    cluster.platform.flynn(&["-a", "postgres", "scale", "postgres=3"])?;
    until_synced(cluster).await?;
    let place = place_of_primary(cluster)?;
    let others: Vec<usize> = (0..cluster.nodes().count()).filter(|at| *at != place).collect();
    let mut last = change(cluster, others[0], 0)?;
    let started = Instant::now();
    cluster.node_mut(place)?.turn_off()?;
    let mut said = String::new();
    until("changes go on", async || match change(cluster, others[0], last + 1) {
        Ok(made) => {
            last = made;
            true
        }
        Err(error) => {
            said = format!("{error:#}");
            false
        }
    })
    .await
    .with_context(|| format!("{said}\n{}", logs(cluster)))?;
    let paused = started.elapsed().as_secs_f32();
    note(&format!("changes go on {paused:.1} s after the primary's host was off"));
    ensure!(paused < MOST_WITHOUT_CHANGES, "no changes for {paused:.1} s");
    for number in 1..=20 {
        ensure!(change(cluster, others[0], last + 1)? == last + 1, "change {number}");
        last += 1;
    }
    cluster.node_mut(place)?.start_daemon().await?;
    until_synced(cluster).await?;
    until_whole_with(cluster, 3, "the primary's host was off").await?;
    ensure!(latest(cluster, place)? == last, "a change is lost");
    if times.long { replace_servers(cluster, last).await } else { Ok(()) }
}

/// A new release of the database's app, under load and with changes before and after. The backup goes on through its
/// failover.
async fn replace_servers(cluster: &Cluster, last: u32) -> anyhow::Result<()> {
    let (platform, folder) = (&cluster.platform, tempfile::tempdir()?);
    platform.flynn(&["create", "--remote=", "ledger"])?;
    platform.flynn(&["-a", "ledger", "resource", "add", "postgres"])?;
    platform.flynn(&["pg", "backups", "enable", &folder.path().to_string_lossy()])?;
    until_drilled(platform).await?;
    sql(platform, "ledger", "CREATE TABLE entries AS SELECT 1 AS n")?;
    let before = sql(platform, "ledger", "SELECT now()")?;
    let loads = loads(&cluster.nodes().collect::<Vec<_>>())?;
    let started = Instant::now();
    cluster.platform.flynn(&["-a", "postgres", "env", "set", "REPLACED=yes"])?;
    note(&format!("all servers replaced after {:.1} s", started.elapsed().as_secs_f32()));
    until_synced(cluster).await?;
    ensure!(latest(cluster, 0)? == last, "a change is lost");
    change(cluster, 0, last + 1)?;
    sql(platform, "ledger", "UPDATE entries SET n = 2")?;
    for (time, rows) in [(sql(platform, "ledger", "SELECT now()")?, "2"), (before, "1")] {
        platform.flynn(&["-a", "ledger", "pg", "backups", "restore", "-y", &time])?;
        ensure!(sql(platform, "ledger", "TABLE entries")? == rows, "not the rows of {time}");
    }
    stop(loads, 0)
}

/// Makes a numbered change through the controller, from one host.
fn change(cluster: &Cluster, from: usize, number: u32) -> anyhow::Result<u32> {
    let from = cluster.nodes().nth(from).context("no such host")?;
    cluster.flynn_on(from, &["-a", "hello", "meta", "set", &format!("change={number}")])?;
    Ok(number)
}

/// The number of the last change, as one host sees it.
fn latest(cluster: &Cluster, from: usize) -> anyhow::Result<u32> {
    let from = cluster.nodes().nth(from).context("no such host")?;
    let listed = cluster.flynn_on(from, &["-a", "hello", "meta"])?;
    let line = listed.lines().find(|line| line.starts_with("change")).context("no change")?;
    Ok(line.split_whitespace().last().context("no number")?.parse()?)
}

/// What the primary tells of itself.
fn primary(node: &Node) -> anyhow::Result<Value> {
    let leader: discoverd_api::Instance = node.ask(1111, "/services/postgres/leader")?;
    let url = format!("http://{}:5433/status", leader.host().context("no address")?);
    Ok(serde_json::from_str(&node.get(&url)?)?)
}

fn place_of_primary(cluster: &Cluster) -> anyhow::Result<usize> {
    let status = primary(&cluster.platform.node)?;
    let job = &status["peer"]["state"]["primary"]["meta"]["FLYNN_JOB_ID"];
    let job = job.as_str().context("the primary's job")?.to_owned();
    place_of(cluster, |node| Ok(job.starts_with(&format!("{}-", node.host.id))))
}

/// Waits until the primary accepts writes, its sync confirms them, and there is one more copy.
async fn until_synced(cluster: &Cluster) -> anyhow::Result<()> {
    let mut seen = Value::Null;
    let synced = until("all servers have the data", async || {
        let Ok(status) = primary(&cluster.platform.node) else { return false };
        let (state, database) = (&status["peer"]["state"], &status["database"]);
        let asyncs = state["async"].as_array().map_or(0, Vec::len);
        let done = database["read_write"] == true
            && database["synced_downstream"]["id"] == state["sync"]["id"]
            && state["sync"].is_object()
            && asyncs == 1;
        seen = status;
        done
    });
    synced.await.with_context(|| format!("{seen}\n{}", logs(cluster)))
}
