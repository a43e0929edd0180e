//! Hosts that join with a token, after which the cluster grows by itself.

use anyhow::{Context as _, ensure};
use cluster_tests::{Cluster, Node, until};

use super::members::{check_voters_and_spread, scale_up, voters};
use super::recovery::{loads, logs, stop, until_recovered};
use super::{WANTED, databases, note};

/// Seconds that `join` may wait.
const TIMEOUT: u32 = 300;

/// Under load, two hosts join with one token. Without another command, there are three voters and a replicated platform.
pub(super) async fn grow_to_three_hosts(cluster: &mut Cluster) -> anyhow::Result<()> {
    let loads = loads(&[&cluster.platform.node])?;
    let token = cluster.operator(&["join-token", "--no-encryption", "--uses", "2"])?;
    let second = cluster.next_machine()?;
    // Later builds would otherwise fetch their large layers through wireguard-go.
    second.import_platform()?;
    let wrong = format!("{}_{}", token.rsplit_once('_').context("no token")?.0, "0".repeat(32));
    ensure_refused(&second, &wrong, "the join token is wrong")?;
    let file = second.host.dir.join("token");
    std::fs::write(&file, &token)?;
    interrupt(&second, &["--token-file", &file.to_string_lossy()])?;
    let output = join(&second, &[])?;
    ensure!(output.contains("hosts: 2, discoverd voters: 1"), "{output}");
    cluster.others.push(second);

    let third = cluster.next_machine()?;
    third.import_platform()?;
    let output = join(&third, &[&token]).with_context(|| logs(cluster))?;
    note(&output);
    ensure!(output.contains("hosts: 3, discoverd voters: 3\nthe platform is scaled"), "{output}");
    cluster.others.push(third);
    cluster.database_servers = 3;
    databases::until_synced(cluster).await?;
    for (app, expected) in [
        ("controller", "web=2 worker=2"),
        ("postgres", "postgres=3 web=2"),
        ("gitreceive", "app=2"),
        ("blobstore", "web=2"),
        ("logaggregator", "app=2"),
        ("dashboard", "web=2"),
        ("registry", "web=1"),
        ("mariadb", "mariadb=0 web=0"),
    ] {
        ensure_scale(cluster, app, expected)?;
    }
    scale_up(cluster, "hello", "web", WANTED).await?;
    until_recovered(cluster, "one host became three").await?;
    stop(loads, 0)?;
    check_voters_and_spread(cluster)
}

/// The daemon completes a join that is never continued, and leaves an operator's smaller scale alone.
pub(super) async fn add_fifth_host(cluster: &mut Cluster) -> anyhow::Result<()> {
    let loads = loads(&cluster.nodes().take(WANTED).collect::<Vec<_>>())?;
    cluster.platform.flynn(&["-a", "dashboard", "scale", "--no-wait", "web=1"])?;
    let (token, fifth) = (cluster.operator(&["join-token"])?, cluster.next_machine()?);
    interrupt(&fifth, &[&token])?;
    cluster.others.push(fifth);
    until("five hosts vote", async || voters(cluster) == 5).await.with_context(|| logs(cluster))?;
    until_recovered(cluster, "a fifth host joined").await?;
    ensure_scale(cluster, "dashboard", "web=1")?;
    stop(loads, 0)
}

fn run(node: &Node, timeout: u32, args: &[&str]) -> anyhow::Result<(bool, String)> {
    let done = node.join(timeout, args)?.output()?;
    Ok((done.status.success(), String::from_utf8(([done.stdout, done.stderr]).concat())?))
}

pub(super) fn join(node: &Node, args: &[&str]) -> anyhow::Result<String> {
    let (has_joined, output) = run(node, TIMEOUT, args)?;
    ensure!(has_joined, "{output}\n{}", node.log());
    Ok(output)
}

/// Lets the command time out as soon as it has started the daemon.
fn interrupt(node: &Node, args: &[&str]) -> anyhow::Result<()> {
    let (has_joined, output) = run(node, 0, args)?;
    ensure!(!has_joined && output.contains("is admitted, but"), "{output}\n{}", node.log());
    Ok(())
}

fn ensure_refused(node: &Node, token: &str, reason: &str) -> anyhow::Result<()> {
    let (has_joined, output) = run(node, TIMEOUT, &[token])?;
    ensure!(!has_joined && output.contains(reason), "{output}");
    ensure!(!node.host.config_path().exists(), "a refused host was configured");
    Ok(())
}

fn ensure_scale(cluster: &Cluster, app: &str, expected: &str) -> anyhow::Result<()> {
    let scale = cluster.platform.flynn(&["-a", app, "scale"])?;
    ensure!(scale.trim() == expected, "{app}: {scale}");
    Ok(())
}
