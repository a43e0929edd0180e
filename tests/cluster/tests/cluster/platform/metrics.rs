//! A stage that restarts the router and the log aggregator: the request counter stays exact, jobs report their usage,
//! and a deployment reports its requests.

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Load, Platform, until};
use controller_api::{Deployment, META_APP_NAME};
use serde_json::json;

const APP: &str = "counted";

pub(super) async fn requests_and_usage_are_counted(platform: &Platform) -> anyhow::Result<()> {
    let flynn = |args: &[&str]| platform.flynn(&[&["-a", APP], args].concat());
    let port = json!({"port": 8080, "proto": "tcp", "service": {
        "name": format!("{APP}-web"), "create": true, "check": {"type": "tcp"}}});
    let web = json!({"args": ["/bin/test-apps", "webapp"], "ports": [port]});
    let limit = json!({"memory": {"request": 32 << 20, "limit": 32 << 20}});
    let hungry = json!({"args": ["/bin/test-apps", "oom"], "resources": limit});
    platform.app(APP, &json!({"web": web, "hungry": hungry})).await?;
    flynn(&["scale", "web=1"])?;
    let host = format!("{APP}.{DOMAIN}");
    until("the app responds", async || platform.fetch(&format!("http://{host}/")).is_ok()).await?;

    let load = Load::at_rate(&host, 100);
    let under_load = async {
        let reported = deploy(platform)?;
        restart(platform, "router").await?;
        until("the router is back", async || flynn(&["ps"]).is_ok()).await?;
        anyhow::Ok(reported)
    };
    let (reported, report) = (under_load.await, load.stop()?);
    let (reported, sent) = (reported?, report.succeeded as u64 + 1);
    ensure!(reported < sent, "{reported} of {sent} requests were during the deployment");
    let counted = || value(platform, "flynn_http_requests_total", "status=\"2xx\"");
    let is_exact = async || counted() == Some(sent as f64);
    let exact = until("the counter equals the responses", is_exact).await;
    exact.with_context(|| format!("{:?} of {sent} were counted", counted()))?;

    flynn(&["scale", "--no-wait", "hungry=1"])?;
    let expected = [
        ("flynn_process_oom_kills_total", "\"hungry\""),
        ("flynn_process_restarts_total", "\"hungry\""),
        ("flynn_process_cpu_seconds_total", "\"web\""),
        ("flynn_process_memory_bytes", "\"web\""),
    ];
    for (metric, process) in expected {
        until(metric, async || value(platform, metric, process) > Some(0.0)).await?;
    }
    flynn(&["scale", "--no-wait", "hungry=0"])?;
    // The deployment stopped a job, which is not a restart.
    let restarts = || value(platform, "flynn_process_restarts_total", "\"web\"");
    until("web has no restarts", async || restarts() == Some(0.0)).await?;

    // The first router's requests are now only in the blob store.
    restart(platform, "logaggregator").await?;
    flynn(&["route", "add", "http", "--service", &format!("{APP}-web"), &format!("new.{DOMAIN}")])?;
    until("the new route responds", async || {
        platform.fetch(&format!("http://new.{DOMAIN}/")).is_ok()
    })
    .await?;
    let is_exact = async || counted() == Some(sent as f64 + 1.0);
    let exact = until("the new aggregator continues the counter", is_exact).await;
    exact.with_context(|| format!("{:?} of {sent} + 1 were counted", counted()))?;
    flynn(&["delete", "-y"]).map(drop)
}

/// Returns the number of requests that the deployment reported. It reports none, or hanging ones, if an
/// overloaded machine delays the router, so there are several attempts.
fn deploy(platform: &Platform) -> anyhow::Result<u64> {
    for attempt in 0..5 {
        let variable = format!("ATTEMPT={attempt}");
        let done = platform.flynn_command(&["-a", APP, "env", "set", &variable])?.output()?;
        let printed = String::from_utf8_lossy(&done.stderr);
        ensure!(done.status.success(), "{printed}");
        let listed = platform.flynn(&["-a", APP, "deployment", "--json"])?;
        let requests = serde_json::from_str::<Vec<Deployment>>(&listed)?[0].requests;
        let Some(requests) = requests.filter(|it| it.incomplete == 0) else { continue };
        let sentence = requests.sentence().context("no request was counted")?;
        ensure!(sentence.ends_with(", 0 failed") && printed.contains(&sentence), "{printed}");
        let table = platform.flynn(&["-a", APP, "deployment"])?;
        let row: Vec<_> = table.lines().nth(1).unwrap_or_default().split_whitespace().collect();
        ensure!(row.ends_with(&[&requests.total.to_string(), "0", "0"]), "{table}");
        return Ok(requests.total);
    }
    anyhow::bail!("no deployment reported its requests\n{}", platform.node.log())
}

/// Sends SIGTERM to the app's only job, and waits until its host has replaced it.
async fn restart(platform: &Platform, app: &str) -> anyhow::Result<()> {
    let job = async || {
        let mut jobs = platform.node.client.active_jobs().await.ok()?.into_iter();
        jobs.find(|(_, active)| active.job.meta(META_APP_NAME) == Some(app)).map(|(id, _)| id)
    };
    let old = job().await.with_context(|| format!("{app} has no job"))?;
    platform.node.client.signal_job(&old, libc::SIGTERM).await?;
    until("the job is replaced", async || job().await.is_some_and(|new| new != old)).await
}

/// The sum of the app's samples that contain `label`; `None` if there are none.
fn value(platform: &Platform, metric: &str, label: &str) -> Option<f64> {
    let text = platform.flynn(&["metrics", "scrape"]).ok()?;
    let parts = [&format!("{metric}{{"), &format!("app=\"{APP}\""), label];
    let lines = text.lines().filter(|line| parts.iter().all(|part| line.contains(part)));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).reduce(|a, b| a + b)
}
