//! Deployments under load: a good one drops no request, a bad one reports its cause and leaves the old release serving,
//! and a killed worker does not abort one.

mod data;
mod only_job;
mod traffic;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform, on_default_platform, until};
use serde_json::json;

use traffic::Traffic;

const APP: &str = "page";
/// The number of zero-downtime deployments; `DEPLOYS` overrides it.
const DEPLOYS: usize = 3;
/// The deployment timeout in seconds, for deployments that must time out.
const TIMEOUT: &str = "15";

/// The zero-downtime strategies, used in turn.
const STRATEGIES: [&str; 3] = ["all-at-once", "one-by-one", "in-batches"];
/// Apps of the platform, which are deployed like any other.
const SYSTEM_APPS: [&str; 4] = ["logaggregator", "blobstore", "scheduler", "controller"];

/// Each failure mode of the app and the error that its deployment must report.
const FAILURES: [(&str, &str); 3] = [
    ("crash", "web job failed to start: it exited with status 3"),
    ("deaf", "nothing listens on port 8080 yet; the process is running"),
    ("broken", "its health check GET / on port 8080 returned status 500; expected 200"),
];

#[test]
fn deploys_drop_nothing() {
    on_default_platform("deploys", async |platform| {
        start_app(&platform).await?;
        deploys_have_no_downtime(&platform).await?;
        roll_back_and_delete_release(&platform).await
    });
}

#[test]
fn deploys_report_failures_and_survive_a_killed_worker() {
    on_default_platform("faildeploy", async |platform| {
        start_app(&platform).await?;
        set_strategy(&platform, STRATEGIES[0])?;
        failed_deploys_report_the_cause(&platform).await?;
        scaling_during_a_deploy_is_kept(&platform).await?;
        platform.flynn(&["-a", APP, "check", "unset", "web"])?;
        // Without an HTTP check, jobs must stay up for some seconds, which also leaves time to kill the worker.
        deploy_fails(&platform, "crash-later", "web job did not stay up: it exited with status 4")
            .await?;
        a_killed_worker_is_replaced(&platform).await?;
        data::volume_outlives_releases_and_its_app(&platform).await?;
        the_platform_deploys_itself(&platform).await
    });
}

async fn start_app(platform: &Platform) -> anyhow::Result<()> {
    let check = json!({"type": "http", "path": "/", "interval": 1_000_000_000_u64});
    let port = json!({"port": 8080, "proto": "tcp", "service": {
        "name": "page-web", "create": true, "check": check}});
    let web = json!({"args": ["/bin/test-apps", "webapp"], "ports": [port], "service": "page-web"});
    platform.app(APP, &json!({ "web": web })).await?;
    platform.flynn(&["-a", APP, "scale", "web=3"])?;
    let page = format!("http://{APP}.{DOMAIN}/");
    until("the app responds", async || platform.fetch(&page).is_ok()).await
}

/// Runs `flynn` without blocking the runtime. Returns its stdout and stderr, and whether it succeeded.
async fn flynn(platform: &Platform, args: &[&str]) -> anyhow::Result<(String, bool)> {
    let mut command = platform.flynn_command(&[&["-a", APP], args].concat())?;
    let done = tokio::task::spawn_blocking(move || command.output()).await??;
    let output = [done.stdout, done.stderr].concat();
    Ok((String::from_utf8_lossy(&output).into_owned(), done.status.success()))
}

async fn set(platform: &Platform, variable: &str) -> anyhow::Result<()> {
    let (output, succeeded) = flynn(platform, &["env", "set", variable]).await?;
    ensure!(succeeded, "{variable}: {output}\n{}", platform.node.log());
    Ok(())
}

fn set_strategy(platform: &Platform, strategy: &str) -> anyhow::Result<()> {
    platform.flynn(&["-a", APP, "deployment", "strategy", strategy]).map(drop)
}

async fn serving_release(platform: &Platform) -> anyhow::Result<String> {
    let page = platform.fetch(&format!("http://{APP}.{DOMAIN}/"))?;
    page.split_whitespace().last().map(str::to_owned).context("no release on the page")
}

/// Waits for the old jobs to exit, which a deployment does not.
async fn wait_until_replaced(platform: &Platform, release: &str) -> anyhow::Result<()> {
    until("no old job is left", async || {
        let listed = platform.flynn(&["-a", APP, "ps", "-a"]).unwrap_or_default();
        !listed.lines().any(|line| line.contains(release) && !line.contains(" down "))
    })
    .await?;
    let now = serving_release(platform).await?;
    ensure!(now != release, "the page is still {release}");
    Ok(())
}

async fn deploys_have_no_downtime(platform: &Platform) -> anyhow::Result<()> {
    let deploys: usize = std::env::var("DEPLOYS").map_or(Ok(DEPLOYS), |text| text.parse())?;
    let traffic = Traffic::start(&format!("{APP}.{DOMAIN}"));
    traffic.settled().await;
    for number in 0..deploys {
        set_strategy(platform, STRATEGIES[number % STRATEGIES.len()])?;
        let before = serving_release(platform).await?;
        set(platform, &format!("ROUND={number}")).await?;
        wait_until_replaced(platform, &before).await?;
    }
    let report = traffic.stop()?;
    ensure!(report.failed.is_empty(), "{report}\n{}", platform.node.log());
    ensure!(report.requests > 1000 && report.slow > 20 && report.messages > 200, "{report}");
    ensure!(report.reopened > 0, "no socket was on a job that ended: {report}");
    let (listed, _) = flynn(platform, &["deployment"]).await?;
    let complete = listed.lines().filter(|line| line.contains("complete")).count();
    ensure!(complete > deploys, "{listed}");
    Ok(())
}

