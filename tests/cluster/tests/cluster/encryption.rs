//! WireGuard on a new cluster, and helpers for the tests that switch a running one. The hosts use wireguard-go;
//! `script/test-vm wireguard` tests the kernel's device.

use std::fs::File;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, TcpStream};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::several::{in_namespace, job_network, knows, on, start_app};
use cluster_tests::{Cluster, Node, TIMEOUT, on_wireguard_hosts};
use harness::capture::Capture;
use harness::command;
use harness::hosts::{Host, Hosts};
use host_api::{EncryptionMode, EncryptionStatus, WIREGUARD_PORT};

#[test]
fn a_new_cluster_encrypts_by_default() {
    on_wireguard_hosts("wg", 3, async |network, mut nodes| {
        nodes.iter().try_for_each(Node::import_platform)?;
        let ips: Vec<_> = nodes.iter().map(|node| node.host.ip.to_string()).collect();
        let mut bootstrap =
            nodes[0].operator(&["bootstrap", "--layer0", "--job-timeout", "120"])?;
        bootstrap.args(["--peer-ips", &ips.join(","), "--data-dir"]).arg(nodes[0].data_dir());
        nodes[0].success(&mut bootstrap)?;
        nodes.iter().try_for_each(|node| ensure_mode(node, EncryptionMode::Required, 2))?;

        let mut ends = Vec::new();
        for node in &mut nodes[..2] {
            let addr = on(node, async |node| {
                knows(node, 3).await?;
                start_app(node, "echoer", "user").await
            })?;
            ends.push((job_network(node, "echoer")?, *addr.parse::<SocketAddrV4>()?.ip()));
        }
        // A wrong MTU would stall this transfer.
        let mut capture = Capture::start(&[&nodes[0].host, &nodes[1].host])?;
        transfer(&ends, 2)?;
        ensure_encrypted(&mut capture, &MARKER.repeat(2))?;
        compare_with_plain_wireguard(&network, &ends)
    });
}

const MARKER: &str = "planted-payload.";

/// Captures the traffic between all hosts.
pub(crate) fn capture(cluster: &Cluster) -> anyhow::Result<Capture> {
    Capture::start(&cluster.nodes().map(|node| &*node.host).collect::<Vec<_>>())
}

/// Stops a capture, which must have only packets of WireGuard. That also covers what is compressed or encoded.
pub(crate) fn ensure_encrypted(capture: &mut Capture, marker: &str) -> anyhow::Result<()> {
    capture.stop()?;
    let wireguard = format!("udp port {WIREGUARD_PORT}");
    ensure!(!capture.list(&wireguard)?.is_empty(), "no packets were captured");
    // Only a datagram's first fragment has its ports.
    let others = capture.list(&format!("not ({wireguard}) and ip[6:2] & 0x1fff = 0"))?;
    ensure!(others.is_empty(), "packets outside the tunnel:\n{others}");
    ensure!(!capture.contains(marker)?, "the capture contains {marker}");
    Ok(())
}

pub(crate) fn status(node: &Node) -> anyhow::Result<EncryptionStatus> {
    node.get_json(1113, "/host/encryption")
}

pub(crate) fn ensure_mode(node: &Node, mode: EncryptionMode, peers: usize) -> anyhow::Result<()> {
    let status = status(node)?;
    let is_right = status.mode == mode && status.peers.len() == peers && status.problem.is_none();
    ensure!(is_right, "{}: {status:?}\n{}", node.host.id, node.log());
    Ok(())
}

/// A network namespace, and its address.
type End = (File, Ipv4Addr);

/// Sends megabytes from the first end to the second over one TCP connection. Returns Mbit/s.
fn transfer(ends: &[End], megabytes: u32) -> anyhow::Result<f64> {
    let ip = ends[1].1;
    let listener = in_namespace(ends[1].0.try_clone()?, move || TcpListener::bind((ip, 0)))?;
    let listener = listener.join().unwrap()?;
    let addr = listener.local_addr()?;
    let connect = move || TcpStream::connect_timeout(&addr, TIMEOUT);
    let mut sender = in_namespace(ends[0].0.try_clone()?, connect)?.join().unwrap()?;
    let (mut receiver, _) = listener.accept()?;
    sender.set_write_timeout(Some(TIMEOUT))?;
    receiver.set_read_timeout(Some(TIMEOUT))?;
    let (megabyte, started) = (MARKER.repeat(1_000_000 / MARKER.len()), Instant::now());
    let sending = std::thread::spawn(move || {
        (0..megabytes).try_for_each(|_| sender.write_all(megabyte.as_bytes()))
    });
    let received = std::io::copy(&mut receiver, &mut std::io::sink())?;
    let seconds = started.elapsed().as_secs_f64();
    sending.join().unwrap()?;
    ensure!(received == u64::from(megabytes) * 1_000_000, "{received} bytes arrived");
    Ok(f64::from(megabytes) * 8.0 / seconds)
}

/// The baseline is a tunnel between two more machines on the same network, which run nothing else.
#[expect(clippy::print_stdout, reason = "the log reports the figures")]
fn compare_with_plain_wireguard(network: &Hosts, jobs: &[End]) -> anyhow::Result<()> {
    let hosts = [network.add("plain1")?, network.add("plain2")?];
    let keys = [command::output(&["wg", "genkey"])?, command::output(&["wg", "genkey"])?];
    let mut plain = Vec::new();
    for (own, other) in [(0, 1), (1, 0)] {
        let ip = Ipv4Addr::new(198, 18, 0, 1 + u8::from(own == 1));
        plain_tunnel((&hosts[own], &keys[own]), (&hosts[other], &keys[other]), ip)?;
        plain.push((File::open(format!("/run/netns/{}", hosts[own].id))?, ip));
    }
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    let transfers: u32 = std::env::var("TRANSFERS").map_or(Ok(1), |text| text.parse())?;
    for _ in 0..transfers {
        ours.push(transfer(jobs, 100).context("between jobs")?);
        theirs.push(transfer(&plain, 100).context("plain WireGuard")?);
    }
    let [ours, theirs] = [ours, theirs].map(|mut rates| {
        rates.sort_by(f64::total_cmp);
        rates[rates.len() / 2]
    });
    let ratio = ours / theirs;
    println!(
        "between jobs: {ours:.0} Mbit/s, plain WireGuard: {theirs:.0} Mbit/s, ratio {ratio:.2}"
    );
    Ok(())
}

/// Each host comes with its private key.
fn plain_tunnel(own: (&Host, &str), other: (&Host, &str), ip: Ipv4Addr) -> anyhow::Result<()> {
    let ((host, key), endpoint) = (own, other.0.ip);
    let public_key = command::with_input(&["wg", "pubkey"], other.1.as_bytes())?;
    let config = format!(
        "[Interface]\nListenPort = 51820\nPrivateKey = {key}\n[Peer]\nAllowedIPs = 198.18.0.0/24\n\
         Endpoint = {endpoint}:51820\nPublicKey = {public_key}"
    );
    let file = host.dir.join("plain.conf");
    std::fs::write(&file, config)?;
    host.run(&["wireguard-go", "plain"])?;
    host.run(&["wg", "setconf", "plain", &file.to_string_lossy()])?;
    host.run(&["ip", "address", "add", &format!("{ip}/24"), "dev", "plain"])?;
    host.run(&["ip", "link", "set", "plain", "mtu", "1420", "up"])
}
