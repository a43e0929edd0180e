//! `flynn-host teardown`: stops the jobs of a stopped daemon, and removes its cgroups, network and mounts. Data is kept.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;

/// How long killed processes in the host's cgroups may take to exit.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Arguments of `teardown`. They must match the daemon's.
#[derive(Debug, Args)]
pub struct TeardownArgs {
    /// Directory for state, layers, volumes and scratch disks.
    #[arg(long, default_value = host_api::DATA_DIR)]
    pub data_dir: PathBuf,
    /// Name of the network bridge for jobs.
    #[arg(long, default_value = "flynnbr0")]
    bridge_name: String,
    /// Name of the nftables table.
    #[arg(long, default_value = "flynn")]
    nft_table: String,
    /// Parent cgroup of this host's jobs.
    #[arg(long, default_value = "flynn")]
    cgroup_prefix: String,
}

/// Kills the remaining processes, then removes cgroups, links, firewall rules and mounts. Stop the daemon first.
pub async fn run(args: TeardownArgs) -> anyhow::Result<()> {
    let cgroups = host_container::Cgroups::detect().context("cannot find the cgroups")?;
    let prefix = args.cgroup_prefix.clone();
    let sweep = tokio::task::spawn_blocking(move || cgroups.sweep(&prefix, TIMEOUT)).await?;
    sweep.context("cannot remove the cgroups")?;
    let defaults = host_network::Config::new(args.data_dir.join("network"), Ipv4Addr::LOCALHOST);
    let config = host_network::Config {
        bridge: args.bridge_name.parse()?,
        table: args.nft_table.parse()?,
        fast_path: false,
        ..defaults
    };
    let network = host_network::Network::open(config).await.context("cannot open the network")?;
    network.teardown().await.context("cannot remove the network")?;
    // Whatever prevents this has also prevented its creation.
    if let Err(error) = host_container::remove_apparmor_namespace() {
        tracing::warn!(%error, "cannot remove the AppArmor namespace of jobs");
    }
    let pin = args.data_dir.join("ns").join("mnt");
    if pin.exists() {
        host_container::remove_pinned_mount_namespace(&pin)
            .context("cannot remove the mount namespace")?;
    }
    Ok(())
}
