//! Checks that bad input changed nothing: the same system jobs, the same host configuration, and no panics.

use anyhow::{Context as _, ensure};
use cluster_tests::Platform;
use host_api::{DiscoverdConfig, NetworkConfig};

/// Apps of the platform whose logs are read.
const APPS: [&str; 7] =
    ["controller", "scheduler", "router", "gitreceive", "blobstore", "logaggregator", "postgres"];
/// The text of a Rust panic message.
const PANIC: &str = "panicked at";

pub(super) struct Snapshot {
    jobs: Vec<String>,
    discoverd: Option<DiscoverdConfig>,
    network: Option<NetworkConfig>,
}

impl Snapshot {
    pub(super) async fn capture(platform: &Platform) -> anyhow::Result<Self> {
        let status = platform.node.client.status().await?;
        let (discoverd, network) = (status.discoverd, status.network);
        Ok(Self { jobs: jobs(platform).await?, discoverd, network })
    }

    /// Fails if anything changed since the snapshot.
    pub(super) async fn check_unchanged(&self, platform: &Platform) -> anyhow::Result<()> {
        let now = jobs(platform).await?;
        let log = platform.node.log();
        ensure!(now == self.jobs, "jobs came or went: {now:#?}, before {:#?}\n{log}", self.jobs);
        let status = platform.node.client.status().await?;
        ensure!(status.discoverd == self.discoverd, "another discovery: {:?}", status.discoverd);
        ensure!(status.network == self.network, "another network: {:?}", status.network);
        ensure!(platform.flynn(&["apps"])?.contains("controller"), "the controller is gone");
        let panics = platform.node.log_lines(PANIC);
        ensure!(panics.is_empty(), "the daemon: {panics:#?}");
        for app in APPS {
            let output =
                platform.flynn(&["-a", app, "log", "-r"]).with_context(|| app.to_owned())?;
            let panics: Vec<_> = output.lines().filter(|line| line.contains(PANIC)).collect();
            ensure!(panics.is_empty(), "{app}: {panics:#?}");
        }
        Ok(())
    }
}

/// The IDs of the running system jobs.
async fn jobs(platform: &Platform) -> anyhow::Result<Vec<String>> {
    let active = platform.node.client.active_jobs().await?;
    let of_platform = active.iter().filter(|(_, job)| job.job.partition == "system");
    Ok(of_platform.map(|(id, _)| id.to_string()).collect())
}
