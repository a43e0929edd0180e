//! Measures the floating IP's failover with real routers and an app on each host.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use cluster_tests::{Cluster, DOMAIN, until};
use host_api::HEALTH_CHECK_PATH;

use super::note;
use super::recovery::{raft_leader_host, until_recovered};
use crate::floating_ip::client::OutsideLoad;
use crate::floating_ip::holder;

const ADDRESS: Ipv4Addr = Ipv4Addr::new(172, 31, 0, 6);
const MAX_PAUSE: Duration = Duration::from_secs(3);

pub(super) async fn fails_over(cluster: &mut Cluster) -> anyhow::Result<()> {
    let domain = format!("hello.{DOMAIN}");
    note(&cluster.operator(&["floating-ip", "set", &ADDRESS.to_string()])?);
    for (fault, is_power_cut) in [("powered off", true), ("partitioned", false)] {
        let old = holder(cluster.nodes(), ADDRESS, None).await?;
        let leader = raft_leader_host(cluster).await?;
        let load = OutsideLoad::start(ADDRESS, &domain).await?;
        let node = cluster.node_mut(old)?;
        node.host.set_connected(false)?;
        if is_power_cut {
            node.turn_off()?;
        }
        holder(cluster.nodes(), ADDRESS, Some(old)).await?;
        // Until discoverd expires them, the new holder's router also tries the jobs of the lost host.
        tokio::time::sleep(Duration::from_secs(12)).await;
        let what = format!("host {old} is {fault} while host {leader} leads discoverd");
        let report = load.stop(&what).await?;
        ensure!(report.pause < MAX_PAUSE, "{report:?}");
        let node = cluster.node_mut(old)?;
        node.host.set_connected(true)?;
        if is_power_cut {
            node.start_daemon().await?;
        }
        until_recovered(cluster, &what).await?;
    }
    let old = holder(cluster.nodes(), ADDRESS, None).await?;
    let node = cluster.nodes().nth(old).context("no such host")?;
    let health = format!("http://127.0.0.1{HEALTH_CHECK_PATH}");
    ensure!(node.get(&health)? == "ok\n");
    let load = OutsideLoad::start(ADDRESS, &domain).await?;
    cluster.operator(&["drain", &node.host.id, "--no-wait"])?;
    holder(cluster.nodes(), ADDRESS, Some(old)).await?;
    load.stop("the holder is drained").await?;
    until("the drained host fails its health check", async || {
        node.get(&health).is_err_and(|error| error.to_string().contains("503"))
    })
    .await?;
    note(&cluster.operator(&["floating-ip"])?);
    Ok(())
}
