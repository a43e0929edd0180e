//! Deployments that are canceled under load, or replaced by a push.

use std::process::Stdio;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Load, Platform, on_default_platform, on_platform, until};
use controller_api::{Deployment, Job, JobState};
use serde_json::json;

use crate::examples::{Example, configure_git};

const APP: &str = "canceled";
const RATE: u32 = 100;

fn flynn(platform: &Platform, args: &[&str]) -> anyhow::Result<String> {
    platform.flynn(&[&["-a", APP], args].concat())
}

/// How many jobs of the running deployment's old and new release are in this state.
fn count(platform: &Platform, state: JobState) -> anyhow::Result<Option<(usize, usize)>> {
    let all: Vec<Deployment> = serde_json::from_str(&flynn(platform, &["deployment", "--json"])?)?;
    let Some(running) = all.iter().find(|it| it.finished_at.is_none()) else { return Ok(None) };
    let jobs: Vec<Job> = serde_json::from_str(&flynn(platform, &["ps", "-a", "--json"])?)?;
    let of =
        |release| jobs.iter().filter(|it| it.state == Some(state) && it.release == release).count();
    Ok(Some((of(running.old_release.clone()), of(running.new_release.clone()))))
}

/// Starts a deployment, and cancels it when its jobs in `state` have these counts.
async fn cancel_at(
    platform: &Platform,
    mode: &str,
    state: JobState,
    is_reached: fn(usize, usize) -> bool,
) -> anyhow::Result<()> {
    let mut command =
        platform.flynn_command(&["-a", APP, "env", "set", &format!("MODE={mode}")])?;
    let waiting = command.stderr(Stdio::piped()).spawn()?;
    until("the deployment has come far enough", async || {
        count(platform, state).ok().flatten().is_some_and(|(old, new)| is_reached(old, new))
    })
    .await
    .with_context(|| format!("{mode}: {:?}", flynn(platform, &["ps", "-a"])))?;
    flynn(platform, &["deployment", "cancel"])?;
    let output = waiting.wait_with_output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && error.contains("was canceled"), "{output:?}");
    let jobs: Vec<Job> = serde_json::from_str(&flynn(platform, &["ps", "--json"])?)?;
    ensure!(jobs.iter().filter(|job| job.state == Some(JobState::Up)).count() == 4, "{jobs:?}");
    ensure!(!flynn(platform, &["env"])?.contains("MODE"));
    Ok(())
}

#[test]
fn canceling_under_load_fails_no_request() {
    on_default_platform("cancel1", async |platform| {
        let service =
            json!({"name": format!("{APP}-web"), "create": true, "check": {"type": "tcp"}});
        let port = json!({"port": 8080, "proto": "tcp", "service": service});
        let web = json!({"args": ["/bin/test-apps", "webapp"], "ports": [port]});
        platform.app(APP, &json!({"web": web})).await?;
        flynn(&platform, &["scale", "web=4"])?;
        let host = format!("{APP}.{DOMAIN}");
        until("the app responds", async || platform.fetch(&format!("http://{host}/")).is_ok())
            .await?;

        let load = Load::at_rate(&host, RATE);
        let canceled = async {
            // The new jobs never listen.
            cancel_at(&platform, "deaf", JobState::Starting, |_, new| new == 4).await?;
            // They serve beside the old ones.
            cancel_at(&platform, "healthy", JobState::Up, |_, new| new > 0).await?;
            // They have replaced some, which have to start again.
            flynn(&platform, &["deployment", "strategy", "one-by-one"])?;
            cancel_at(&platform, "healthy", JobState::Up, |old, _| old < 4).await
        };
        let canceled = canceled.await;
        let report = load.stop()?;
        canceled?;
        println!("{} requests, {:.0} per second", report.succeeded, report.rate());
        ensure!(report.failed.is_empty() && report.succeeded > RATE as usize, "{report:?}");
        flynn(&platform, &["delete", "-y"]).map(drop)
    });
}

#[test]
fn a_push_replaces_the_stuck_deployment_of_the_previous_one() {
    on_platform("replacep1", async |platform| {
        configure_git(&platform)?;
        let app = Example::with_app_name(&platform, "procfile", APP)?;
        app.push_files(&platform, &[("version", "1")])?;
        std::fs::write(app.dir().join("Procfile"), "web: sleep 1000")?;
        app.git(&platform, &["commit", "-q", "-a", "-m", "Never listen"])?;
        let mut push = app.command(&platform, "git", &["push", "flynn", "main"]);
        let stuck = push.stderr(Stdio::piped()).spawn()?;
        until("the deployment has started", async || {
            count(&platform, JobState::Starting).ok().flatten().is_some()
        })
        .await?;
        // It is larger than git's buffer, so git sends it in chunks.
        let large = String::from_iter((0..80_000).map(|_| kit_ids::AppId::random().to_string()));
        let files = [("Procfile", "web: perl web.pl"), ("version", "3"), ("large", &large)];
        let output = app.push_files(&platform, &files)?;
        ensure!(
            output.contains("Waiting for another push")
                && output.contains("Canceled the deployment of v2"),
            "{output}"
        );
        let stuck = stuck.wait_with_output()?;
        let error = String::from_utf8_lossy(&stuck.stderr);
        ensure!(!stuck.status.success() && error.contains("was replaced"), "{error}");
        ensure!(app.flynn(&platform, &["run", "cat", "version"])? == "3");
        let head = app.git(&platform, &["rev-parse", "HEAD"])?;
        ensure!(app.git(&platform, &["ls-remote", "flynn", "main"])?.starts_with(head.trim()));
        Ok(())
    });
}
