//! A deadlocked job is replaced, a busy one is not, and jobs whose dependency is down do not restart in a loop.

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::ensure;
use cluster_tests::{DOMAIN, Platform, on_platform, until};
use controller_api::{Job, JobState};
use serde_json::json;

const APP: &str = "healed";
/// The seconds for which the dependency is down, unless `OUTAGE` says otherwise.
const OUTAGE: u64 = 12;
/// The scheduler's shortest back-off, in seconds.
const BACKOFF: u64 = 120;

/// How many jobs of a process type are up, and how many were restarted as unhealthy.
fn counts(platform: &Platform, process_type: &str) -> anyhow::Result<(usize, u64)> {
    let listed = platform.flynn(&["-a", APP, "ps", "-a", "-t", process_type, "--json"])?;
    let jobs: Vec<Job> = serde_json::from_str(&listed)?;
    let up = jobs.iter().filter(|job| job.state == Some(JobState::Up));
    Ok((up.count(), jobs.iter().filter_map(Job::unhealthy_reason).count() as u64))
}

#[test]
fn a_deadlocked_job_is_replaced_and_an_outage_causes_no_loop() {
    let outage = std::env::var("OUTAGE").map_or(OUTAGE, |seconds| seconds.parse().unwrap());
    on_platform("healing1", async move |platform| {
        let flynn = |args: &[&str]| platform.flynn(&[&["-a", APP], args].concat());
        let process = |name: &str, args: &[&str]| {
            let service = json!({"name": format!("{APP}-{name}"), "create": true});
            let port = json!({"port": 8080, "proto": "tcp", "service": service});
            json!({"args": args, "ports": [port], "stop_timeout": 1_000_000_000})
        };
        let store = format!("{APP}-store.discoverd:8080");
        let types = json!({
            "web": process("web", &["/bin/test-apps", "fragile"]),
            "api": process("api", &["/bin/test-apps", "fragile", &store]),
            "store": process("store", &["/bin/test-apps", "ping"]),
        });
        platform.app(APP, &types).await?;
        for name in ["web", "api"] {
            flynn(&[
                "check",
                "set",
                name,
                "--path=/",
                "--interval=1",
                "--timeout=2",
                "--restart-after=4",
            ])?;
        }
        flynn(&["scale", "web=1", "api=3", "store=1"])?;
        let url = format!("http://{APP}.{DOMAIN}/");
        until("the app responds", async || platform.fetch(&url).is_ok()).await?;

        let started = Instant::now();
        platform.fetch(&format!("{url}deadlock"))?;
        flynn(&["scale", "store=0"])?;
        until("the deadlocked job is replaced", async || {
            counts(&platform, "web").is_ok_and(|(up, restarts)| up == 1 && restarts > 0)
        })
        .await?;
        until("the app responds again", async || platform.fetch(&url).is_ok()).await?;
        println!("the deadlocked app recovered after {:.1?}", started.elapsed());
        let line = "is being restarted: it failed its health check for 4 s";
        until("the log has both restarts", async || {
            let log = flynn(&["log"]).unwrap_or_default();
            ["web.", "api."]
                .iter()
                .all(|name| log.lines().any(|it| it.contains(line) && it.contains(name)))
        })
        .await?;

        tokio::time::sleep(Duration::from_secs(outage).saturating_sub(started.elapsed())).await;
        flynn(&["scale", "store=1"])?;
        until("all jobs are up", async || counts(&platform, "api").is_ok_and(|(up, _)| up == 3))
            .await?;
        let ((_, restarts), seconds) = (counts(&platform, "api")?, started.elapsed().as_secs());
        println!("restarts of 3 jobs while their dependency was down for {seconds} s: {restarts}");
        ensure!((1..=1 + seconds / BACKOFF).contains(&restarts), "{}", flynn(&["log"])?);
        flynn(&["delete", "-y"]).map(drop)
    });
}

/// Runs eight clients that each send six requests in a row, and returns how many succeeded.
fn successes(platform: &Platform, url: &str) -> anyhow::Result<usize> {
    let client = |_| {
        let mut curl = platform.node.host.command("curl");
        curl.args(["--silent", "--max-time", "30", "--write-out", "\\nstatus %{http_code}\\n"]);
        curl.args([url; 6]).stdout(Stdio::piped()).spawn()
    };
    let clients = (0..8).map(client).collect::<Result<Vec<_>, _>>()?;
    let mut count = 0;
    for client in clients {
        let output = client.wait_with_output()?.stdout;
        count += String::from_utf8_lossy(&output).matches("status 200").count();
    }
    Ok(count)
}

#[test]
fn a_busy_server_keeps_its_requests_and_is_replaced_only_when_it_deadlocks() {
    on_platform("healing2", async move |platform| {
        let flynn = |args: &[&str]| platform.flynn(&[&["-a", APP], args].concat());
        let service = json!({"name": format!("{APP}-web"), "create": true});
        let port = json!({"port": 8080, "proto": "tcp", "service": service});
        let web = json!({"args": ["/bin/test-apps", "sequential"], "ports": [port], "stop_timeout": 1_000_000_000});
        platform.app(APP, &json!({"web": web})).await?;
        flynn(&["scale", "web=1"])?;
        let url = format!("http://{APP}.{DOMAIN}/");
        until("the app responds", async || platform.fetch(&url).is_ok()).await?;
        let without = successes(&platform, &format!("{url}work"))?;

        // Eight clients delay each check by three seconds, so all checks time out for much longer than four seconds.
        let options = ["--path=/", "--interval=1", "--timeout=1", "--restart-after=4"];
        flynn(&[&["check", "set", "web"], options.as_slice()].concat())?;
        let with = successes(&platform, &format!("{url}work"))?;
        println!("successful requests of 48: {without} without a check, {with} with one");
        let log = flynn(&["log"])?;
        ensure!((without, with) == (48, 48), "{log}");
        ensure!(log.contains("timed out") && counts(&platform, "web")? == (1, 0), "{log}");

        platform.fetch(&format!("{url}deadlock"))?;
        until("the deadlocked job is replaced while visitors keep trying", async || {
            platform.fetch(&url).is_ok() && counts(&platform, "web").is_ok_and(|it| it == (1, 1))
        })
        .await?;
        flynn(&["delete", "-y"]).map(drop)
    });
}
