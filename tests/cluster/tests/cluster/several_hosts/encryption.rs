//! A running cluster switches to WireGuard and back, and gains and loses a host in between.

use std::fs::{self, File};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::{Cluster, Node, binaries, until};
use host_api::{EncryptionMode, PeerProbe};

use super::recovery::{loads, logs, stop};
use super::{joining, note};
use crate::encryption::{capture, ensure_encrypted, ensure_mode, status};
use crate::examples::{Example, configure_git};

/// Secrets are readable on the hosts' network before the switch, and not after it.
pub(super) fn switch_on(cluster: &Cluster) -> anyhow::Result<()> {
    let mut control = capture(cluster)?;
    plant(cluster, "readable")?;
    control.stop()?;
    for marker in ["readable-password", "readable-row"] {
        ensure!(control.contains(marker)?, "the capture misses {marker}");
    }
    drop(control);

    switch(cluster, "enable")?;
    cluster.nodes().try_for_each(|node| ensure_mode(node, EncryptionMode::Required, 2))?;

    let (mut capture, platform) = (capture(cluster)?, &cluster.platform);
    plant(cluster, "concealed")?;
    configure_git(platform)?;
    Example::new(platform, "static")?.push_files(platform, &[("index.html", "concealed-page")])?;
    let backup = platform.home().join("backup.tar");
    platform.flynn(&["cluster", "backup", "-f", &backup.to_string_lossy()])?;
    ensure_encrypted(&mut capture, "concealed")
}

/// Logs in and changes a row, which PostgreSQL replicates, through every router. One of them has no local controller.
fn plant(cluster: &Cluster, marker: &str) -> anyhow::Result<()> {
    for node in cluster.nodes() {
        let name = format!("{marker}-{}", node.host.id);
        let email = format!("{name}@example.com");
        let invite = ["user", "invite", &email, "--app", "hello", "--role", "admin"];
        let link = cluster.platform.flynn(&invite)?;
        let home = node.host.dir.join(name);
        fs::create_dir(&home)?;
        fs::write(home.join("password"), format!("the {marker}-password is long\n"))?;
        let mut login = node.host.command(binaries()?.join("flynn"));
        login.args(["login", "--password-stdin", link.trim()]);
        login.env("HOME", &home).env("FLYNNRC", home.join("flynnrc"));
        let done = login.stdin(File::open(home.join("password"))?).output()?;
        ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        let row = format!("{}={marker}-row", node.host.id);
        cluster.flynn_on(node, &["-a", "hello", "meta", "set", &row])?;
    }
    Ok(())
}

/// No request may fail during a switch.
fn switch(cluster: &Cluster, verb: &str) -> anyhow::Result<()> {
    let (loads, started) = (loads(&cluster.nodes().collect::<Vec<_>>())?, Instant::now());
    let output = cluster.operator(&["encryption", verb]);
    note(&format!("encryption {verb} took {:.1?}", started.elapsed()));
    let checked = output.and_then(|_| ensure_no_findings(cluster));
    let stopped = stop(loads, 0);
    checked.and(stopped).with_context(|| logs(cluster))
}

fn ensure_no_findings(cluster: &Cluster) -> anyhow::Result<()> {
    let output = cluster.platform.node.operator(&["doctor", "--json"])?.output()?.stdout;
    let report = String::from_utf8(output)?;
    let has_finding = report.contains("\"wireguard-") || report.contains("encryption-incomplete");
    ensure!(report.contains("traffic between hosts is") && !has_finding, "{report}");
    Ok(())
}

/// A host joins with a key of its own, which stops working when the host is forgotten.
pub(super) async fn join_and_forget(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.nodes().try_for_each(|node| ensure_mode(node, EncryptionMode::Required, 2))?;
    let mut new = cluster.machine(6)?;
    let ip = new.host.ip.to_string();
    let refused = format!("{:#}", cluster.operator(&["admit", &ip]).unwrap_err());
    ensure!(refused.contains("admit exchanges no keys"), "{refused}");

    new.import_platform()?;
    joining::join(&new, &[&cluster.operator(&["join-token"])?]).with_context(|| logs(cluster))?;
    let is_connected = async || reached(&new).is_ok_and(|count| count == 3);
    until("the new host reaches all others", is_connected).await.with_context(|| new.log())?;
    ensure_mode(&new, EncryptionMode::Required, 3)?;

    // It is off meanwhile, so it keeps its key and its peers.
    new.turn_off()?;
    cluster.operator(&["forget", &ip])?;
    let has_two = |node: &Node| status(node).is_ok_and(|status| status.peers.len() == 2);
    until("all hosts have revoked the key", async || cluster.nodes().all(has_two)).await?;
    new.start_daemon().await?;
    let has_device = async || new.host.run(&["wg", "show", "flynnwg0"]).is_ok();
    until("the forgotten host has its device", has_device).await.with_context(|| new.log())?;
    ensure!(reached(&new)? == 0, "a forgotten host's key still works");
    let peers = status(&new)?.peers;
    ensure!(peers.len() == 3 && peers.iter().all(|it| it.handshake_age.is_none()), "{peers:?}");
    Ok(())
}

/// How many peers reply to a host through its tunnel.
fn reached(node: &Node) -> anyhow::Result<usize> {
    let mut curl = node.host.command("curl");
    let done =
        curl.args(["-sS", "-XPOST", "http://127.0.0.1:1113/host/encryption/probe"]).output()?;
    let probes: Vec<PeerProbe> =
        serde_json::from_slice(&done.stdout).with_context(|| format!("{done:?}"))?;
    Ok(probes.iter().filter(|probe| probe.largest_packet.is_some()).count())
}

pub(super) fn switch_off(cluster: &Cluster) -> anyhow::Result<()> {
    switch(cluster, "disable")?;
    cluster.nodes().try_for_each(|node| ensure_mode(node, EncryptionMode::Off, 0))
}
