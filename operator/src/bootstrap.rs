//! `flynn-host bootstrap`: options and output around the steps of the crate `bootstrap`.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use bootstrap::{Options, Outcome, StepEvent, StepState};
use clap::Args;

use crate::{Target, say};

/// Arguments of `bootstrap`.
#[derive(Debug, Args)]
pub struct BootstrapArgs {
    /// How many hosts there must be.
    #[arg(short = 'n', long)]
    min_hosts: Option<usize>,
    /// Seconds hosts may take to come up.
    #[arg(short, long, default_value_t = 120)]
    timeout: u64,
    /// One JSON object per event.
    #[arg(long)]
    json: bool,
    /// Start from a backup.
    #[arg(long)]
    from_backup: Option<PathBuf>,
    /// Addresses of the hosts.
    #[arg(long, value_delimiter = ',')]
    peer_ips: Vec<Ipv4Addr>,
    /// Gone: name the hosts by --peer-ips.
    #[arg(long, hide = true, value_name = "URL")]
    discovery: Option<String>,
    /// Only these steps.
    #[arg(long, value_delimiter = ',')]
    steps: Vec<String>,
    /// Seconds a job may take to start.
    #[arg(long, default_value_t = 30)]
    job_timeout: u64,
    /// Where finished steps and secrets are kept.
    #[arg(long, default_value = "/var/lib/flynn")]
    data_dir: PathBuf,
    /// A manifest of steps.
    manifest: Option<PathBuf>,
}

/// Clusters of the original Flynn met at a public server that no longer exists. Now an operator names the hosts of a
/// cluster, and nobody who runs a server or knows a URL can add one.
#[derive(Debug, thiserror::Error)]
#[error(
    "there is no discovery server: name the hosts instead, the same list on every one of them: \
     --peer-ips ADDRESS,ADDRESS,ADDRESS (docs/operating/hosts.md)"
)]
pub struct NoDiscoveryServer;

pub(crate) async fn run(args: BootstrapArgs, target: &Target) -> anyhow::Result<()> {
    if args.discovery.is_some() {
        return Err(NoDiscoveryServer.into());
    }
    let mut options = Options::new(&args.data_dir);
    options.min_hosts = args.min_hosts;
    options.peer_ips = args.peer_ips;
    options.timeout = Duration::from_secs(args.timeout);
    options.job_timeout = Duration::from_secs(args.job_timeout);
    options.steps = args.steps;
    options.manifest = args.manifest;
    let is_restore = args.from_backup.is_some();
    options.from_backup = args.from_backup;
    options.env = std::env::vars().collect();
    if let Some(url) = &target.host_url {
        options.local_host_url.clone_from(url);
    }
    if let Some(command) = bootstrap(options, args.json, target).await?.cluster_add {
        say(&format!("bootstrapping complete; use the cluster with:\n{command}\n"));
    }
    if is_restore { report_restore(&args.data_dir) } else { Ok(()) }
}

/// Fails if data is missing, so that a script does not take the restore for a complete one.
fn report_restore(data_dir: &std::path::Path) -> anyhow::Result<()> {
    let problems = bootstrap::RestoreProblems::read(data_dir)?;
    for warning in &problems.warnings {
        say(&format!("warning: {warning}\n"));
    }
    anyhow::ensure!(
        problems.errors.is_empty(),
        "the platform is running, but some data was not restored:\n{}",
        problems.errors.join("\n")
    );
    Ok(())
}

/// Runs the steps that are not done yet, and prints what happens.
pub async fn bootstrap(options: Options, json: bool, target: &Target) -> anyhow::Result<Outcome> {
    // Components of an earlier version may have no credential.
    let is_new = !bootstrap::has_platform(&options)?;
    let mut done_before = 0_u32;
    let mut sink = |event: &StepEvent| match (json, event.is_news()) {
        (true, _) => say(&format!("{}\n", event.json_line())),
        (false, true) => say(&format!("{}\n", event.text_line())),
        (false, false) => {
            done_before += u32::from(event.was_done_before() && event.state == StepState::Done);
        }
    };
    let outcome = bootstrap::run(options, &mut sink).await?;
    if done_before > 0 {
        say(&format!("{done_before} steps were done before\n"));
    }
    if is_new && outcome.cluster_add.is_some() {
        crate::credential::require_from_start(target).await?;
    }
    Ok(outcome)
}
