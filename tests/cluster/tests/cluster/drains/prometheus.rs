//! Prometheus scrapes the controller through the router, with the configuration from the manual.

use std::fs::{self, File};

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform, until};
use serde_json::{Value, json};

use super::faults::APP;
use super::receivers::Receivers;

pub(super) async fn scrapes_the_controller(
    platform: &Platform,
    receivers: &Receivers,
) -> anyhow::Result<()> {
    let controller = format!("controller.{DOMAIN}");
    // JSON is valid YAML.
    let config = json!({"global": {"scrape_interval": "3s"}, "scrape_configs": [{
        "job_name": "flynn",
        "scheme": "https",
        "authorization": {"credentials_file": "flynn-token"},
        "tls_config": {"ca_file": "flynn-ca.pem"},
        "static_configs": [{"targets": [controller]}],
    }]});
    for (name, text) in [
        ("prometheus.yml", config.to_string()),
        ("flynn-token", platform.flynn(&["token", "create", "prometheus", "--role", "viewer"])?),
        ("flynn-ca.pem", platform.fetch(&format!("http://{controller}/ca-cert"))?),
        ("hosts", format!("{} {controller}\n", platform.node.host.ip)),
    ] {
        fs::write(receivers.path(name), text)?;
    }
    // The host has its own mount namespace.
    receivers.host.run(&["mount", "--bind", &receivers.path("hosts"), "/etc/hosts"])?;
    let address = format!("{}:9090", receivers.host.ip);
    let args = [
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=tsdb",
        "--web.listen-address",
        &address,
    ];
    receivers.start(receivers.prometheus.join("usr/bin/prometheus"), &args)?;
    platform.flynn(&["-a", APP, "scale", "worker=1"])?;

    let get =
        |path: &str| platform.fetch(&format!("http://{address}/api/v1/{path}")).unwrap_or_default();
    let mut series = Vec::new();
    let scraped = until("Prometheus has the worker's memory", async || {
        let response: Value =
            serde_json::from_str(&get("query?query=flynn_process_memory_bytes%3E0"))
                .unwrap_or_default();
        series = response["data"]["result"].as_array().cloned().unwrap_or_default();
        series.iter().any(|it| it["metric"]["process_type"] == "worker")
    });
    scraped.await.with_context(|| get("targets") + &receivers.log())?;
    ensure!(
        series.iter().all(|it| it["metric"]["app"] == APP),
        "a viewer sees system apps: {series:?}"
    );

    let mut scrape = String::new();
    let complete = until("a scrape has hosts, routes and drains", async || {
        scrape = platform.flynn(&["metrics", "scrape"]).unwrap_or_default();
        let names = [
            "flynn_host_up{",
            "flynn_http_request_duration_seconds_bucket{",
            "flynn_drain_lag_lines{",
        ];
        names.iter().all(|name| scrape.contains(name))
    });
    complete.await.with_context(|| scrape.clone())?;
    fs::write(receivers.path("scrape"), scrape)?;
    let mut promtool = receivers.host.command(receivers.prometheus.join("usr/bin/promtool"));
    let checked = promtool
        .args(["check", "metrics"])
        .stdin(File::open(receivers.path("scrape"))?)
        .output()?;
    ensure!(checked.status.success() && checked.stderr.is_empty(), "{checked:?}");
    Ok(())
}
