//! The restored cluster is held at first, and has the original's settings of system apps.

use anyhow::ensure;
use cluster_tests::Platform;

use super::{APP, SITE};

pub(super) fn change_settings(platform: &Platform) -> anyhow::Result<()> {
    platform.flynn(&["-a", "mariadb", "limit", "set", "mariadb", "memory=2G"])?;
    platform.flynn(&["-a", "dashboard", "scale", "web=3"]).map(drop)
}

/// `had_bucket` says whether the original kept its blobs in one.
pub(super) fn check_and_release(platform: &Platform, had_bucket: bool) -> anyhow::Result<()> {
    let output = &platform.bootstrap_output;
    ensure!(output.contains("This copy is held"), "{output}");
    ensure!(output.contains("flynn cluster blobs move") == had_bucket, "{output}");
    for (args, expected) in [
        (&["-a", "mariadb", "limit"][..], "memory=2GB"),
        (&["-a", "dashboard", "scale"], "web=3"),
        (&["-a", APP, "scale"], "worker=1"),
        (&["cluster", "hold", "--json"], "true"),
    ] {
        let shown = platform.flynn(args)?;
        ensure!(shown.contains(expected), "{args:?}: {shown}");
    }
    for args in [
        &["-a", APP, "scale", "web=2"][..],
        &["-a", APP, "env", "set", "A=b"],
        &["-a", APP, "run", "true"],
        &["cluster", "doctor"],
    ] {
        let done = platform.flynn_command(args)?.output()?;
        let text = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        ensure!(!done.status.success() && text.contains("is a held copy"), "{args:?}: {text}");
    }
    let export = platform.home().join("held.tar");
    platform.flynn(&["-a", APP, "export", "-f", &export.to_string_lossy()])?;
    // The scheduler has started the rest of the platform, so it has had the time to start these too.
    for app in [APP, SITE] {
        let jobs = platform.flynn(&["-a", app, "ps"])?;
        ensure!(!jobs.contains("web") && !jobs.contains("worker"), "{jobs}");
    }
    platform.flynn(&["cluster", "hold", "release"]).map(drop)
}
