//! Drains to a receiver that runs as an app, and to real servers outside the cluster, which also scrape metrics and
//! receive alerts.

mod alerts;
mod faults;
mod prometheus;
mod receivers;

use std::io::Write as _;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, on_platform, until};
use serde_json::{Value, json};

use self::receivers::Receivers;

const SENDER: &str = "drained";
const RECEIVER: &str = "log-store";

#[test]
fn a_drain_delivers_output_and_events_to_another_app() {
    on_platform("drains1", async |platform| {
        let port = json!({"port": 8080, "proto": "tcp", "service": {
            "name": "log-store-web", "create": true, "check": {"type": "tcp"}}});
        let web = json!({"args": ["/bin/test-apps", "print-bodies"], "ports": [port]});
        platform.app(RECEIVER, &json!({ "web": web })).await?;
        platform.flynn(&["-a", RECEIVER, "scale", "web=1"])?;
        let url = format!("http://{RECEIVER}.{DOMAIN}/");
        until("the receiver responds", async || platform.fetch(&url).is_ok()).await?;

        let flynn = |args: &[&str]| platform.flynn(&[&["-a", SENDER], args].concat());
        platform.app(SENDER, &json!({"worker": {"args": ["/bin/test-apps", "printer"]}})).await?;
        flynn(&["drain", "add", &url])?;
        flynn(&["scale", "worker=1"])?;
        let mut log = String::new();
        let received = until("the receiver has the job's output and its event", async || {
            log = platform.flynn(&["-a", RECEIVER, "log", "--raw-output"]).unwrap_or_default();
            log.contains(" host app worker.1 - I like to print")
                && log.contains(" host flynn controller - worker.1 (v1) is up")
        });
        received.await.context(log)?;
        let mut drains = Value::Null;
        let counted = until("the status counts the lines", async || {
            let listed = flynn(&["drain", "--json"]).unwrap_or_default();
            drains = serde_json::from_str(&listed).unwrap_or_default();
            drains[0]["status"]["sent_lines"].as_u64() >= Some(2)
        });
        counted.await.with_context(|| drains.to_string())?;
        ensure!(drains[0]["status"]["dropped_lines"] == 0, "{drains}");
        flynn(&["delete", "--yes"])?;
        platform.flynn(&["-a", RECEIVER, "delete", "--yes"]).map(drop)
    });
}

#[test]
fn logs_and_metrics_reach_real_servers() {
    let Some(receivers) = Receivers::new().unwrap() else {
        let line = "\nskipped: logs_and_metrics_reach_real_servers: no rsyslog or Prometheus\n";
        return std::io::stderr().write_all(line.as_bytes()).unwrap();
    };
    on_platform("shipping", async |mut platform| {
        platform.flynn(&["cluster", "egress", "allow", &receivers.host.ip.to_string()])?;
        receivers.start_log_servers()?;
        faults::no_line_is_lost_over_https(&mut platform, &receivers).await?;
        prometheus::scrapes_the_controller(&platform, &receivers).await?;
        // An all-clear takes five minutes.
        alerts::a_crash_loop_is_reported_once(&platform, &receivers).await
    });
}
