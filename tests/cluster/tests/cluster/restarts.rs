//! `flynn restart` under load.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use anyhow::ensure;
use cluster_tests::{DOMAIN, Load, Platform, TIMEOUT, on_platform, until};
use controller_api::Job;
use serde_json::json;

const APP: &str = "restarted";
const RATE: u32 = 200;
/// A request that is still open long after its job's replacement is up, and its stop timeout has passed. The job exits
/// at once on SIGTERM.
const SLOW: &str = "/slow/18000";

/// The IDs of the running jobs, by name.
fn jobs(platform: &Platform) -> anyhow::Result<BTreeMap<String, String>> {
    let jobs: Vec<Job> = serde_json::from_str(&platform.flynn(&["-a", APP, "ps", "--json"])?)?;
    Ok(jobs.into_iter().filter_map(|job| Some((job.name, job.id?.to_string()))).collect())
}

#[test]
fn a_restart_under_load_fails_no_request() {
    on_platform("restarts1", async |platform| {
        let flynn = |args: &[&str]| platform.flynn(&[&["-a", APP], args].concat());
        let service = json!({"name": format!("{APP}-web"), "create": true});
        let port = json!({"port": 8080, "proto": "tcp", "service": service});
        let args = ["/bin/test-apps", "webapp"];
        let web = json!({"args": args, "ports": [port], "stop_timeout": 2_000_000_000});
        let types = json!({"web": web, "worker": {"args": args}});
        platform.app(APP, &types).await?;
        flynn(&["check", "set", "web", "--path", "/"])?;
        flynn(&["scale", "web=2", "worker=1"])?;
        let host = format!("{APP}.{DOMAIN}");
        until("the app responds", async || platform.fetch(&format!("http://{host}/")).is_ok())
            .await?;
        let before = jobs(&platform)?;
        ensure!(before.keys().eq(["web.1", "web.2", "worker.1"]), "{before:?}");

        let load = Load::at_rate(&host, RATE);
        let mut slow = TcpStream::connect(("127.0.0.1", 80))?;
        slow.set_read_timeout(Some(TIMEOUT))?;
        write!(slow, "GET {SLOW} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")?;
        let restarted = flynn(&["restart", "web"]);
        let mut response = String::new();
        let read = slow.read_to_string(&mut response);
        let report = load.stop()?;
        restarted?;
        println!("{} requests, {:.0} per second", report.succeeded, report.rate());
        ensure!(report.failed.is_empty() && report.succeeded > RATE as usize, "{report:?}");
        ensure!(response.starts_with("HTTP/1.1 200 "), "{read:?}: {response}");

        let after = jobs(&platform)?;
        let changed = before.keys().filter(|name| after.get(*name) != before.get(*name));
        ensure!(after.keys().eq(before.keys()) && changed.eq(["web.1", "web.2"]), "{after:?}");
        let on_host = platform.node.client.job(&after["web.2"].parse()?).await?;
        ensure!(on_host.job.meta(controller_api::META_NAME) == Some("web.2"), "{on_host:?}");

        flynn(&["kill", "web", "worker.1"])?;
        until("the killed jobs are replaced under their names", async || {
            let now = jobs(&platform).unwrap_or_default();
            now.keys().eq(after.keys()) && now.iter().all(|(name, id)| after[name] != *id)
        })
        .await?;
        flynn(&["delete", "-y"]).map(drop)
    });
}
