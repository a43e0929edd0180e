//! The floating IP on three real daemons, with stand-ins for routers and without a platform. `several_hosts/floating_ip.rs`
//! measures it with a platform.

pub(crate) mod client;

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use cluster_tests::several::{in_namespace, on, on_daemons};
use cluster_tests::{Node, until};

use self::client::OutsideLoad;

/// Below the addresses of test hosts.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(172, 31, 0, 5);
/// Generous for a busy machine, but below discoverd's expiry.
const MAX_PAUSE: Duration = Duration::from_secs(9);
/// Longer than the address lives without a daemon.
const RESTART_TIME: Duration = Duration::from_secs(3);

#[test]
fn the_floating_ip_follows_a_healthy_host() {
    on_daemons(&["floating1", "floating2", "floating3"], async |nodes| {
        let routers = nodes.iter().map(Router::start).collect::<anyhow::Result<Vec<_>>>()?;
        let stages = async {
            set(nodes).context("set")?;
            holder_dies(nodes).await.context("dead holder")?;
            holder_is_partitioned(nodes).await.context("partition")?;
            holders_daemon_restarts(nodes).await.context("restart")?;
            holder_resigns(nodes, &routers).await.context("drain and dead router")?;
            hook_fails_on_two_hosts(nodes).await.context("hook")?;
            nothing_is_left(nodes).await.context("removal")
        };
        let result = stages.await;
        result.with_context(|| nodes.iter().map(|node| node.log() + "\n\n").collect::<String>())
    });
}

fn set(nodes: &[Node]) -> anyhow::Result<()> {
    for (address, cause) in [
        ("2001:db8::1", "IPv6 floating IPs are not supported"),
        (&*nodes[1].host.ip.to_string(), "must not be a host's own address"),
        ("172.31.0.1", "another machine responds"),
    ] {
        let output = run(&nodes[0], &["floating-ip", "set", address])?;
        ensure!(output.contains(cause) && output.contains("hint: "), "{output}");
    }
    let output = run(&nodes[0], &["floating-ip", "set", &ADDRESS.to_string(), "--ports=81"])?;
    ensure!(output.contains("no host accepts connections on port 81"), "{output}");
    let output = run(&nodes[0], &["floating-ip", "set", &ADDRESS.to_string()])?;
    ensure!(output.contains("holds floating IP"), "{output}");
    Ok(())
}

async fn holder_dies(nodes: &mut [Node]) -> anyhow::Result<()> {
    let old = holder(nodes.iter(), ADDRESS, None).await?;
    let load = OutsideLoad::start(ADDRESS, "any").await?;
    nodes[old].host.set_connected(false)?;
    nodes[old].host.kill_processes()?;
    // To the other hosts this is a power cut. The kernel keeps running, so it also shows that the address of a killed daemon expires.
    holder(nodes.iter(), ADDRESS, Some(old)).await?;
    nodes[old].host.set_connected(true)?;
    on(&mut nodes[old], async |node| node.start_daemon().await)?;
    let report = load.stop("the holder dies").await?;
    ensure!(report.pause < MAX_PAUSE, "{report:?}");
    Ok(())
}

async fn holder_is_partitioned(nodes: &[Node]) -> anyhow::Result<()> {
    let old = holder(nodes.iter(), ADDRESS, None).await?;
    let load = OutsideLoad::start(ADDRESS, "any").await?;
    nodes[old].host.set_connected(false)?;
    holder(nodes.iter(), ADDRESS, Some(old)).await?;
    nodes[old].host.set_connected(true)?;
    let report = load.stop("the holder is partitioned").await?;
    ensure!(report.pause < MAX_PAUSE, "{report:?}");
    Ok(())
}

/// A stall of an overloaded machine also moves the address, so a second attempt is allowed.
async fn holders_daemon_restarts(nodes: &mut [Node]) -> anyhow::Result<()> {
    let is_seamless = restart_is_seamless(nodes).await? || restart_is_seamless(nodes).await?;
    ensure!(is_seamless, "the address has moved, or requests have failed");
    Ok(())
}

async fn restart_is_seamless(nodes: &mut [Node]) -> anyhow::Result<bool> {
    let index = holder(nodes.iter(), ADDRESS, None).await?;
    let load = OutsideLoad::start(ADDRESS, "any").await?;
    let host = nodes[index].host.clone();
    host.signal("flynn-host", libc::SIGTERM)?;
    until("the daemon has exited", async || host.processes("flynn-host").is_empty()).await?;
    tokio::time::sleep(RESTART_TIME).await;
    let has_stayed = has(&nodes[index], ADDRESS);
    on(&mut nodes[index], async |node| node.start_daemon().await)?;
    let report = load.stop("the holder's daemon restarts").await?;
    Ok(has_stayed && report.failed.is_empty())
}

