//! When another program flushes the firewall, the APIs reject outsiders themselves until the rules are restored.

mod others;

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::ensure;
use cluster_tests::{Platform, on_platform};

/// One endpoint each of the host, discoverd and the router.
const GUARDED: [(u16, &str); 3] = [
    (1113, "/host/status"),
    (1111, "/services/controller/instances"),
    (5000, "/.well-known/status"),
];
/// How long the rules may be missing.
const RESTORED: Duration = Duration::from_secs(5);
/// The status that curl prints without a response.
const NO_RESPONSE: &str = "000";

#[test]
fn outsiders_are_rejected_while_the_firewall_is_down() {
    on_platform("firewall1", async |platform| {
        ensure!(statuses(&platform)? == [NO_RESPONSE; 3], "the ports are open");
        // The rules may come back at any moment, also right after they were removed.
        let mut seen = Vec::new();
        for _ in 0..10 {
            platform.node.success(platform.node.host.command("nft").args(["flush", "ruleset"]))?;
            let removed = Instant::now();
            seen = statuses(&platform)?;
            // Two probes without responses take as long as the daemon's interval, so the next attempt would be as unlucky.
            while seen != [NO_RESPONSE; 3] && statuses(&platform)? != [NO_RESPONSE; 3] {
                ensure!(removed.elapsed() < RESTORED + Duration::from_secs(3), "still open");
            }
            if seen == ["401"; 3] {
                return Ok(());
            }
        }
        anyhow::bail!("outsiders got the statuses {seen:?}")
    });
}

/// The status that a machine beside the host gets from each guarded port.
fn statuses(platform: &Platform) -> anyhow::Result<Vec<String>> {
    let probe = |(port, path): (u16, &str)| {
        let url = format!("http://{}:{port}{path}", platform.node.host.ip);
        let mut curl = Command::new("nsenter");
        curl.args(["--net=/proc/1/ns/net", "curl", "--silent", "--max-time", "0.5"]);
        curl.args(["--output", "/dev/null", "--write-out", "%{http_code}", &url]);
        anyhow::Ok(String::from_utf8(curl.output()?.stdout)?)
    };
    GUARDED.into_iter().map(probe).collect()
}
