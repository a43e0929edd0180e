//! Preflight checks: shell functions shared with `script/up`, which needs them before anything is built, and then the
//! daemon's own probes.

use std::path::Path;
use std::process::{Output, Stdio};

use anyhow::{Context as _, bail};
use tokio::process::Command;

use super::settings::Settings;

const FUNCTIONS: &str = include_str!("../../../script/preflight.sh");

/// Fails with the first unmet prerequisite and its remedy.
pub(super) async fn run(settings: &Settings, data_dir: &Path) -> anyhow::Result<()> {
    run_script("check_options\ncheck_machine", settings, data_dir).await
}

/// The same for a new host of a cluster, whose router has these HTTP and HTTPS ports.
pub(crate) async fn check_joining_machine(data_dir: &Path, ports: [u16; 2]) -> anyhow::Result<()> {
    let mut settings = Settings::load(data_dir)?;
    settings.http_port.replace_with(Some(ports[0].to_string()));
    settings.https_port.replace_with(Some(ports[1].to_string()));
    run_script("fixed_ports=yes\ncheck_machine", &settings, data_dir).await
}

/// Fails on a machine that has only IPv6. It comes before prompts and before anything that needs the address.
pub(crate) async fn require_ipv4() -> anyhow::Result<()> {
    require_ipv4_in(Path::new("/proc/net")).await
}

async fn require_ipv4_in(proc_net: &Path) -> anyhow::Result<()> {
    let mut bash = Command::new("bash");
    bash.args(["-c", &format!("{FUNCTIONS}\ncheck_ipv4 \"$0\"")]).arg(proc_net);
    let done = bash.stdin(Stdio::null()).output().await;
    require_success(&done.context("cannot start bash")?, "ERROR: ")
}

async fn run_script(checks: &str, settings: &Settings, data_dir: &Path) -> anyhow::Result<()> {
    let script = format!("set -euo pipefail\n{FUNCTIONS}\n{checks}\n");
    let done = Command::new("bash")
        .args(["-c", &script])
        .env("domain", settings.domain.to_string())
        .env("http_port", settings.http_port.to_string())
        .env("https_port", settings.https_port.to_string())
        .env("external_ip", settings.external_ip.to_string())
        .env("data_dir", data_dir)
        .env("program", std::env::current_exe()?)
        .env("purge", crate::data_dir::purge_command(data_dir))
        .stdin(Stdio::null())
        .output()
        .await
        .context("cannot start bash")?;
    require_success(&done, "ERROR: ")?;
    // The probes mount file systems, which must not outlive them.
    let mut probes = Command::new("unshare");
    probes.arg("--mount").arg(std::env::current_exe()?).args(["daemon", "--probe", "--data-dir"]);
    let done = probes.arg(data_dir).stdin(Stdio::null()).output().await;
    require_success(&done.context("cannot start unshare")?, "error: ")
}

fn require_success(done: &Output, error_prefix: &str) -> anyhow::Result<()> {
    if done.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&done.stderr);
    bail!("{}", stderr.trim().trim_start_matches(error_prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_machine_with_only_ipv6_is_refused() {
        const GLOBAL: &str = "20010db8000000000000000000000001 02 40 00 80 eth0\n";
        const LINK_LOCAL: &str = "fe800000000000000000000000000001 02 40 20 80 eth0\n";
        for (ipv4, ipv6, is_refused) in [
            ("127.0.0.1", GLOBAL, true),
            ("169.254.7.7", GLOBAL, true),
            ("10.0.0.2", GLOBAL, false),
            ("127.0.0.1", LINK_LOCAL, false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let routes = format!("Local:\n  |-- {ipv4}\n     /32 host LOCAL\n");
            std::fs::write(dir.path().join("fib_trie"), routes).unwrap();
            std::fs::write(dir.path().join("if_inet6"), ipv6).unwrap();
            let refusal = require_ipv4_in(dir.path()).await.err().map(|error| error.to_string());
            let explains = refusal.map(|text| text.contains("IPv4 is required"));
            assert_eq!(explains, is_refused.then_some(true), "{ipv4} {ipv6}");
        }
    }

    #[tokio::test]
    async fn conflicting_ports_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let mut settings = Settings::load(dir.path()).unwrap();
        settings.external_ip.replace_with(Some("192.0.2.1".to_owned()));
        settings.http_port.replace_with(Some("443".to_owned()));
        let refused = run(&settings, dir.path()).await.unwrap_err().to_string();
        assert_eq!(refused, "--http-port and --https-port are both 443: choose different ports");
    }
}
