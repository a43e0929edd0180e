//! One host that becomes three and then five, one platform over all of them, and what can happen to one of
//! them or to all, under load: whoever did not depend on what was lost does not notice, and afterwards everything is there
//! once. One cluster lives through all of it, one after the other, as those of people do.
//!
//! `script/test` has each fault once and short; `LONG=1`, set by `script/soak hosts`, has the full text.

mod crowd;
mod databases;
mod faults;
mod members;
mod recovery;
mod sharing;

use std::time::{Duration, Instant};

use anyhow::Context as _;
use cluster_tests::{Cluster, on_cluster};
use serde_json::json;

/// Jobs of the app, once there are hosts for them.
const WANTED: usize = 3;

/// How long and how often things happen.
#[derive(Clone, Copy, Debug)]
struct Times {
    long: bool,
    /// How long a process is frozen: longer than a registration lives without a sign.
    frozen: Duration,
    /// How often a host comes and goes, and how long each is.
    flaps: u32,
    flap: Duration,
    /// Between the starts of two hosts after a power cut.
    apart: Duration,
    /// Sleeping jobs that are started and stopped at once.
    crowd: usize,
    /// Jobs of each of two batches.
    batch: usize,
}

impl Times {
    fn of_this_run() -> Self {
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

/// What happens to the cluster, in this order. `STAGE=NAME` selects one that three hosts suffice for.
const STAGES: [&str; 13] = [
    "leader",
    "database",
    "flapping",
    "frozen",
    "control-plane",
    "clocks",
    "disk",
    "schedulers",
    "five",
    "crowd",
    "leaving",
    "power",
    "chain",
];

async fn stage(name: &str, cluster: &mut Cluster, times: Times) -> anyhow::Result<()> {
    match name {
        "leader" => faults::leaders_host_is_cut_off(cluster, times).await,
        "database" => faults::databases_host_is_lost(cluster, times).await,
        "flapping" => faults::host_comes_and_goes(cluster, times).await,
        "frozen" => faults::processes_stand_still(cluster, times).await,
        "control-plane" => faults::control_plane_stands_still(cluster, times).await,
        "clocks" => faults::clocks_are_wrong(cluster, times).await,
        "disk" => faults::disk_is_full(cluster).await,
        "schedulers" => sharing::schedulers_share_hosts(cluster, times).await,
        "five" => members::come_and_vote(cluster, 5).await,
        "crowd" => crowd::comes_and_goes(cluster, times).await,
        "leaving" => members::one_is_replaced_and_two_leave(cluster).await,
        "power" => faults::power_fails(cluster, times).await,
        "chain" => databases::chain_fails_over(cluster, times).await,
        _ => anyhow::bail!("STAGE is one of {STAGES:?}"),
    }
}

#[test]
fn several_hosts_are_one_platform_that_outlives_what_happens_to_them() {
    on_cluster("several", 1, async |mut cluster| {
        let times = Times::of_this_run();
        let started = Instant::now();
        let told = |what: &str| note(&format!("{:.1} s: {what}", started.elapsed().as_secs_f32()));
        app(&cluster).await?;
        let only = std::env::var("STAGE").ok();
        // That stage adds the hosts itself, while its clients write.
        if only.as_deref() != Some("chain") {
            members::one_becomes_three(&mut cluster).await.context("three hosts")?;
            told("one host became three");
        }
        for name in only.as_deref().map_or(STAGES.to_vec(), |name| vec![name]) {
            stage(name, &mut cluster, times).await.with_context(|| name.to_owned())?;
            told(name);
        }
        Ok(())
    });
}

/// A figure for docs/reliability.md.
#[expect(clippy::print_stdout, reason = "what a run is read for")]
fn note(text: &str) {
    println!("{text}");
}

/// A tenth of the memory a host can promise.
fn tenth_of_a_host(status: &host_api::HostStatus) -> anyhow::Result<i64> {
    let memory = status.resources.context("a host knows what it has")?.memory;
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
    // Many small ones, and some that are promised a large part of a host.
    let status = cluster.platform.node.ask(1113, "/host/status")?;
    let (sleeper, busy) = (idle(16 << 20), idle(tenth_of_a_host(&status)?));
    let processes = json!({ "web": web, "sleeper": sleeper, "busy": busy });
    cluster.platform.app("hello", &processes).await?;
    cluster.platform.flynn(&["-a", "hello", "scale", "web=1"])?;
    recovery::until_page_on(&cluster.platform.node).await
}
