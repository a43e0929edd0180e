//! The second of two hosts boots while the controller is unavailable. It restarts the app's job unless the scheduler
//! has replaced it.

use anyhow::{Context as _, ensure};
use cluster_tests::{Cluster, Node, retry};
use discoverd_api::ServiceMeta;
use serde_json::Value;

use super::members::{scale_up, until_joined};
use super::recovery::{count_of, logs, web_on};
use crate::host_restarts::{
    ensure_controller_is_unavailable, host_jobs, job_ids, running, signal_platform_database,
    successor,
};

const APP: &str = "hello";

pub(super) async fn only_jobs_that_were_not_replaced_return(
    cluster: &mut Cluster,
) -> anyhow::Result<()> {
    cluster.add().await?;
    until_joined(cluster, &cluster.others[0]).await?;
    scale_up(cluster, APP, "web", 2).await?;
    reboots_quickly(cluster).await.context("quick reboot")?;
    boots_after_it_was_lost(cluster).await.context("lost host")
}

async fn reboots_quickly(cluster: &mut Cluster) -> anyhow::Result<()> {
    let old = running(&cluster.others[0], APP, "web")?;
    until_token_is_stored(&cluster.others[0]).await?;
    signal_platform_database(&cluster.platform.node, libc::SIGSTOP)?;
    cluster.others[0].power_cut().await?;
    let new = successor(&cluster.others[0], &old).await?;
    let url = format!("http://{}:8080/", new.internal_ip.context("the job has no address")?);
    retry("the job responds", async || cluster.platform.fetch(&url)).await?;
    ensure_controller_is_unavailable(&cluster.platform).await?;

    signal_platform_database(&cluster.platform.node, libc::SIGCONT)?;
    let listed = until_two_jobs_are_up(cluster).await?;
    ensure!(listed.contains(new.job.id.as_str()), "{} was replaced: {listed}", new.job.id);
    Ok(())
}

async fn boots_after_it_was_lost(cluster: &mut Cluster) -> anyhow::Result<()> {
    until_token_is_stored(&cluster.others[0]).await?;
    let before = job_ids(&cluster.others[0], APP, "web")?;
    cluster.others[0].turn_off()?;
    retry("the lost job is replaced", async || {
        let jobs = web_on([&cluster.platform.node])?;
        ensure!(jobs.len() == 2, "{jobs:?}");
        Ok(())
    })
    .await?;

    // No scheduler may cancel the restart before the host has decided.
    signal_platform_database(&cluster.platform.node, libc::SIGSTOP)?;
    cluster.platform.node.host.freeze("scheduler")?;
    cluster.others[0].start_daemon().await?;
    let second = &cluster.others[0];
    let decided = retry("the host has canceled the restart", async || {
        let jobs = host_jobs(second, APP, "web")?;
        ensure!(jobs.iter().all(|job| job.status.has_ended() && !job.awaits_restart()), "{jobs:?}");
        Ok(())
    });
    decided.await.with_context(|| logs(cluster))?;
    let after = job_ids(second, APP, "web")?;
    ensure!(after.is_subset(&before), "{before:?} became {after:?}");

    cluster.platform.node.host.thaw("scheduler")?;
    signal_platform_database(&cluster.platform.node, libc::SIGCONT)?;
    until_two_jobs_are_up(cluster).await.map(drop)
}

/// No API shows a host's restart token, so this searches the host's state for the one in discoverd.
async fn until_token_is_stored(node: &Node) -> anyhow::Result<()> {
    retry("the host has stored its restart token", async || {
        let meta: ServiceMeta = node.get_json(1111, "/services/controller-scheduler/meta")?;
        let state: Value = meta.parse()?;
        let token = state["restart_tokens"][&node.host.id].as_str().context("no token")?;
        let file = node.data_dir().join("host.redb");
        node.host.run(&["grep", "--quiet", "--fixed-strings", "-e", token, &file.to_string_lossy()])
    })
    .await
}

/// Returns the controller's list of jobs.
async fn until_two_jobs_are_up(cluster: &Cluster) -> anyhow::Result<String> {
    let agreed = retry("the controller and the hosts have the same two jobs", async || {
        let listed = cluster.platform.flynn(&["-a", APP, "ps", "--json"])?;
        let jobs: Vec<controller_api::Job> = serde_json::from_str(&listed)?;
        ensure!(jobs.len() == 2 && count_of(cluster.nodes(), "web")? == 2, "{listed}");
        for job in &jobs {
            let id = job.id.as_ref().context("a job is pending")?;
            let mut on_hosts =
                cluster.nodes().flat_map(|node| host_jobs(node, APP, "web")).flatten();
            let runs = on_hosts.any(|it| it.job.id == *id && !it.status.has_ended());
            ensure!(runs && job.state == Some(controller_api::JobState::Up), "{listed}");
        }
        Ok(listed)
    });
    agreed.await.with_context(|| logs(cluster))
}
