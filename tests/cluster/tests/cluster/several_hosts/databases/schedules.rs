//! Faults that each hit a schedule at a due time.

use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use cluster_tests::{Cluster, DOMAIN, History, until};
use controller_api::RunState;
use serde_json::json;

use super::{PRIMARY, host_with_role, recover};
use crate::several_hosts::recovery::{find_host, logs};
use crate::several_hosts::schedules::{self, APP, Minutely};

const RECEIVER: &str = "alarms";

/// No due time runs twice, each missed one is in the history, and an alert is delivered.
pub(crate) async fn survive_faults(cluster: &mut Cluster, history: &History) -> anyhow::Result<()> {
    let minutely = Minutely::start(cluster, 15).await?;
    add_alert_channel(cluster).await?;

    // Workers poll every second, so one of them is now about to start the job, or has just done so.
    until_next_minute(Duration::from_millis(700)).await;
    signal_all(cluster, "worker", libc::SIGKILL)?;
    tokio::time::sleep(Duration::from_secs(45)).await;

    // No worker acts for two due times, and a time limit passes without a client, worker or original controller.
    let limited = ["-a", APP, "run", "-d", "--time-limit", "5s", "/bin/test-apps", "signal"];
    cluster.platform.flynn(&limited)?;
    signal_all(cluster, "worker", libc::SIGSTOP)?;
    signal_all(cluster, "controller", libc::SIGKILL)?;
    until_next_minute(Duration::ZERO).await;
    until_next_minute(Duration::from_secs(5)).await;
    let jobs = schedules::jobs(cluster)?;
    ensure!(
        jobs.iter().any(|job| job.exit_status == Some(host_api::TIME_LIMIT_STATUS)),
        "{jobs:#?}"
    );
    signal_all(cluster, "worker", libc::SIGKILL)?;

    until_next_minute(Duration::from_millis(700)).await;
    let index = find_host(cluster, |node| Ok(!node.host.processes("worker").is_empty()))?;
    cluster.network.partition(&[&cluster.nodes().nth(index).context("no host")?.host.id])?;
    until_next_minute(Duration::from_secs(10)).await;
    cluster.network.heal()?;
    recover(cluster, history, "a worker's host was partitioned").await?;

    let primary = host_with_role(cluster, PRIMARY)?;
    until_next_minute(Duration::from_millis(700)).await;
    cluster.node_mut(primary)?.turn_off()?;
    history.until_written().await.with_context(|| logs(cluster))?;
    cluster.node_mut(primary)?.start_daemon().await?;
    recover(cluster, history, "the database failed over").await?;
    ensure!(host_with_role(cluster, PRIMARY)? != primary, "there was no failover");
    until_next_minute(Duration::from_secs(2)).await;

    let runs = minutely.check(cluster).await?;
    let count = |state| runs.iter().filter(|run| run.state == state).count();
    ensure!(count(RunState::Succeeded) >= 2 && count(RunState::Missed) >= 1, "{runs:#?}");
    let received = cluster.platform.flynn(&["-a", RECEIVER, "log", "--since", "1h"])?;
    ensure!(received.contains(r#""kind":"schedule-missed""#), "{received}");
    Ok(())
}

/// Sends the app's alerts to another app, which prints them.
async fn add_alert_channel(cluster: &Cluster) -> anyhow::Result<()> {
    let service = json!({"name": "alarms-web", "create": true, "check": {"type": "tcp"}});
    let port = json!({"port": 8080, "proto": "tcp", "service": service});
    let web = json!({"args": ["/bin/test-apps", "print-bodies"], "ports": [port]});
    cluster.platform.app(RECEIVER, &json!({ "web": web })).await?;
    cluster.platform.flynn(&["-a", RECEIVER, "scale", "web=1"])?;
    let url = format!("http://{RECEIVER}.{DOMAIN}/");
    until("the receiver responds", async || cluster.platform.fetch(&url).is_ok()).await?;
    cluster.platform.flynn(&["-a", APP, "alert", "add", &url]).map(drop)
}

/// Returns `offset` after the next full minute.
async fn until_next_minute(offset: Duration) {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let next = Duration::from_secs(now.as_secs() / 60 * 60 + 60);
    tokio::time::sleep(next + offset - now).await;
}

fn signal_all(cluster: &Cluster, process: &str, signal: libc::c_int) -> anyhow::Result<()> {
    let pids: Vec<i32> = cluster.nodes().flat_map(|node| node.host.processes(process)).collect();
    ensure!(!pids.is_empty(), "no {process} runs");
    harness::faults::signal_all(&pids, signal);
    Ok(())
}
