//! Hosts that join, vote, are replaced and leave.

use anyhow::{Context as _, ensure};
use cluster_tests::{Cluster, Node, binaries, until};

use super::WANTED;
use super::recovery::{EVERYWHERE, jobs_on, loads, logs, name, stop, until_recovered, web_on};

/// Grows one host to three while its only job serves, then scales the system apps and runs the app on each host.
pub(super) async fn grow_to_three_hosts(cluster: &mut Cluster) -> anyhow::Result<()> {
    add_voters(cluster, WANTED).await?;
    for (app, process) in [
        ("controller", "web"),
        ("controller", "worker"),
        ("postgres", "web"),
        ("gitreceive", "app"),
        ("blobstore", "web"),
        ("logaggregator", "app"),
    ] {
        scale_up(cluster, app, process, 2).await?;
    }
    scale_up(cluster, "hello", "web", WANTED).await?;
    until_recovered(cluster, "one host became three").await?;
    let images = cluster.platform.node.client.images().await?;
    let manifest = images["test-apps"]["uri"].as_str().context("an artifact has a URI")?;
    cluster.others[0].get(manifest).context("controllers on other hosts read manifests")?;
    check_voters_and_spread(cluster)
}

/// Three voters, one of which leads, and a job of the app on each host.
pub(super) fn check_voters_and_spread(cluster: &Cluster) -> anyhow::Result<()> {
    let votes: Vec<_> = cluster.nodes().map(|node| vote(cluster, &node.host.id)).collect();
    let leaders = votes.iter().filter(|vote| *vote == "peer (leader)").count();
    let peers = votes.iter().filter(|vote| *vote == "peer").count();
    ensure!((leaders, peers) == (1, 2), "{votes:?}");
    for node in cluster.nodes() {
        ensure!(web_on([node])?.len() == 1, "not one job on {}\n{}", node.host.id, logs(cluster));
    }
    Ok(())
}

/// Adds and promotes hosts under load until there are `wanted` voters.
pub(super) async fn add_voters(cluster: &mut Cluster, wanted: usize) -> anyhow::Result<()> {
    let loads = loads(&cluster.nodes().collect::<Vec<_>>())?;
    while cluster.nodes().count() < wanted {
        cluster.add().await?;
        let node = cluster.others.last().context("it was just added")?;
        until_joined(cluster, node).await?;
        ensure!(vote(cluster, &node.host.id) == "proxy", "a new host votes");
        change_raft_role(cluster, "promote", node).await?;
        until("it votes", async || vote(cluster, &node.host.id).starts_with("peer")).await?;
    }
    let all = until("all vote", async || voters(cluster) == wanted).await;
    all.with_context(|| format!("{:?}\n{}", cluster.operator(&["list"]), logs(cluster)))?;
    stop(loads, 0)
}

/// Under load, replaces a lost voter with a new host at the same address, then demotes, drains and removes two hosts.
pub(super) async fn replace_one_and_remove_two(cluster: &mut Cluster) -> anyhow::Result<()> {
    let loads = loads(&cluster.nodes().take(WANTED).collect::<Vec<_>>())?;
    // Another machine in its place: the same address, nothing on its disk.
    let peers: Vec<_> = cluster.nodes().map(|node| node.host.ip).collect();
    let dead = cluster.others.last_mut().context("five hosts")?;
    dead.turn_off()?;
    dead.lose_disk()?;
    dead.host.init(&binaries()?, &peers)?;
    dead.start_daemon().await?;
    let replaced = cluster.others.last().context("five hosts")?;
    until_joined(cluster, replaced).await.context("the replaced one")?;
    change_raft_role(cluster, "promote", replaced).await?;
    until("the replaced one votes", async || {
        vote(cluster, &replaced.host.id).starts_with("peer") && voters(cluster) == 5
    })
    .await
    .with_context(|| logs(cluster))?;

    while cluster.others.len() >= WANTED {
        let node = cluster.others.last().context("there is one")?;
        let (id, ip) = (node.host.id.clone(), node.host.ip.to_string());
        change_raft_role(cluster, "demote", node).await?;
        until("it votes no longer", async || vote(cluster, &id) == "proxy").await?;
        cluster.operator(&["drain", &id])?;
        until("its jobs run elsewhere", async || {
            let jobs = jobs_on(node).unwrap_or_default();
            jobs.iter().all(|job| EVERYWHERE.contains(&name(job).0))
        })
        .await
        .with_context(|| logs(cluster))?;
        cluster.others.last_mut().context("there is one")?.turn_off()?;
        cluster.operator(&["forget", &ip])?;
        cluster.others.pop();
    }
    until_recovered(cluster, "hosts came and went").await?;
    stop(loads, 0)
}

/// Promotes or demotes a host, retrying while discoverd elects a leader.
async fn change_raft_role(cluster: &Cluster, what: &str, node: &Node) -> anyhow::Result<()> {
    let mut last = Ok(String::new());
    let told = until("a vote is changed", async || {
        last = cluster.operator(&[what, &node.host.ip.to_string()]);
        last.is_ok()
    });
    told.await.with_context(|| format!("{last:?}"))
}

pub(super) async fn until_joined(cluster: &Cluster, node: &Node) -> anyhow::Result<()> {
    let joined = until("a new host has its parts of the platform", async || {
        let jobs = jobs_on(node).unwrap_or_default();
        EVERYWHERE.iter().all(|part| jobs.iter().any(|job| name(job).0 == *part))
            && node.get("http://127.0.0.1:1111/ping").is_ok()
            && !vote(cluster, &node.host.id).is_empty()
    });
    joined.await.with_context(|| logs(cluster))
}

/// The host's Raft role in `flynn-host list`; empty if it is not listed.
fn vote(cluster: &Cluster, id: &str) -> String {
    let listed = cluster.operator(&["list"]).unwrap_or_default();
    let row = listed.lines().find(|line| line.split_whitespace().next() == Some(id));
    let words = row.unwrap_or_default().split_whitespace().skip(2);
    words.collect::<Vec<_>>().join(" ")
}

pub(super) fn voters(cluster: &Cluster) -> usize {
    cluster.nodes().filter(|node| vote(cluster, &node.host.id).starts_with("peer")).count()
}

/// Waits longer than `flynn scale` does, because a new host first downloads the image.
pub(super) async fn scale_up(
    cluster: &Cluster,
    app: &str,
    process: &str,
    count: usize,
) -> anyhow::Result<()> {
    cluster.platform.flynn(&["-a", app, "scale", "--no-wait", &format!("{process}={count}")])?;
    let jobs = || cluster.platform.flynn(&["-a", app, "ps", "-t", process]).unwrap_or_default();
    let up = until("the jobs are up", async || jobs().matches(" up ").count() == count).await;
    up.with_context(|| format!("{app}: {}\n{}", jobs(), logs(cluster)))
}
