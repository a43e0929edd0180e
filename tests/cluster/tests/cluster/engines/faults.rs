//! Faults of database servers and their hosts, while clients on all three hosts write.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use cluster_tests::{Cluster, Node, Platform, until};
use harness::faults::signal_all;

use super::writers::Writers;
use super::{Engine, in_parallel, list_items, log, note};

/// How long a freeze or partition lasts: longer than a registration's TTL.
pub(super) const DURATION: Duration = Duration::from_secs(15);
/// An asynchronous engine may lose what it acknowledged this long before and after a fault (docs/guide/redis.md).
pub(super) const LOSS_WINDOW: Duration = Duration::from_secs(5);
/// Between the writes of each client.
const PAUSE: Duration = Duration::from_millis(100);

/// An engine with its clients.
struct Subject {
    engine: &'static Engine,
    writers: Writers,
    /// When acknowledged writes may be lost.
    windows: Vec<Range<Instant>>,
}

/// Waits until all servers replicate, and starts the clients.
async fn start_writers(
    cluster: &Cluster,
    engines: &[&'static Engine],
) -> anyhow::Result<Vec<Subject>> {
    in_parallel(engines, async |engine| {
        cluster.platform.flynn(&["-a", engine.app, "scale", "web=3"])?;
        until_replicated(cluster, engine).await.map(drop)
    })?;
    let mut subjects = Vec::new();
    for engine in engines {
        let writers = Writers::start(cluster, engine.app, PAUSE)?;
        writers.until_written().await.with_context(|| log(&cluster.platform, engine.app))?;
        subjects.push(Subject { engine, writers, windows: Vec::new() });
    }
    Ok(subjects)
}

/// Moves all primaries to one host and powers it off, and then powers off all hosts.
pub(super) async fn hosts_lose_power(
    cluster: &mut Cluster,
    engines: &[&'static Engine],
) -> anyhow::Result<()> {
    let mut subjects = start_writers(cluster, engines).await?;
    let since = Instant::now();
    let host = until_replicated(cluster, engines[0]).await?[1];
    in_parallel(engines, async |engine| move_primary(cluster, engine, host).await)?;
    recover(cluster, &subjects, "planned failover", since, None).await?;

    let since = begin_fault(&mut subjects);
    cluster.node_mut(host)?.turn_off()?;
    until_written(cluster, &subjects).await.context("the primary's host is off")?;
    cluster.node_mut(host)?.start_daemon().await?;
    recover(cluster, &subjects, "the primary's host is off", since, Some(host)).await?;

    let since = begin_fault(&mut subjects);
    (0..3).try_for_each(|host| cluster.node_mut(host)?.turn_off())?;
    for host in 0..3 {
        cluster.node_mut(host)?.start_daemon().await?;
    }
    recover(cluster, &subjects, "power cut of all hosts", since, None).await
}

/// Kills, freezes and partitions the server in each role.
pub(super) async fn each_server_fails(
    cluster: &Cluster,
    engine: &'static Engine,
) -> anyhow::Result<()> {
    let mut subjects = start_writers(cluster, &[engine]).await?;
    for place in 0..until_replicated(cluster, engine).await?.len() {
        for fault in ["kill", "freeze", "partition"] {
            let host = until_replicated(cluster, engine).await?[place];
            let since = begin_fault(&mut subjects);
            let name = format!("{fault} of server {place}");
            break_server(cluster, &subjects, (engine, host), fault).await.context(name.clone())?;
            recover(cluster, &subjects, &name, since, (fault == "partition").then_some(host))
                .await?;
        }
    }
    Ok(())
}

fn begin_fault(subjects: &mut [Subject]) -> Instant {
    let now = Instant::now();
    for subject in subjects.iter_mut().filter(|subject| subject.engine.is_asynchronous) {
        subject.windows.push(now - LOSS_WINDOW..now + LOSS_WINDOW);
    }
    now
}

/// Causes a fault, and ends it only after writes have resumed.
async fn break_server(
    cluster: &Cluster,
    subjects: &[Subject],
    (engine, host): (&Engine, usize),
    fault: &str,
) -> anyhow::Result<()> {
    let node = cluster.nodes().nth(host).context("no such host")?;
    let namespace = |pid: i32| std::fs::read_link(format!("/proc/{pid}/ns/pid")).ok();
    let server = server_pids(node, engine).first().and_then(|pid| namespace(*pid));
    ensure!(server.is_some(), "no server runs on {}", node.host.id);
    let mut job = node.host.everything();
    job.retain(|pid| namespace(*pid) == server);
    match fault {
        "kill" => signal_all(&job, libc::SIGKILL),
        "freeze" => signal_all(&job, libc::SIGSTOP),
        _ => cluster.network.partition(&[&node.host.id])?,
    }
    if fault != "kill" {
        tokio::time::sleep(DURATION).await;
    }
    until_written(cluster, subjects).await?;
    if fault == "freeze" {
        signal_all(&job, libc::SIGCONT);
    }
    cluster.network.heal()
}

async fn until_written(cluster: &Cluster, subjects: &[Subject]) -> anyhow::Result<()> {
    for Subject { engine, writers, .. } in subjects {
        let status = || cluster.nodes().find_map(|node| status(cluster, node, engine).ok());
        writers.until_written().await.with_context(|| {
            format!("{}: {:?}\n{}", engine.name, status(), log(&cluster.platform, engine.app))
        })?;
    }
    Ok(())
}

/// Waits until all servers replicate again, and checks all writes so far.
async fn recover(
    cluster: &Cluster,
    subjects: &[Subject],
    fault: &str,
    since: Instant,
    failed_host: Option<usize>,
) -> anyhow::Result<()> {
    let platform = &cluster.platform;
    for Subject { engine, writers, windows } in subjects {
        let name = format!("{}, {fault}", engine.name);
        until_replicated(cluster, engine).await.context(name.clone())?;
        writers.until_written().await.context(name.clone())?;
        let lost =
            until_stored(platform, engine.app, writers, windows).await.context(name.clone())?;
        let lost = lost.iter().filter(|(_, time)| *time > since - LOSS_WINDOW).count();
        note(&format!("{name}: {}, {lost} lost", writers.summary(since, failed_host)));
    }
    Ok(())
}

/// Waits until the app lists every write that was acknowledged outside of `windows`, and returns the missing ones.
pub(super) async fn until_stored(
    platform: &Platform,
    app: &str,
    writers: &Writers,
    windows: &[Range<Instant>],
) -> anyhow::Result<Vec<(String, Instant)>> {
    let (before, mut lost) = (Instant::now(), None);
    let is_allowed = |time: &Instant| windows.iter().any(|window| window.contains(time));
    // A queue's worker lists items later.
    let complete = until("every acknowledged write is stored", async || {
        let Ok(stored) = list_items(platform, app) else { return false };
        lost.insert(writers.lost(&stored, before)).iter().all(|(_, time)| is_allowed(time))
    });
    complete.await.with_context(|| {
        format!("at {before:?}: lost {lost:?}, allowed in {windows:?}\n{}", log(platform, app))
    })?;
    Ok(lost.unwrap_or_default())
}

async fn move_primary(cluster: &Cluster, engine: &Engine, host: usize) -> anyhow::Result<()> {
    let to = &cluster.nodes().nth(host).context("no such host")?.host.id;
    let mut last = Ok(String::new());
    // A failover is refused while a replica lags.
    let moved = until("the chosen server is the primary", async || {
        let Ok(hosts) = hosts(cluster, engine) else { return false };
        if hosts[0] != host {
            last = cluster.platform.flynn(&["-a", engine.app, engine.name, "failover", "--to", to]);
        }
        hosts[0] == host
    });
    moved.await.with_context(|| format!("{last:?}\n{}", log(&cluster.platform, engine.app)))
}

fn status(cluster: &Cluster, node: &Node, engine: &Engine) -> anyhow::Result<String> {
    cluster.flynn_on(node, &["-a", engine.app, engine.name, "status"])
}

/// The index of each server's host, the primary's first. Fails unless all servers are healthy and on different hosts.
fn hosts(cluster: &Cluster, engine: &Engine) -> anyhow::Result<Vec<usize>> {
    let status = status(cluster, &cluster.platform.node, engine)?;
    let mut hosts = Vec::new();
    for row in status.lines().skip(1).take_while(|row| !row.starts_with("Last ")) {
        let healthy = if hosts.is_empty() { "accepts writes" } else { "replicates" };
        let host = cluster.nodes().position(|node| row.contains(&node.host.id));
        let is_healthy = row.trim_end().ends_with(healthy)
            && !row.contains("deposed")
            && !row.contains("unassigned");
        hosts.push(host.filter(|_| is_healthy).with_context(|| status.clone())?);
    }
    ensure!(hosts.len() >= 3 && BTreeSet::from_iter(&hosts).len() == hosts.len(), "{status}");
    Ok(hosts)
}

pub(super) async fn until_replicated(
    cluster: &Cluster,
    engine: &Engine,
) -> anyhow::Result<Vec<usize>> {
    let mut found = Ok(Vec::new());
    let waited = until("all servers replicate", async || {
        found = hosts(cluster, engine);
        found.is_ok()
    });
    waited.await.with_context(|| format!("{found:?}\n{}", log(&cluster.platform, engine.app)))?;
    found
}

/// The main processes of the engine's servers on a host.
pub(super) fn server_pids(node: &Node, engine: &Engine) -> Vec<i32> {
    let name = |pid: &i32| std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    node.host.everything().into_iter().filter(|pid| name(pid).trim() == engine.process).collect()
}
