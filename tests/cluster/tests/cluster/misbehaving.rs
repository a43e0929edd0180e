//! Noisy neighbours: apps and clients that exhaust their limits must not slow down another app much. `script/bench
//! neighbours` measures by how much.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use cluster_tests::neighbours::{JOBS, measure, start_apps, start_jobs, stop_jobs, visitors};
use cluster_tests::{Platform, on_platform, until};

/// Latencies below this always pass, because the machine's CPUs may be shared.
const FAST: Duration = Duration::from_millis(250);
/// Megabytes that the platform may need for all of them.
const MORE_MEMORY: u64 = 300;

#[test]
fn misbehaving_apps_and_visitors_do_not_slow_down_others() {
    on_platform("misbehav1", async |platform| {
        start_apps(&platform).await?;
        let (before, (system_jobs, memory_before)) = (measure()?, platform_state(&platform).await?);

        until("an idle job has a higher CPU weight", async || {
            let limits =
                platform.flynn(&["-a", "sockets", "exec", "web", "/bin/test-apps", "limits"]);
            // The default is 1024 in cgroup v1 and 39 in v2.
            limits.ok().and_then(|text| text.lines().nth(1)?.parse().ok()) > Some(1024)
        })
        .await?;

        let visitors = visitors()?;
        let jobs = start_jobs(&platform, &JOBS).await?;
        let during = measure();
        let (still_running, memory) = platform_state(&platform).await?;
        drop(visitors);
        stop_jobs(&platform, &jobs).await?;
        for app in ["quiet", "large", "sockets"] {
            platform.flynn(&["-a", app, "scale", "-d", "web=0"])?;
        }
        let during = during?;
        println!("p99: {before:?}, then {during:?}; memory: {memory_before} MB, then {memory} MB");
        ensure!(still_running.is_subset(&system_jobs), "a job of the platform was restarted");
        ensure!(memory < memory_before + MORE_MEMORY, "{memory_before} MB became {memory} MB");
        ensure!(during < FAST.max(before * 2), "p99 was {before:?} and became {during:?}");
        Ok(())
    });
}

/// The platform's jobs, and the megabytes that its own programs have allocated.
async fn platform_state(platform: &Platform) -> anyhow::Result<(BTreeSet<kit_ids::JobId>, u64)> {
    let mut jobs = platform.node.client.active_jobs().await?;
    jobs.retain(|_, active| active.job.partition == "system");
    let kilobytes = platform.node.host.everything().into_iter().filter_map(|pid| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let (_, memory) = status.strip_prefix("Name:\tflynn-")?.split_once("RssAnon:")?;
        memory.split_whitespace().next()?.parse::<u64>().ok()
    });
    Ok((jobs.into_keys().collect(), kilobytes.sum::<u64>() >> 10))
}
