//! CPU time per request and latency of the platform's router with its real table and of its peers, one
//! after the other in front of the same job, with 64 connections and responses of 1 KiB.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Node, Platform, on_default_platform, until};
use discoverd_api::{Client, Servers};
use serde_json::json;

use crate::figures::{self, Series};
use crate::proxies::{self, Ports, caddy, haproxy, nginx, traefik};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Protocol {
    Http,
    Https,
    Http2,
}

struct Measured {
    name: &'static str,
    ports: Ports,
    cost: Series,
    rate: Series,
    p99: Series,
}

pub(crate) fn measure(rounds: usize, seconds: u64) {
    on_default_platform("bench", async |platform| {
        let backend = backend(&platform).await?;
        let dir = tempfile::Builder::new().prefix("flynn-t-proxies-").tempdir()?;
        let (node, dir) = (&platform.node, dir.path());
        proxies::create_certificate(dir)?;
        let peers = [nginx, haproxy, traefik, caddy].map(|start| start(node, dir, &backend));
        let peers = peers.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
        let mut proxies = vec![("router", Ports { http: 80, https: 443 })];
        proxies.extend(peers.iter().map(|peer| (peer.name, peer.ports)));
        for (_, ports) in &proxies {
            let page = format!("http://page.{DOMAIN}:{}/", ports.http);
            until("the proxy responds", async || platform.fetch(&page).is_ok()).await?;
        }
        for protocol in [Protocol::Http, Protocol::Https, Protocol::Http2] {
            let mut all: Vec<_> = proxies.iter().map(Measured::new).collect();
            for _ in 0..rounds {
                for one in &mut all {
                    let before = processor_time(node, one.name);
                    let latency = load(node, dir, (protocol, one.ports), seconds, None)?;
                    let (spent, requests) =
                        (processor_time(node, one.name) - before, latency.len());
                    one.cost.add(spent * 1e6 / requests as f64);
                    one.rate.add(requests as f64 / seconds as f64);
                    one.p99.add(latency.into_iter().collect::<Series>().percentile(99));
                }
            }
            report(protocol, &all);
            for one in all.iter().take(2) {
                let counts = count_events(node, dir, protocol, one);
                let counts = counts.unwrap_or_else(|error| format!("not counted: {error:#}"));
                println!("router, {protocol:?}, {}, per request: {counts}", one.name);
            }
        }
        Ok(())
    });
}

impl Measured {
    fn new(&(name, ports): &(&'static str, Ports)) -> Self {
        let [cost, rate, p99] = Default::default();
        Self { name, ports, cost, rate, p99 }
    }
}

fn report(protocol: Protocol, all: &[Measured]) {
    for Measured { name, cost, rate, p99, .. } in all {
        let (cost, rate) = (cost.summary("µs/request"), rate.summary("requests/s"));
        println!("router, {protocol:?}, {name}: {cost} at {rate}, p99 {}", p99.summary("ms"));
    }
    let [router, peers @ ..] = all else { return };
    for Measured { name, cost, .. } in peers {
        let ratio = router.cost.median() / cost.median();
        println!("router, {protocol:?}, ratio of median CPU time to {name}: {ratio:.2}");
    }
}

/// Counts a proxy's system calls, context switches and instructions per request, in a round of its own because
/// counting takes CPU time. Most virtual machines cannot count instructions.
fn count_events(
    node: &Node,
    dir: &Path,
    protocol: Protocol,
    proxy: &Measured,
) -> anyhow::Result<String> {
    let file = dir.join("counts");
    let pids: Vec<_> = pids(node, proxy.name).iter().map(i32::to_string).collect();
    let mut perf = Command::new("perf");
    perf.args(["stat", "-x,", "-e", "raw_syscalls:sys_enter,context-switches,instructions"]);
    perf.args(["-p", &pids.join(","), "-o"]).arg(&file).arg("--");
    let requests = load(node, dir, (protocol, proxy.ports), 2, Some(perf))?.len() as f64;
    // Each line begins with the count, its unit and the event.
    let per_request = |line: &str| {
        let [count, _, event, ..] = line.split(',').collect::<Vec<_>>()[..] else { return None };
        Some(match count.parse::<f64>() {
            Ok(count) => format!("{event} {:.2}", count / requests),
            Err(_) => format!("{event} {count}"),
        })
    };
    let text = std::fs::read_to_string(file)?;
    Ok(text.lines().filter_map(per_request).collect::<Vec<_>>().join(", "))
}

/// Starts an app with one job and returns the job's address.
async fn backend(platform: &Platform) -> anyhow::Result<String> {
    let port = json!({"port": 8080, "proto": "tcp", "service": {
        "name": "page-web", "create": true, "check": {"type": "tcp"}}});
    let web = json!({"args": ["/bin/test-apps", "page"], "ports": [port]});
    platform.app("page", &json!({ "web": web })).await?;
    platform.flynn(&["-a", "page", "scale", "web=1"])?;
    let registry = Client::new(&Servers::parse("http://127.0.0.1:1111"))?;
    let instances = registry.instances("page-web").await?;
    Ok(instances.first().context("no instance of the page")?.addr.clone())
}

/// CPU time of all processes of a proxy, in seconds.
fn processor_time(node: &Node, name: &str) -> f64 {
    pids(node, name).into_iter().filter_map(figures::processor_time).sum()
}

fn pids(node: &Node, name: &str) -> Vec<i32> {
    if name == "router" {
        node.host.pids_in_jobs("flynn-core", "router")
    } else {
        node.host.pids(name)
    }
}

/// Puts load on a proxy and returns the latency of each request in milliseconds. All requests must succeed.
/// The load generator's command line is appended to that of `wrapper`.
fn load(
    node: &Node,
    dir: &Path,
    (protocol, ports): (Protocol, Ports),
    seconds: u64,
    wrapper: Option<Command>,
) -> anyhow::Result<Vec<f64>> {
    let (scheme, port) = match protocol {
        Protocol::Http => ("http", ports.http),
        Protocol::Https | Protocol::Http2 => ("https", ports.https),
    };
    let log = tempfile::NamedTempFile::new_in(dir)?;
    let mut command = node.host.command("h2load");
    command.args(["--threads=2", "--clients=64", &format!("--duration={seconds}")]);
    command.args((protocol != Protocol::Http2).then_some("--h1"));
    command.arg("--tls13-ciphers=TLS_AES_128_GCM_SHA256").arg("--log-file").arg(log.path());
    command.arg(format!("--connect-to=127.0.0.1:{port}")).arg(format!("{scheme}://page.{DOMAIN}/"));
    if let Some(mut wrapper) = wrapper {
        wrapper.arg(command.get_program()).args(command.get_args());
        command = wrapper;
    }
    let output = command.output();
    let output =
        output.with_context(|| format!("cannot start {}", command.get_program().display()))?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let output = String::from_utf8_lossy(&output.stdout);
    let is_http2 = output.contains("Application protocol: h2\n");
    ensure!(is_http2 == (protocol == Protocol::Http2), "not {protocol:?}: {output}");
    // Each line has the start time, the status and the duration in microseconds.
    let latency = |line: &str| match line.split('\t').collect::<Vec<_>>()[..] {
        [_, "200", duration] => Ok(duration.parse::<f64>()? / 1e3),
        _ => anyhow::bail!("a request to port {port} failed: {line}\n{output}"),
    };
    let all = std::fs::read_to_string(log)?.lines().map(latency).collect::<Result<Vec<_>, _>>()?;
    ensure!(!all.is_empty(), "no response from port {port}: {output}");
    Ok(all)
}