async fn roll_back_and_delete_release(platform: &Platform) -> anyhow::Result<()> {
    set_strategy(platform, STRATEGIES[0])?;
    let before = serving_release(platform).await?;
    let (output, succeeded) = flynn(platform, &["release", "rollback", "-y"]).await?;
    ensure!(succeeded && output.contains("Successfully rolled back to release"), "{output}");
    wait_until_replaced(platform, &before).await?;
    let (output, succeeded) = flynn(platform, &["release", "delete", "-y", &before]).await?;
    let gone = format!("Deleted release {before} (deleted 0 files)");
    ensure!(succeeded && output.contains(&gone), "{output}");
    let (listed, _) = flynn(platform, &["release", "-q"]).await?;
    ensure!(!listed.contains(&before), "{listed}");
    let current = serving_release(platform).await?;
    let (output, succeeded) = flynn(platform, &["release", "delete", "-y", &current]).await?;
    let refusal = "error: cannot delete current app release";
    ensure!(!succeeded && output.contains(refusal), "{output}");
    Ok(())
}

async fn deploy_fails(platform: &Platform, mode: &str, reason: &str) -> anyhow::Result<()> {
    let before = serving_release(platform).await?;
    let (output, succeeded) = flynn(platform, &["env", "set", &format!("MODE={mode}")]).await?;
    ensure!(!succeeded && output.contains(reason), "{mode}: {output}\n{}", platform.node.log());
    until("the old release alone responds", async || {
        let listed = platform.flynn(&["-a", APP, "ps"]).unwrap_or_default();
        listed.lines().filter(|line| line.contains(" up ")).count() == 3
            && serving_release(platform).await.is_ok_and(|release| release == before)
    })
    .await
}

async fn failed_deploys_report_the_cause(platform: &Platform) -> anyhow::Result<()> {
    platform.flynn(&["-a", APP, "deployment", "timeout", TIMEOUT])?;
    for (mode, reason) in FAILURES {
        deploy_fails(platform, mode, reason).await?;
    }
    let (listed, _) = flynn(platform, &["deployment"]).await?;
    let failed = listed.lines().filter(|line| line.contains("failed")).count();
    ensure!(failed == FAILURES.len(), "{listed}");
    Ok(())
}

/// Scales up and down while a deployment waits for a job that never becomes healthy.
async fn scaling_during_a_deploy_is_kept(platform: &Platform) -> anyhow::Result<()> {
    for web in [4, 1, 3] {
        let scaled = async {
            until("the deployment waits", async || {
                let listed = platform.flynn(&["-a", APP, "ps", "-a"]).unwrap_or_default();
                listed.contains(" starting ")
            })
            .await?;
            flynn(platform, &["scale", &format!("web={web}")]).await
        };
        let (deployed, scaled) =
            tokio::join!(flynn(platform, &["env", "set", "MODE=deaf"]), scaled);
        let (output, succeeded) = scaled?;
        ensure!(succeeded && output.contains("scale completed"), "web={web}: {output}");
        let (output, succeeded) = deployed?;
        ensure!(!succeeded, "{output}");
        let counts = platform.flynn(&["-a", APP, "scale"])?;
        ensure!(counts.trim() == format!("web={web}"), "web={web}: {counts}");
        until("as many jobs are up", async || {
            let listed = platform.flynn(&["-a", APP, "ps"]).unwrap_or_default();
            listed.lines().filter(|line| line.contains(" up ")).count() == web
        })
        .await?;
    }
    Ok(())
}

async fn a_killed_worker_is_replaced(platform: &Platform) -> anyhow::Result<()> {
    platform.flynn(&["-a", APP, "deployment", "timeout", "120"])?;
    let before = serving_release(platform).await?;
    let kill = async {
        until("the deployment is in progress", async || {
            let listed = platform.flynn(&["-a", APP, "ps"]).unwrap_or_default();
            listed.lines().filter(|line| line.contains(" up ")).count() > 3
        })
        .await?;
        ensure!(
            platform.node.host.kill_in_jobs("flynn-component", "worker") > 0,
            "no worker to kill"
        );
        Ok(())
    };
    let (deployed, killed) = tokio::join!(set(platform, "AFTER=death"), kill);
    deployed?;
    killed?;
    wait_until_replaced(platform, &before).await
}

async fn the_platform_deploys_itself(platform: &Platform) -> anyhow::Result<()> {
    for app in SYSTEM_APPS {
        platform
            .flynn(&["-a", app, "env", "set", "ROUND=1"])
            .with_context(|| format!("deploying {app}"))?;
        let env = platform.flynn(&["-a", app, "env", "get", "ROUND"])?;
        ensure!(env.trim() == "1", "{app}: {env}");
    }
    let refused = platform.flynn(&["-a", "postgres", "env", "set", "ROUND=1"]);
    let refused = format!("{:?}", refused.err().context("the only database was replaced")?);
    ensure!(refused.contains("a single-server database"), "{refused}");
    set(platform, "AFTER=deploys-of-the-platform").await
}
