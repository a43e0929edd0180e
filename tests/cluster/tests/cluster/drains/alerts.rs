//! A crash loop causes one alert and one all-clear, although the worker gets SIGKILL before, between and after them.

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, until};
use serde_json::{Value, json};

use super::receivers::Receivers;

const APP: &str = "crashing";
const FILE: &str = "alerts";
/// Enough rounds of 30 seconds for an all-clear.
const MAX_ROUNDS: usize = 20;

pub(super) async fn a_crash_loop_is_reported_once(
    platform: &Platform,
    receivers: &Receivers,
) -> anyhow::Result<()> {
    let flynn = |args: &[&str]| platform.flynn(&[&["-a", APP], args].concat());
    let statuses = || -> Vec<Value> {
        let text = receivers.read(FILE);
        let messages = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        messages.map(|message| message["status"].clone()).collect()
    };
    platform.app(APP, &json!({"worker": {"args": ["/bin/test-apps", "missing"]}})).await?;
    flynn(&["alert", "add", "--ca", &receivers.path("ca.pem"), &receivers.https_url(FILE)])?;
    kill_worker(platform).await?;
    flynn(&["scale", "--no-wait", "worker=1"])?;
    until("the alert arrives", async || !statuses().is_empty()).await?;

    kill_worker(platform).await?;
    next_round(platform).await?;
    flynn(&["scale", "worker=0"])?;
    kill_worker(platform).await?;
    for _ in 0..MAX_ROUNDS {
        next_round(platform).await?;
        if statuses().len() > 1 {
            break;
        }
    }
    kill_worker(platform).await?;
    next_round(platform).await?;
    ensure!(statuses() == ["firing", "resolved"], "{}", receivers.read(FILE));
    Ok(())
}

/// A kill between sending a message and recording that would repeat it, so this waits for empty queues.
async fn kill_worker(platform: &Platform) -> anyhow::Result<()> {
    queues_are_empty(platform).await?;
    until("a worker is killed", async || {
        platform.node.host.kill_in_jobs("flynn-component", "worker") > 0
    })
    .await
}

/// Waits until the rules were evaluated again, and their messages sent.
async fn next_round(platform: &Platform) -> anyhow::Result<()> {
    let query = format!(
        "SELECT stored_at > '{}' FROM alert_rounds",
        platform.sql("controller", "SELECT now()")?
    );
    let stored = until("a round is stored", async || {
        platform.sql("controller", &query).is_ok_and(|it| it == "t")
    });
    stored.await.with_context(|| platform.node.log())?;
    queues_are_empty(platform).await
}

async fn queues_are_empty(platform: &Platform) -> anyhow::Result<()> {
    let query = "SELECT count(*) FROM alert_deliveries";
    until("the queues are empty", async || {
        platform.sql("controller", query).is_ok_and(|it| it == "0")
    })
    .await
}