async fn holder_resigns(nodes: &[Node], routers: &[Router]) -> anyhow::Result<()> {
    let drained = holder(nodes.iter(), ADDRESS, None).await?;
    let load = OutsideLoad::start(ADDRESS, "any").await?;
    let drain = |option| {
        let node = &nodes[drained];
        node.success(&mut node.flynn_host(&["drain", &node.host.id, option])?)
    };
    drain("--no-wait")?;
    let next = holder(nodes.iter(), ADDRESS, Some(drained)).await?;
    load.stop("the holder is drained").await?;
    drain("--end")?;
    routers[next].is_up.store(false, Ordering::Relaxed);
    holder(nodes.iter(), ADDRESS, Some(next)).await?;
    until("the dead router is shown", async || {
        let shown = run(&nodes[0], &["floating-ip"]);
        shown.is_ok_and(|shown| shown.contains("the router on port 80 is not responding"))
    })
    .await?;
    routers[next].is_up.store(true, Ordering::Relaxed);
    Ok(())
}

/// The hook succeeds only on the second host, so the first, which wins ties, has to hand the address on.
async fn hook_fails_on_two_hosts(nodes: &[Node]) -> anyhow::Result<()> {
    let (hook, routed) = (nodes[0].host.dir.join("hook"), nodes[0].host.dir.join("routed"));
    let script = format!(
        "#!/bin/sh\n[ $FLYNN_HOST_ID = floating2 ] || {{ echo denied >&2; exit 1; }}\n\
         echo $FLYNN_FLOATING_IP $FLYNN_HOST_IP >{}\n",
        routed.display()
    );
    std::fs::write(&hook, script)?;
    std::fs::set_permissions(&hook, std::fs::Permissions::from_mode(0o755))?;
    let set = ["floating-ip", "set", &ADDRESS.to_string(), "--hook", &hook.to_string_lossy()];
    let output = run(&nodes[2], &set)?;
    let ip = nodes[1].host.ip;
    ensure!(output.contains(&format!("host {ip} holds")), "{output}");
    ensure!(std::fs::read_to_string(routed)? == format!("{ADDRESS} {ip}\n"));
    Ok(())
}

/// `teardown` removes the holder's address, and `remove` that of its successor.
async fn nothing_is_left(nodes: &[Node]) -> anyhow::Result<()> {
    let (node, other) = (&nodes[1], &nodes[0]);
    let prefix = format!("{}-{}", std::env::var(harness::sandbox::PREFIX_ENV)?, node.host.id);
    let mut teardown = node.operator(&["teardown", "--cgroup-prefix", &prefix, "--data-dir"])?;
    node.success(teardown.arg(node.data_dir()))?;
    ensure!(!has(node, ADDRESS), "teardown left the address");
    holder(nodes.iter(), ADDRESS, Some(1)).await?;
    let output = run(other, &["floating-ip", "remove"])?;
    ensure!(output.contains("is not responding") && output.contains("--force"), "{output}");
    let output = run(other, &["floating-ip", "remove", "--force"])?;
    ensure!(output.starts_with("removed"), "{output}");
    until("no host has the address", async || !nodes.iter().any(|node| has(node, ADDRESS))).await?;
    ensure!(run(&nodes[2], &["floating-ip"])? == "no floating IP is set\n");
    Ok(())
}

/// Waits until exactly one host has the address, and it is not `old`.
pub(crate) async fn holder<'a>(
    nodes: impl IntoIterator<Item = &'a Node>,
    address: Ipv4Addr,
    old: Option<usize>,
) -> anyhow::Result<usize> {
    let (nodes, mut found) = (Vec::from_iter(nodes), Vec::new());
    let elected = until("one new host has the floating IP", async || {
        found = (0..nodes.len()).filter(|index| has(nodes[*index], address)).collect();
        matches!(found[..], [index] if Some(index) != old)
    })
    .await;
    elected.with_context(|| format!("hosts {found:?} have it, and {old:?} had it"))?;
    Ok(found[0])
}

/// Whether the address is in the host's kernel.
fn has(node: &Node, address: Ipv4Addr) -> bool {
    let routes = std::fs::read_to_string(format!("/proc/{}/net/fib_trie", node.host.init_pid()));
    routes.unwrap().contains(&format!(" {address}\n"))
}

/// The output and the errors of a command.
fn run(node: &Node, args: &[&str]) -> anyhow::Result<String> {
    let output = node.operator(args)?.output()?;
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

/// Responds with status 200 on port 80 of a host while it is up, and otherwise closes connections.
struct Router {
    is_up: Arc<AtomicBool>,
}

impl Router {
    fn start(node: &Node) -> anyhow::Result<Self> {
        let is_up = Arc::new(AtomicBool::new(true));
        let shared = is_up.clone();
        in_namespace(node.network()?, move || {
            let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80)).unwrap();
            // The timeout also applies to `accept`, so the thread ends with the test.
            let timeout = std::net::TcpStream::from(std::os::fd::OwnedFd::from(listener));
            timeout.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
            let listener = TcpListener::from(std::os::fd::OwnedFd::from(timeout));
            while Arc::strong_count(&shared) > 1 {
                let Ok((mut stream, _)) = listener.accept() else { continue };
                let is_up = shared.load(Ordering::Relaxed);
                std::thread::spawn(move || {
                    if stream.read(&mut [0; 1024]).is_ok() && is_up {
                        drop(stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"));
                    }
                });
            }
        })?;
        Ok(Self { is_up })
    }
}
