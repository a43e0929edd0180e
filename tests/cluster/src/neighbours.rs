//! A quiet app, apps and clients that exhaust their limits beside it, and the quiet app's latency.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use host_api::JobStatus;
use kit_ids::AppId;
use serde_json::json;

use crate::{DOMAIN, Platform, TIMEOUT, until};

const ROUTER: ([u8; 4], u16) = ([127, 0, 0, 1], 80);
/// The requests of one measurement. With fewer than 100, the 99th percentile would be the slowest one.
const REQUESTS: usize = 1000;
/// Between two requests. Without it, the quiet app would be as busy as the others.
const PAUSE: Duration = Duration::from_millis(5);
/// How long one request may take before it counts as failed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Visitors of each kind: they connect, send this much of a request, and do nothing more.
const VISITORS: usize = 150;

/// Partition and arguments of jobs that exhaust their disk, log, connection, DNS, process and CPU limits. Builds run in
/// the partition `background`.
pub const JOBS: [(&str, &[&str]); 6] = [
    ("user", &["fill", "/tmp/fill"]),
    ("user", &["flood"]),
    ("user", &["connections"]),
    ("user", &["lookups"]),
    ("background", &["crowd"]),
    ("user", &["crowd"]),
];

/// Starts the quiet app and the two apps that [`visitors`] connect to.
pub async fn start_apps(platform: &Platform) -> anyhow::Result<()> {
    for (app, program) in [("quiet", "hello"), ("large", "large"), ("sockets", "webapp")] {
        let port = json!({"port": 8080, "proto": "tcp", "service": {
                "name": format!("{app}-web"), "create": true, "check": {"type": "tcp"}}});
        let web = json!({"args": ["/bin/test-apps", program], "ports": [port]});
        platform.app(app, &json!({ "web": web })).await?;
        platform.flynn(&["-a", app, "scale", "web=1"])?;
    }
    until("the app responds", async || fetch("quiet").is_ok()).await?;
    Ok(())
}

/// Stops the jobs of [`start_jobs`].
pub async fn stop_jobs(platform: &Platform, jobs: &[kit_ids::JobId]) -> anyhow::Result<()> {
    for job in jobs {
        // Some have ended by themselves.
        let stopped = platform.node.client.stop_job(job).await;
        stopped.or_else(|error| error.is_conflict().then_some(()).ok_or(error))?;
    }
    Ok(())
}

/// Starts each job for an app of its own.
pub async fn start_jobs(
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
pub fn visitors() -> anyhow::Result<Vec<TcpStream>> {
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
pub fn measure() -> anyhow::Result<Duration> {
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
