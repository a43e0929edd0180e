//! An app's volume passes from release to release and to another app after its own was deleted.

use anyhow::ensure;
use cluster_tests::{Platform, until};
use serde_json::json;

const APP: &str = "diary";

pub(super) async fn volume_outlives_releases_and_its_app(
    platform: &Platform,
) -> anyhow::Result<()> {
    let before = platform.node.client.volumes().await?.len();
    let worker = json!({"args": ["/bin/test-apps", "diary", "/data/starts"]});
    platform.app(APP, &json!({ "worker": worker })).await?;
    platform.flynn(&["-a", APP, "volume", "add", "--size", "64MB", "worker:/data"])?;
    platform.flynn(&["-a", APP, "scale", "worker=1"])?;
    until_started(platform, 1).await?;
    platform.flynn(&["-a", APP, "env", "set", "ROUND=1"])?;
    until_started(platform, 2).await?;
    platform.flynn(&["-a", APP, "release", "rollback", "-y"])?;
    until_started(platform, 3).await?;
    platform.flynn(&["-a", APP, "scale", "worker=0"])?;
    platform.flynn(&["-a", APP, "scale", "worker=1"])?;
    until_started(platform, 4).await?;
    platform.flynn(&["-a", APP, "scale", "worker=0"])?;
    platform.flynn(&["-a", APP, "volume", "remove", "-y", "worker:/data"])?;
    platform.flynn(&["-a", APP, "volume", "restore", "worker:/data"])?;
    platform.flynn(&["-a", APP, "scale", "worker=1"])?;
    until_started(platform, 5).await?;
    let listed = platform.flynn(&["-a", APP, "volume"])?;
    ensure!(listed.lines().count() == 2 && listed.contains("64MB"), "{listed}");
    ensure!(platform.node.client.volumes().await?.len() == before + 1, "one volume for all");
    platform.flynn(&["-a", APP, "delete", "-y"])?;
    until("no job of the deleted app runs", async || {
        let jobs = platform.node.client.active_jobs().await.unwrap_or_default();
        let is_its = |name: Option<&str>| name == Some(APP);
        !jobs.values().any(|active| is_its(active.job.meta("flynn-controller.app_name")))
    })
    .await?;
    platform.app(APP, &json!({ "worker": worker })).await?;
    platform.flynn(&["-a", APP, "volume", "restore", "--from", APP, "worker:/data"])?;
    platform.flynn(&["-a", APP, "scale", "worker=1"])?;
    until_started(platform, 6).await?;
    platform.flynn(&["-a", APP, "delete", "-y"]).map(drop)
}

/// The job that started last has found the entries of all before it.
async fn until_started(platform: &Platform, times: usize) -> anyhow::Result<()> {
    let wanted = format!("start {times}");
    until("the job finds the data of the one before", async || {
        let log = platform.flynn(&["-a", APP, "log", "--raw-output"]).unwrap_or_default();
        log.lines().any(|line| line.ends_with(&wanted))
    })
    .await
}
