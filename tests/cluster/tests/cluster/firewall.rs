//! Another program removes the firewall's rules: the platform refuses strangers itself until they are back.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::ensure;
use cluster_tests::{Platform, on_shared_platform};

/// A part of the API of the host, one of discoverd, and one of the router.
const GUARDED: [(u16, &str); 3] = [
    (1113, "/host/status"),
    (1111, "/services/controller/instances"),
    (5000, "/.well-known/status"),
];
/// How long the rules may be missing.
const RESTORED: Duration = Duration::from_secs(5);
/// What curl prints without an answer.
const NO_ANSWER: &str = "000";

#[test]
fn strangers_are_refused_while_the_firewall_is_down() {
    on_shared_platform(async |platform| {
        ensure!(answers(&platform)? == [NO_ANSWER; 3], "the ports are open");
        // The rules may come back at any moment, also right after they were removed.
        let mut seen = Vec::new();
        for _ in 0..5 {
            platform.node.success(platform.node.host.command("nft").args(["flush", "ruleset"]))?;
            let removed = Instant::now();
            seen = answers(&platform)?;
            while answers(&platform)? != [NO_ANSWER; 3] {
                ensure!(removed.elapsed() < RESTORED + Duration::from_secs(3), "still open");
            }
            if seen == ["401"; 3] {
                return Ok(());
            }
        }
        anyhow::bail!("strangers were answered with {seen:?}")
    });
}

/// The status that a machine beside the host gets from each guarded port.
fn answers(platform: &Platform) -> anyhow::Result<Vec<String>> {
    let ask = |(port, path): (u16, &str)| {
        let url = format!("http://{}:{port}{path}", platform.node.host.ip);
        let mut curl = Command::new("nsenter");
        curl.args(["--net=/proc/1/ns/net", "curl", "--silent", "--max-time", "0.5"]);
        curl.args(["--output", "/dev/null", "--write-out", "%{http_code}", &url]);
        anyhow::Ok(String::from_utf8(curl.output()?.stdout)?)
    };
    GUARDED.into_iter().map(ask).collect()
}
