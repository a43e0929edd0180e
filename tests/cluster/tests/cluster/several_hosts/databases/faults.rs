//! Faults of database servers and of their hosts.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use cluster_tests::{Cluster, History, Node, until};

use super::{ASYNC, PRIMARY, SYNC, count_volumes, host_with_role, primary, recover, until_synced};
use crate::several_hosts::note;
use crate::several_hosts::recovery::{logs, page_on};

/// How long the controller may reject writes after the primary's host is lost.
const MAX_CONTROLLER_DOWNTIME: Duration = Duration::from_secs(60);
/// How long a fault lasts after writes resume: longer than a registration's TTL.
const DURATION: Duration = Duration::from_secs(12);
const ROLES: [&str; 3] = [PRIMARY, SYNC, ASYNC];

/// Apps and the controller fail over to another primary.
pub(crate) async fn primarys_host_is_off(
    cluster: &mut Cluster,
    history: &History,
) -> anyhow::Result<()> {
    let (index, fault) = (host_with_role(cluster, PRIMARY)?, "the primary's host is off");
    cluster.platform.flynn(&["-a", "hello", "meta", "set", "before=kept"])?;
    let started = Instant::now();
    cluster.node_mut(index)?.turn_off()?;
    wait_for_writes(cluster, history, fault).await?;
    let other = cluster.nodes().nth((index + 1) % 3).context("three hosts")?;
    let change = || cluster.flynn_on(other, &["-a", "hello", "meta", "set", "after=kept"]);
    let changed = until("the controller accepts writes", async || change().is_ok()).await;
    changed.with_context(|| format!("{:?}\n{}", change(), logs(cluster)))?;
    ensure!(started.elapsed() < MAX_CONTROLLER_DOWNTIME, "no changes for {:?}", started.elapsed());
    cluster.node_mut(index)?.start_daemon().await?;
    recover(cluster, history, fault).await?;
    ensure!(count_volumes(cluster)? == 3, "a reboot caused a copy of the database");
    let changes = cluster.platform.flynn(&["-a", "hello", "meta"])?;
    ensure!(changes.matches("kept").count() == 2, "a change is lost: {changes}");
    Ok(())
}

pub(crate) async fn processes_fail(cluster: &Cluster, history: &History) -> anyhow::Result<()> {
    let everything = &["flynn-core", "postgres"][..];
    let kills = ROLES.map(|role| (role, everything)).into_iter();
    for (role, programs) in kills.chain([(PRIMARY, &["flynn-core"][..]), (PRIMARY, &["postgres"])])
    {
        let (node, fault) = (host_of(cluster, role)?, format!("kill -9 of {programs:?} of {role}"));
        // The driver and the server's main process.
        let mut pids = node.host.processes("postgres");
        pids.retain(|pid| programs.iter().any(|program| runs(*pid, program)));
        signal(&pids, libc::SIGKILL)?;
        wait_for_writes(cluster, history, &fault).await?;
        recover(cluster, history, &fault).await?;
    }
    for (role, with_driver) in [(PRIMARY, true), (SYNC, true), (PRIMARY, false)] {
        let (node, fault) =
            (host_of(cluster, role)?, format!("SIGSTOP of {role}, driver: {with_driver}"));
        let mut pids = node.host.everything();
        pids.retain(|pid| runs(*pid, "postgres"));
        if with_driver {
            pids.extend(node.host.processes("postgres"));
        }
        signal(&pids, libc::SIGSTOP)?;
        wait_for_writes(cluster, history, &fault).await?;
        signal(&pids, libc::SIGCONT)?;
        recover(cluster, history, &fault).await?;
    }
    Ok(())
}

pub(crate) async fn hosts_fail(cluster: &Cluster, history: &History) -> anyhow::Result<()> {
    for role in ROLES {
        let fault = format!("partition of {role}");
        cluster.network.partition(&[&host_of(cluster, role)?.host.id])?;
        wait_for_writes(cluster, history, &fault).await?;
        tokio::time::sleep(DURATION).await;
        cluster.network.heal()?;
        recover(cluster, history, &fault).await?;
    }

    let (full, other) = (host_of(cluster, PRIMARY)?, host_of(cluster, SYNC)?);
    let status = primary(other)?;
    let sync = status.pointer(&format!("{SYNC}/addr")).and_then(serde_json::Value::as_str);
    let (sync, _) = sync.and_then(|addr| addr.split_once(':')).context("no sync")?;
    full.host.fill_disk()?;
    // Writes may fail, but apps keep serving, and so does the server with the other copy of every write.
    let started = Instant::now();
    while started.elapsed() < DURATION * 2 {
        page_on(other).context("a page while the primary's disk is full")?;
        let status = other.get(&format!("http://{sync}:5433/status"))?;
        let status: serde_json::Value = serde_json::from_str(&status)?;
        let database = &status["database"];
        ensure!(
            database["user_exists"] == true || database["config"]["role"] == "primary",
            "the sync is down: {status}"
        );
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    full.host.free_disk()?;
    recover(cluster, history, "the primary's disk is full").await
}

/// The host stays down, and another one runs a second server until it is back. That server's volume is then deleted.
pub(crate) async fn host_is_lost(cluster: &mut Cluster, history: &History) -> anyhow::Result<()> {
    cluster.platform.flynn(&["-a", "scheduler", "env", "set", "STAND_IN_AFTER=35"])?;
    cluster.node_mut(2)?.turn_off()?;
    until("two hosts have three servers", async || {
        ROLES.iter().all(|role| host_with_role(cluster, role).is_ok_and(|index| index < 2))
    })
    .await?;
    until_synced(cluster).await?;
    let (primary, sync) = (host_with_role(cluster, PRIMARY)?, host_with_role(cluster, SYNC)?);
    ensure!(primary != sync, "the sync is on the primary's host");
    cluster.node_mut(2)?.start_daemon().await?;
    recover(cluster, history, "a host was lost").await?;
    let is_deleted = async || count_volumes(cluster).is_ok_and(|count| count == 3);
    until("the stand-in's volume is deleted", is_deleted).await.with_context(|| logs(cluster))?;
    cluster.platform.flynn(&["-a", "scheduler", "env", "unset", "STAND_IN_AFTER"]).map(drop)
}

pub(crate) async fn power_fails(cluster: &mut Cluster, history: &History) -> anyhow::Result<()> {
    let primary = host_with_role(cluster, PRIMARY)?;
    (0..3).try_for_each(|index| cluster.node_mut(index)?.turn_off())?;
    for other in [1, 2] {
        cluster.node_mut((primary + other) % 3)?.start_daemon().await?;
    }
    let fault = "power cut of all hosts, and the primary's starts last";
    wait_for_writes(cluster, history, fault).await?;
    cluster.node_mut(primary)?.start_daemon().await?;
    recover(cluster, history, fault).await
}

async fn wait_for_writes(cluster: &Cluster, history: &History, fault: &str) -> anyhow::Result<()> {
    let pause =
        history.until_written().await.with_context(|| format!("{fault}\n{}", logs(cluster)))?;
    note(&format!("{fault}: writes resumed after {pause:.1?}"));
    Ok(())
}

fn host_of<'a>(cluster: &'a Cluster, role: &str) -> anyhow::Result<&'a Node> {
    cluster.nodes().nth(host_with_role(cluster, role)?).context("no such host")
}

fn runs(pid: i32, program: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name.trim() == program)
}

fn signal(pids: &[i32], signal: libc::c_int) -> anyhow::Result<()> {
    ensure!(!pids.is_empty(), "there is no such process");
    harness::faults::signal_all(pids, signal);
    Ok(())
}
