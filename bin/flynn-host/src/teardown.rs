//! `flynn-host teardown`: ends the daemon and its jobs, and removes everything of it from this machine except its data.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;

/// How long killed processes in the host's cgroups may take to end.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Arguments of `teardown`; as given to the daemon.
#[derive(Debug, Args)]
pub(crate) struct TeardownArgs {
    /// Where state, layers, volumes and scratch disks are.
    #[arg(long, default_value = crate::start::DATA_DIR)]
    data_dir: PathBuf,
    /// The bridge jobs are on.
    #[arg(long, default_value = "flynnbr0")]
    bridge_name: String,
    /// The firewall's table.
    #[arg(long, default_value = "flynn")]
    nft_table: String,
    /// The folder of this host's cgroups.
    #[arg(long, default_value = "flynn")]
    cgroup_prefix: String,
}

/// Ends the daemon and remaining processes, then removes cgroups, links, firewall rules and mounts.
pub(crate) async fn run(args: TeardownArgs) -> anyhow::Result<()> {
    crate::start::stop(&args.data_dir).await?;
    let cgroups = host_container::Cgroups::detect().context("cannot find the control groups")?;
    let prefix = args.cgroup_prefix.clone();
    let sweep = tokio::task::spawn_blocking(move || cgroups.sweep(&prefix, TIMEOUT)).await?;
    sweep.context("cannot remove the control groups")?;
    let defaults = host_network::Config::new(args.data_dir.join("network"), Ipv4Addr::LOCALHOST);
    let config = host_network::Config {
        bridge: args.bridge_name.parse()?,
        table: args.nft_table.parse()?,
        fast_path: false,
        ..defaults
    };
    let network = host_network::Network::open(config).await.context("cannot open the network")?;
    network.teardown().await.context("cannot remove the network")?;
    let pin = args.data_dir.join("ns").join("mnt");
    if pin.exists() {
        host_container::remove_pinned_mount_namespace(&pin)
            .context("cannot remove the mount namespace")?;
    }
    Ok(())
}
