//! Clusters that grow from one host to three or five, and survive faults under load. Requests that do not depend on a
//! failed part succeed, and afterwards every job runs exactly once.
//!
//! `script/test` runs a short form of each fault; `LONG=1`, set by `script/soak`, runs the long form.

mod crowd;
mod databases;
mod encryption;
mod faults;
mod floating_ip;
mod joining;
mod members;
mod recovery;
mod schedules;
mod sharing;
mod single_servers;
mod volume_move;

use std::time::Duration;

use anyhow::Context as _;
use cluster_tests::{Cluster, on_cluster, on_wireguard_cluster};
use serde_json::json;

/// Jobs of the app, once there are hosts for them.
const WANTED: usize = 3;

/// Durations and counts of the short or the long form.
#[derive(Clone, Copy, Debug)]
struct Parameters {
    long: bool,
    /// How long a process is frozen: longer than a registration's TTL.
    frozen: Duration,
    /// How often a host flaps, and how long each phase lasts.
    flaps: u32,
    flap: Duration,
    /// Between the starts of two hosts after a power cut.
    apart: Duration,
    /// Sleeping jobs that are started and stopped at once.
    crowd: usize,
    /// Jobs of each of two batches.
    batch: usize,
}

impl Parameters {
    fn from_env() -> Self {
        let seconds = Duration::from_secs;
        if std::env::var_os("LONG").is_some() {
            let crowd = std::env::var("CROWD").ok().and_then(|text| text.parse().ok());
            Self {
                long: true,
                frozen: seconds(30),
                flaps: 20,
                flap: seconds(3),
                apart: seconds(30),
                crowd: crowd.unwrap_or(1000),
                batch: 60,
            }
        } else {
            Self {
                long: false,
                frozen: seconds(12),
                flaps: 3,
                flap: seconds(2),
                apart: seconds(2),
                crowd: 24,
                batch: 20,
            }
        }
    }
}

/// Runs `test` on a cluster that has grown from one host to three, with a job of the app on each.
fn on_three_hosts(
    prefix: &str,
    test: impl AsyncFnOnce(&mut Cluster, Parameters) -> anyhow::Result<()> + Send,
) {
    on_cluster(prefix, 1, async |mut cluster| {
        app(&cluster).await?;
        members::grow_to_three_hosts(&mut cluster).await.context("three hosts")?;
        test(&mut cluster, Parameters::from_env()).await
    });
}

#[test]
fn the_cluster_survives_host_failures() {
    if std::env::var_os("SINGLE_SERVERS").is_some() {
        return on_cluster("single", 1, async |mut cluster| {
            single_servers::keep_their_data(&mut cluster).await
        });
    }
    if std::env::var_os("VOLUME_MOVE").is_some() {
        return on_cluster("moving", 1, async |mut cluster| {
            volume_move::survives_power_cuts_and_a_drain(&mut cluster).await
        });
    }
    on_three_hosts("failing", async |cluster, times| {
        if std::env::var_os("FLOATING_IP").is_some() {
            return floating_ip::fails_over(cluster).await;
        }
        let minutely = schedules::Minutely::start(cluster, 2).await?;
        faults::leaders_host_is_partitioned(cluster, times).await.context("partition")?;
        faults::databases_host_is_lost(cluster, times).await.context("lost host")?;
        faults::host_flaps(cluster, times).await.context("flapping")?;
        minutely.check(cluster).await.context("schedule")?;
        faults::disk_is_full(cluster).await.context("full disk")?;
        volume_move::survives_a_power_cut(cluster).await.context("volume move")
    });
    if Parameters::from_env().long && std::env::var_os("FLOATING_IP").is_none() {
        on_three_hosts("frozen", async |cluster, times| {
            faults::processes_are_frozen(cluster, times).await.context("frozen processes")?;
            faults::control_plane_is_frozen(cluster, times)
                .await
                .context("frozen control plane")?;
            faults::clocks_are_skewed(cluster, times).await.context("clock skew")
        });
    }
}

#[test]
fn the_cluster_grows_shrinks_and_survives_a_power_cut() {
    on_wireguard_cluster("growing", 1, async |mut cluster| {
        let (cluster, times) = (&mut cluster, Parameters::from_env());
        app(cluster).await?;
        joining::grow_to_three_hosts(cluster).await.context("three hosts")?;
        sharing::schedulers_share_hosts(cluster, times).await.context("two schedulers")?;
        if times.long {
            members::add_voters(cluster, 4).await.context("a manually added host")?;
            joining::add_fifth_host(cluster).await.context("five hosts")?;
        } else {
            members::add_voters(cluster, 5).await.context("five hosts")?;
        }
        crowd::scale_up_and_down(cluster, times).await.context("many jobs")?;
        members::replace_one_and_remove_two(cluster).await.context("leaving hosts")?;
        encryption::switch_on(cluster).context("switch to WireGuard")?;
        faults::power_fails(cluster, times).await.context("power cut")?;
        if !times.long {
            return Ok(());
        }
        encryption::join_and_forget(cluster).await.context("join with WireGuard")?;
        encryption::switch_off(cluster).context("switch back")
    });
}

#[test]
fn the_database_fails_over() {
    // This test adds the other hosts itself, while its clients write.
    on_cluster("chain", 1, async |mut cluster| {
        app(&cluster).await?;
        databases::chain_fails_over(&mut cluster, Parameters::from_env()).await
    });
}

/// A figure for docs/reliability.md.
#[expect(clippy::print_stdout, reason = "soak runs report their figures")]
fn note(text: &str) {
    println!("{text}");
}

/// A tenth of a host's allocatable memory.
fn tenth_of_a_host(status: &host_api::HostStatus) -> anyhow::Result<i64> {
    let memory = status.resources.context("the host reports no resources")?.memory;
    Ok(i64::try_from(memory.total / 10)?)
}

/// An app with a page and one job.
async fn app(cluster: &Cluster) -> anyhow::Result<()> {
    let port = json!({"port": 8080, "proto": "tcp", "service": {
        "name": "hello-web", "create": true, "check": {"type": "tcp"}}});
    let web = json!({"args": ["/bin/test-apps", "hello"], "ports": [port]});
    let idle = |memory: i64| {
        let memory = json!({"request": memory, "limit": memory + (64 << 20)});
        json!({"args": ["/bin/test-apps", "signal"], "resources": {"memory": memory}})
    };
    // Many small jobs, and some that reserve a large part of a host.
    let status = cluster.platform.node.get_json(1113, "/host/status")?;
    let (sleeper, busy) = (idle(16 << 20), idle(tenth_of_a_host(&status)?));
    let processes = json!({ "web": web, "sleeper": sleeper, "busy": busy });
    cluster.platform.app("hello", &processes).await?;
    cluster.platform.flynn(&["-a", "hello", "scale", "web=1"])?;
    recovery::until_page_on(&cluster.platform.node).await
}
