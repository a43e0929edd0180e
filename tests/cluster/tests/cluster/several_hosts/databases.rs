//! The database as a chain of three servers, one on each host, with clients on all hosts that write all the time.

pub(super) mod faults;
pub(super) mod operations;
pub(super) mod schedules;

use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::{Cluster, History, Node, until};
use serde_json::Value;

use super::recovery::{find_host, logs, until_recovered_with};
use super::{members, note};

/// JSON pointers to each role in a server's status.
const PRIMARY: &str = "/peer/state/primary";
const SYNC: &str = "/peer/state/sync";
const ASYNC: &str = "/peer/state/async/0";

/// Scales from one host and server to three. Returns the history of the clients, which keep writing.
pub(super) async fn grow_to_three_servers(cluster: &mut Cluster) -> anyhow::Result<History> {
    cluster.platform.flynn(&["create", "--remote=", "bank"])?;
    cluster
        .platform
        .flynn(&["-a", "bank", "resource", "add", "postgres", "--server", "postgres"])?;
    let mut history = History::start(&cluster.platform, "bank")?;
    members::grow_to_three_hosts(cluster).await?;
    cluster.others.iter().try_for_each(|node| history.add_client(node))?;
    members::scale_up(cluster, "postgres", "postgres", 3).await?;
    until_synced(cluster).await?;
    let volumes = cluster.platform.flynn(&["-a", "postgres", "volume"])?;
    ensure!(
        cluster.nodes().all(|node| volumes.contains(&node.host.id)),
        "not on all hosts: {volumes}"
    );
    Ok(history)
}

/// Waits until the chain is complete again, and checks all writes so far.
async fn recover(cluster: &Cluster, history: &History, fault: &str) -> anyhow::Result<()> {
    until_synced(cluster).await.with_context(|| format!("after: {fault}"))?;
    until_recovered_with(cluster, 3, fault).await?;
    let indexes = || [PRIMARY, SYNC, ASYNC].map(|role| host_with_role(cluster, role).ok());
    let spread = async || (0..3).all(|index| indexes().contains(&Some(index)));
    until("each host has a server", spread)
        .await
        .with_context(|| format!("{fault}: {:?}", indexes()))?;
    until_synced(cluster).await?;
    history.until_written().await?;
    let writes =
        history.check(&cluster.platform, Instant::now()).with_context(|| fault.to_owned())?;
    note(&format!("{fault}: all {writes} acknowledged writes are there"));
    Ok(())
}

/// How many volumes of database servers exist.
fn count_volumes(cluster: &Cluster) -> anyhow::Result<usize> {
    let listed = cluster.platform.flynn(&["-a", "postgres", "volume"])?;
    let is_on_a_host = |line: &&str| cluster.nodes().any(|node| line.contains(&node.host.id));
    Ok(listed.lines().filter(is_on_a_host).count())
}

/// The status of the primary.
fn primary(node: &Node) -> anyhow::Result<Value> {
    let leader: discoverd_api::Instance = node.get_json(1111, "/services/postgres/leader")?;
    let url = format!("http://{}:5433/status", leader.host().context("no address")?);
    Ok(serde_json::from_str(&node.get(&url)?)?)
}

fn host_with_role(cluster: &Cluster, role: &str) -> anyhow::Result<usize> {
    let status = primary(&cluster.platform.node)?;
    let job = status.pointer(&format!("{role}/meta/FLYNN_JOB_ID")).and_then(Value::as_str);
    let job = job.with_context(|| format!("no {role} in {status}"))?;
    find_host(cluster, |node| Ok(job.starts_with(&format!("{}-", node.host.id))))
}

/// Waits until the primary accepts writes, its sync confirms them, and there is one more copy.
pub(super) async fn until_synced(cluster: &Cluster) -> anyhow::Result<()> {
    let mut seen = Value::Null;
    let synced = until("all servers have the data", async || {
        let Ok(status) = primary(&cluster.platform.node) else { return false };
        let (state, database) = (&status["peer"]["state"], &status["database"]);
        let asyncs = state["async"].as_array().map_or(0, Vec::len);
        let done = database["read_write"] == true
            && database["synced_downstream"]["id"] == state["sync"]["id"]
            && state["sync"].is_object()
            && state["synced"] == true
            && asyncs == 1
            && ready_servers(&cluster.platform.node).is_ok_and(|count| count == 3);
        seen = status;
        done
    });
    let log = || {
        cluster
            .platform
            .flynn(&["-a", "postgres", "log", "-n", "60"])
            .unwrap_or_else(|_| logs(cluster))
    };
    synced.await.with_context(|| format!("{}\n{}", seen["peer"]["state"], log()))
}

/// Counts the servers that report a healthy status.
fn ready_servers(node: &Node) -> anyhow::Result<usize> {
    let servers: Vec<discoverd_api::Instance> =
        node.get_json(1111, "/services/postgres/instances")?;
    let hosts = servers.iter().filter_map(discoverd_api::Instance::host);
    Ok(hosts
        .filter(|host| node.get(&format!("http://{host}:5433/.well-known/status")).is_ok())
        .count())
}
