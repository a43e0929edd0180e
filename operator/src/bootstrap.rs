//! `flynn-host bootstrap`: options and output around the steps of the crate `bootstrap`.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use bootstrap::{NETWORK_VARIABLE, Options, Outcome, StepEvent, StepState};
use clap::Args;
use controller_api::duration;
use host_api::HostClient;
use netplan::Block;

use crate::restore::{HELD_NOTICE, RestoreArgs, is_held, report_restore};
use crate::{KEY_IS_RETIRED, Target, choose_job_network, dashboard_notice, stdout};

#[derive(Debug, Args)]
pub struct BootstrapArgs {
    /// Minimum number of hosts to wait for.
    #[arg(short = 'n', long)]
    min_hosts: Option<usize>,
    /// How long to wait for the hosts to come up.
    #[arg(short, long, value_name = "DURATION", default_value = "2m", value_parser = duration::seconds::<u64>)]
    timeout: u64,
    /// Print one JSON object per event.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    restore: RestoreArgs,
    /// Comma-separated IP addresses of the hosts.
    #[arg(long, value_delimiter = ',')]
    peer_ips: Vec<Ipv4Addr>,
    /// Private network for jobs, of which each host gets a /24. [default: 10.57.0.0/16, or the backup's]
    #[arg(long, value_name = "CIDR")]
    network: Option<String>,
    /// Do not encrypt the traffic between hosts. Required if one of several hosts has no WireGuard.
    #[arg(long)]
    no_encryption: bool,
    /// Start only service discovery and the overlay network. Run it again to start them on added hosts.
    #[arg(long, conflicts_with_all = ["from_backup", "steps", "manifest"])]
    layer0: bool,
    #[command(flatten)]
    store_settings: crate::store::StoreArgs,
    /// Run only these steps (comma-separated).
    #[arg(long, value_delimiter = ',')]
    steps: Vec<String>,
    /// How long to wait for a job to start.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration::seconds::<u64>)]
    job_timeout: u64,
    /// Directory that stores completed steps and secrets.
    #[arg(long, default_value = "/var/lib/flynn")]
    data_dir: PathBuf,
    /// Manifest file with the steps to run.
    manifest: Option<PathBuf>,
}

pub(crate) async fn run(args: BootstrapArgs, target: &Target) -> anyhow::Result<()> {
    let mut options = Options::new(&args.data_dir);
    options.min_hosts = args.min_hosts;
    options.peer_ips = args.peer_ips;
    options.timeout = Duration::from_secs(args.timeout);
    options.job_timeout = Duration::from_secs(args.job_timeout);
    options.layer0 = args.layer0;
    let is_complete = args.steps.is_empty() && !args.layer0;
    options.steps = args.steps;
    options.manifest = args.manifest;
    let RestoreArgs { from_backup, identity, hold } = args.restore;
    let is_restore = from_backup.is_some();
    (options.from_backup, options.identity, options.hold) = (from_backup, identity, hold);
    options.env = std::env::vars().collect();
    options.env.extend(args.store_settings.into_env()?);
    if let Some(url) = &target.host_url {
        options.local_host_url.clone_from(url);
    }
    let warnings = set_network(&mut options, args.network).await?;
    let print: fn(&str) = if args.json { stderr } else { stdout };
    let notice = Box::pin(crate::encrypt_new_cluster(&options, !args.no_encryption, print)).await?;
    let warnings = warnings + &notice;
    let hold = options.hold;
    let outcome = bootstrap(options, args.json, target).await?;
    if !args.json {
        stdout(&warnings);
        // Scripts read the last line, which must remain the `flynn cluster add` command.
        if is_complete && is_held(target, hold).await {
            stdout(HELD_NOTICE);
        } else if is_complete {
            stdout(&dashboard_notice(target).await);
        }
    }
    if args.layer0 && !args.json {
        stdout(&format!("layer 0 is running on {}\n", outcome.host_ips.join(", ")));
    } else if outcome.is_key_retired {
        stdout(&format!("bootstrapping complete\n{KEY_IS_RETIRED}\n"));
    } else if let Some(command) = outcome.cluster_add {
        stdout(&format!("bootstrapping complete; use the cluster with:\n{command}\n"));
    }
    if is_restore { report_restore(&args.data_dir) } else { Ok(()) }
}

#[expect(clippy::print_stderr, reason = "standard output has only JSON")]
fn stderr(text: &str) {
    eprint!("{}", kit_terminal::printable(text));
}

/// Chooses the job network and returns warnings. Hosts that do not respond yet are left to `doctor`.
pub async fn set_network(options: &mut Options, flag: Option<String>) -> anyhow::Result<String> {
    let variable = options.env.get(NETWORK_VARIABLE).filter(|value| !value.is_empty());
    let given = flag.or_else(|| variable.cloned());
    if given.is_none() && options.from_backup.is_some() {
        return Ok(String::new());
    }
    // Layer 0 has its network already, which only the host that started it has on disk.
    if bootstrap::is_layer0(options).await {
        options.env.extend(given.map(|given| (NETWORK_VARIABLE.to_owned(), given)));
        return Ok(String::new());
    }
    let port = |name: &str| options.env.get(name)?.parse::<u16>().ok();
    let ports = [port("HTTP_PORT").unwrap_or(80), port("HTTPS_PORT").unwrap_or(443)];
    // Layer 0 has no router.
    let ports = if options.layer0 { Vec::new() } else { ports.to_vec() };
    let urls = options.host_urls();
    let conflicts = async |network: Block| {
        let network = network.to_string();
        let of_host = async |url: &String| {
            let found = HostClient::new(url).ok()?.network_conflicts(Some(&network), &ports).await;
            let mut found = found.ok()?;
            let host = url.trim_start_matches("http://").split(':').next().unwrap_or_default();
            for conflict in found.iter_mut().filter(|_| urls.len() > 1) {
                conflict.message.insert_str(0, &format!("on {host}, "));
            }
            Some(found)
        };
        let all = futures_util::future::join_all(urls.iter().map(&of_host)).await;
        all.into_iter().flatten().flatten().collect()
    };
    let chosen = choose_job_network(&options.data_dir, given.as_deref(), conflicts).await?;
    options.env.insert(NETWORK_VARIABLE.to_owned(), chosen.network.to_string());
    Ok(chosen.warnings)
}

/// Runs the remaining steps and prints their progress.
pub async fn bootstrap(options: Options, json: bool, target: &Target) -> anyhow::Result<Outcome> {
    let is_layer0 = options.layer0;
    let mut done_before = 0_u32;
    let mut sink = |event: &StepEvent| match (json, event.is_news()) {
        (true, _) => stdout(&format!("{}\n", event.json_line())),
        (false, true) => stdout(&format!("{}\n", event.text_line())),
        (false, false) => {
            done_before += u32::from(event.was_done_before() && event.state == StepState::Done);
        }
    };
    let outcome = bootstrap::run(options, &mut sink).await?;
    if done_before > 0 {
        stdout(&format!("{done_before} steps were already complete\n"));
    }
    if is_layer0 || outcome.cluster_add.is_some() {
        crate::credential::require(&crate::credential::own_host(target)?).await?;
    }
    Ok(outcome)
}
