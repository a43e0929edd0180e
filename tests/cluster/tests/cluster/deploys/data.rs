//! An app's volume passes from release to release and is deleted with the app.

use anyhow::ensure;
use cluster_tests::{Platform, until};
use serde_json::json;

const APP: &str = "diary";

pub(super) async fn volume_lives_as_long_as_the_app(platform: &Platform) -> anyhow::Result<()> {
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
    until("nothing is left of the deleted app", async || {
        let jobs = platform.node.client.active_jobs().await.unwrap_or_default();
        let is_its = |name: Option<&str>| name == Some(APP);
        let runs = jobs.values().any(|active| is_its(active.job.meta("flynn-controller.app_name")));
        !runs && platform.node.client.volumes().await.is_ok_and(|left| left.len() == before)
    })
    .await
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
