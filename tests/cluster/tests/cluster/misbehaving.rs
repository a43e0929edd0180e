//! Noisy neighbours: apps and clients that exhaust their limits must not slow down another app much. `script/soak
//! neighbours` also measures each kind alone.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform, TIMEOUT, alone_on_shared_platform, until};
use host_api::JobStatus;
use kit_ids::AppId;
use serde_json::json;

const ROUTER: ([u8; 4], u16) = ([127, 0, 0, 1], 80);
/// The requests of one measurement. With fewer than 100, the 99th percentile would be the slowest one.
const REQUESTS: usize = 1000;
/// Between two requests. Without it, the quiet app would be as busy as the others.
const PAUSE: Duration = Duration::from_millis(5);
/// Latencies below this always pass, because the machine's CPUs may be shared.
const FAST: Duration = Duration::from_millis(250);
/// How long one request may take before it counts as failed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Visitors of each kind: they connect, send this much of a request, and do nothing more.
const VISITORS: usize = 150;
/// Megabytes that the platform may need for all of them.
const MORE_MEMORY: u64 = 300;

/// Partition and arguments of jobs that exhaust their disk, log, connection, DNS, process and CPU limits. Builds run in
/// the partition `background`.
const JOBS: [(&str, &[&str]); 6] = [
    ("user", &["fill", "/tmp/fill"]),
    ("user", &["flood"]),
    ("user", &["connections"]),
    ("user", &["lookups"]),
    ("background", &["crowd"]),
    ("user", &["crowd"]),
];

#[test]
fn misbehaving_apps_and_visitors_do_not_slow_down_others() {
    alone_on_shared_platform(async |platform| {
        for (app, program) in [("quiet", "hello"), ("large", "large"), ("sockets", "webapp")] {
            let port = json!({"port": 8080, "proto": "tcp", "service": {
                "name": format!("{app}-web"), "create": true, "check": {"type": "tcp"}}});
            let web = json!({"args": ["/bin/test-apps", program], "ports": [port]});
            platform.app(app, &json!({ "web": web })).await?;
            platform.flynn(&["-a", app, "scale", "web=1"])?;
        }
        until("the app responds", async || fetch("quiet").is_ok()).await?;
        if std::env::var_os("LONG").is_some() {
            measure_each_kind(&platform).await?;
        }
        let (before, (system_jobs, memory_before)) = (measure()?, platform_state(&platform).await?);

        let visitors = visitors()?;
        let jobs = start_jobs(&platform, &JOBS).await?;
        let during = measure();
        let (still_running, memory) = platform_state(&platform).await?;
        drop(visitors);
        stop_jobs(&platform, &jobs).await?;
        for app in ["quiet", "large", "sockets"] {
            platform.flynn(&["-a", app, "scale", "-n", "web=0"])?;
        }
        let during = during?;
        println!("p99: {before:?}, then {during:?}; memory: {memory_before} MB, then {memory} MB");
        ensure!(still_running.is_subset(&system_jobs), "a job of the platform was restarted");
        ensure!(memory < memory_before + MORE_MEMORY, "{memory_before} MB became {memory} MB");
        ensure!(during < FAST.max(before * 2), "p99 was {before:?} and became {during:?}");
        Ok(())
    });
}

/// The platform's jobs, and the megabytes that its own programs have allocated.
async fn platform_state(platform: &Platform) -> anyhow::Result<(BTreeSet<kit_ids::JobId>, u64)> {
    let mut jobs = platform.node.client.active_jobs().await?;
    jobs.retain(|_, active| active.job.partition == "system");
    let kilobytes = platform.node.host.everything().into_iter().filter_map(|pid| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let (_, memory) = status.strip_prefix("Name:\tflynn-")?.split_once("RssAnon:")?;
        memory.split_whitespace().next()?.parse::<u64>().ok()
    });
    Ok((jobs.into_keys().collect(), kilobytes.sum::<u64>() >> 10))
}

