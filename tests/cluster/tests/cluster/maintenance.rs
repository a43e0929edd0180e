//! Maintenance mode under load: no request is dropped while it is switched, and none fails once `off` has returned.

use anyhow::ensure;
use cluster_tests::{DOMAIN, Load, LoadReport, Platform, on_platform, until};
use serde_json::json;

const APP: &str = "closed";
const PAGE: &str = "<h1>Back at noon</h1>";
/// The load, in requests per second.
const RATE: u32 = 200;

#[test]
fn maintenance_mode_is_switched_without_a_dropped_request() {
    on_platform("maintena1", async |platform| {
        let host = start_app(&platform).await?;
        let flynn = |args: &[&str]| platform.flynn(&[&["-a", APP], args].concat());
        let file = platform.home().join("maintenance.html");
        std::fs::write(&file, PAGE)?;

        let throughout = Load::at_rate(&host, RATE);
        flynn(&["maintenance", "on", "--page", &file.to_string_lossy()])?;
        let during = measure(&host).await?;
        ensure!(during.succeeded == 0 && !during.failed.is_empty(), "{during:?}");
        let mut curl = platform.node.host.command("curl");
        let page = curl.args(["--silent", &format!("http://{host}/")]).output()?.stdout;
        ensure!(page == PAGE.as_bytes(), "{}", String::from_utf8_lossy(&page));

        flynn(&["maintenance", "off"])?;
        let after = measure(&host).await?;
        ensure!(after.succeeded > 0 && after.failed.is_empty(), "{after:?}");
        let all = throughout.stop()?;
        let (pages, dropped): (Vec<_>, Vec<_>) =
            all.failed.iter().partition(|failure| failure.contains("\r\nRetry-After: 60\r\n"));
        ensure!(dropped.is_empty(), "neither the app's response nor the page: {dropped:?}");
        println!("{:.0} requests/s: {} served, {} pages", all.rate(), all.succeeded, pages.len());
        flynn(&["delete", "--yes"]).map(drop)
    });
}

/// Returns the app's domain.
async fn start_app(platform: &Platform) -> anyhow::Result<String> {
    let port = json!({"port": 8080, "proto": "tcp", "service": {
        "name": "closed-web", "create": true, "check": {"type": "tcp"}}});
    let web = json!({"args": ["/bin/test-apps", "hello"], "ports": [port]});
    platform.app(APP, &json!({ "web": web })).await?;
    platform.flynn(&["-a", APP, "scale", "web=1"])?;
    let host = format!("{APP}.{DOMAIN}");
    until("the app responds", async || platform.fetch(&format!("http://{host}/")).is_ok()).await?;
    Ok(host)
}

/// Two seconds of requests, beginning now.
async fn measure(host: &str) -> anyhow::Result<LoadReport> {
    let load = Load::at_rate(host, RATE);
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    load.stop()
}
