//! What the frameworks' generators write deploys unchanged. Each test runs a group of `script/test-frameworks`.

use std::path::Path;
use std::process::Stdio;

use anyhow::ensure;
use cluster_tests::{binaries, on_platform};

use crate::examples::configure_git;

#[test]
fn react_frameworks_deploy() {
    run_group("react");
}

#[test]
fn node_servers_deploy() {
    run_group("node");
}

#[test]
fn static_sites_deploy() {
    run_group("static");
}

#[test]
fn python_frameworks_deploy() {
    run_group("python");
}

#[test]
fn other_languages_deploy() {
    run_group("other");
}

fn run_group(group: &str) {
    on_platform(&format!("fw{group}"), async |platform| {
        configure_git(&platform)?;
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../script/test-frameworks");
        let mut command = platform.node.host.command(script);
        command.arg(group).stdin(Stdio::null());
        command.env("PATH", format!("{}:{}", binaries()?.display(), std::env::var("PATH")?));
        command.env("HOME", platform.home()).env("FLYNNRC", platform.home().join("flynnrc"));
        // This variable would override the CA that `flynn cluster add` configured for git.
        command.env_remove("GIT_SSL_CAINFO");
        // The report goes straight to the scenario's log, which keeps it if the scenario is killed.
        let status = command.status()?;
        ensure!(status.success(), "script/test-frameworks {group} failed: {status}");
        Ok(())
    });
}
