//! The dashboard in a real browser, starting from the link that bootstrap prints. The steps are in `tests/browser`.

use std::io::Write as _;
use std::process::Command;

use anyhow::{Context as _, ensure};
use cluster_tests::{binaries, on_platform};
use harness::hosts::Hosts;

const RUNNER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../browser/run.js");

#[test]
fn an_app_is_created_and_changed_in_a_browser() {
    run_steps(&["pages"]);
}

#[test]
fn the_dashboard_works_in_a_browser() {
    run_steps(&[]);
}

/// Runs these steps, or all if there are none.
fn run_steps(steps: &[&str]) {
    on_platform("browsed", async |platform| {
        let modules = std::env::var_os("FLYNN_TEST_NODE_MODULES");
        let modules =
            modules.context("set FLYNN_TEST_NODE_MODULES=$(script/fetch/browser-packages)")?;
        let mut words = platform.bootstrap_output.split_whitespace();
        let link = words.find(|word| word.contains("/setup#")).context("no setup link")?;
        // Chromium runs in the host's network. The steps serve a registry, which builds could not reach there.
        let (host, neighbour) = (&platform.node.host, Hosts::in_sandbox()?.add("registry")?);
        let mut node = Command::new("nsenter");
        node.arg(format!("--target={}", neighbour.init_pid()))
            .args(["--net", "--", "node", RUNNER])
            .args(steps);
        node.env("NODE_PATH", modules).env("SETUP_URL", link);
        node.env("FLYNN_HOST_IP", host.ip.to_string());
        node.env("FLYNN_HOST_PID", host.init_pid().to_string());
        node.env("FLYNN", binaries()?.join("flynn")).env("FLYNN_KEY", platform.key()?);
        node.env("HOME", platform.home()).env("FLYNNRC", platform.home().join("flynnrc"));
        let output = tokio::task::spawn_blocking(move || node.output()).await??;
        // The steps print their durations and measurements.
        std::io::stderr().write_all(&output.stdout)?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    });
}