#[expect(clippy::print_stdout, reason = "soak runs report their timings")]
async fn measure_each_kind(platform: &Platform) -> anyhow::Result<()> {
    for kind in JOBS {
        let (before, jobs) = (measure()?, start_jobs(platform, &[kind]).await?);
        println!("{kind:?}: p99 {before:.1?}, then {:.1?} and {:.1?}", measure()?, measure()?);
        stop_jobs(platform, &jobs).await?;
    }
    let (before, _visitors) = (measure()?, visitors()?);
    println!("visitors: p99 {before:.1?}, then {:.1?} and {:.1?}", measure()?, measure()?);
    Ok(())
}

async fn stop_jobs(platform: &Platform, jobs: &[kit_ids::JobId]) -> anyhow::Result<()> {
    for job in jobs {
        // Some have ended by themselves.
        let stopped = platform.node.client.stop_job(job).await;
        stopped.or_else(|error| error.is_conflict().then_some(()).ok_or(error))?;
    }
    Ok(())
}

/// Starts each job for an app of its own.
async fn start_jobs(
    platform: &Platform,
    kinds: &[(&str, &[&str])],
) -> anyhow::Result<Vec<kit_ids::JobId>> {
    let mut jobs = Vec::new();
    for &(partition, args) in kinds {
        let mut run = platform.node.job(args).await?;
        run.job.partition = partition.to_owned();
        run.job.config.env.remove("DISCOVERD");
        run.job.config.disable_log = false;
        let app = AppId::random().to_string();
        run.job.metadata.insert("flynn-controller.app".to_owned(), app);
        platform.node.client.add_job(&run.job).await?;
        let has_started = |job: host_api::ActiveJob| {
            job.status == JobStatus::Running || job.exit_status == Some(0)
        };
        until("it runs", async || {
            platform.node.client.job(&run.job.id).await.is_ok_and(has_started)
        })
        .await
        .with_context(|| args.join(" "))?;
        jobs.push(run.job.id);
    }
    Ok(jobs)
}

/// Connections whose clients read nothing, never finish their request, or keep a WebSocket open.
fn visitors() -> anyhow::Result<Vec<TcpStream>> {
    let unread = format!("GET / HTTP/1.1\r\nHost: large.{DOMAIN}\r\n\r\n");
    let unfinished = format!("GET / HTTP/1.1\r\nHost: quiet.{DOMAIN}\r\nX-Slow: ");
    let socket = format!(
        "GET / HTTP/1.1\r\nHost: sockets.{DOMAIN}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    let mut all = Vec::new();
    for _ in 0..VISITORS {
        for request in [&unread, &unfinished, &socket] {
            let mut stream =
                TcpStream::connect_timeout(&SocketAddr::from(ROUTER), REQUEST_TIMEOUT)?;
            stream.write_all(request.as_bytes())?;
            all.push(stream);
        }
    }
    // They hold resources of the router only once their apps have answered.
    for (stream, status) in all.iter_mut().zip([Some("200"), None, Some("101")].iter().cycle()) {
        let Some(status) = status else { continue };
        let mut start = [0; "HTTP/1.1 200".len()];
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.read_exact(&mut start)?;
        ensure!(start.ends_with(status.as_bytes()), "{}", String::from_utf8_lossy(&start));
    }
    Ok(all)
}

/// Fetches the quiet page repeatedly and returns the 99th percentile of the times.
fn measure() -> anyhow::Result<Duration> {
    let mut times = Vec::new();
    while times.len() < REQUESTS {
        std::thread::sleep(PAUSE);
        let asked = Instant::now();
        fetch("quiet").with_context(|| format!("request {}", times.len()))?;
        times.push(asked.elapsed());
    }
    times.sort();
    Ok(times[times.len() * 99 / 100])
}

fn fetch(app: &str) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect_timeout(&SocketAddr::from(ROUTER), REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    let request = format!("GET / HTTP/1.1\r\nHost: {app}.{DOMAIN}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.take(64 << 10).read_to_string(&mut response)?;
    ensure!(response.starts_with("HTTP/1.1 200 "), "{response}");
    Ok(())
}
