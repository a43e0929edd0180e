//! `flynn-host daemon`: configures the daemon from flags and the configuration file, and runs it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use clap::{Args, FromArgMatches as _};
use host_api::{CONFIG_FILE, DATA_DIR};
use kit_ids::HostId;
use kit_tasks::Tasks;
use serde::Deserialize;

use super::startup::{self, permanent};

/// Services that builds use, each build with its own token.
const BUILD_SERVICES: [&str; 3] = ["blobstore", "controller", "registry"];

/// What the daemon needs from the crates `installer` and `operator`. The executable provides it, because they know
/// layer 1.
pub trait Installation {
    const VERSION: &'static str;

    /// Fails if a daemon has run in this directory, and its state is not there now.
    fn check_data_dir(data_dir: &Path) -> anyhow::Result<()>;
    /// Makes later starts depend on this directory.
    fn require_data_dir(data_dir: &Path) -> impl Future<Output = anyhow::Result<()>>;
    /// Runs for as long as the daemon serves.
    fn run_background_tasks(data_dir: &Path) -> impl Future<Output = Infallible>;
    fn machine_is_stopping() -> impl Future<Output = bool>;
}

#[derive(Debug, Args)]
#[command(args_override_self = true)]
pub struct DaemonArgs {
    /// Port of the host API.
    #[arg(long, default_value_t = host_api::PORT)]
    http_port: u16,
    /// IP address at which other hosts reach this host. Defaults to the address of the default route.
    #[arg(long)]
    external_ip: Option<Ipv4Addr>,
    /// IP address to listen on in addition to loopback. Defaults to the external IP.
    #[arg(long)]
    listen_ip: Option<Ipv4Addr>,
    /// Comma-separated IP addresses of the cluster's initial hosts, or of members of a cluster to join.
    #[arg(long, value_delimiter = ',')]
    peer_ips: Vec<Ipv4Addr>,
    /// Host ID. Defaults to the ID of the last start, and at first to the hostname without dashes.
    #[arg(long)]
    id: Option<String>,
    /// Host tags, for example disk=ssd,zone=a.
    #[arg(long, default_value = "")]
    tags: String,
    /// Stop all jobs left by a previous daemon.
    #[arg(long)]
    force: bool,
    /// Directory for state, layers, volumes and scratch disks.
    #[arg(long, default_value = DATA_DIR)]
    data_dir: PathBuf,
    /// Directory for job logs. Defaults to `logs` in the data directory.
    #[arg(long)]
    log_dir: Option<PathBuf>,
    /// Directory for the backups of the location host://ID. Defaults to /var/backups/flynn, or to `backups` in another data directory.
    #[arg(long)]
    backup_dir: Option<PathBuf>,
    /// Path of the job supervisor. Defaults to the installed flynn-init.
    #[arg(long)]
    flynn_init: Option<PathBuf>,
    /// Name of the network bridge for jobs.
    #[arg(long, default_value = "flynnbr0")]
    bridge_name: String,
    /// Name of the nftables table.
    #[arg(long, default_value = "flynn")]
    nft_table: String,
    /// Parent cgroup of this host's jobs.
    #[arg(long, default_value = "flynn")]
    cgroup_prefix: String,
    /// Do not restart jobs.
    #[arg(long)]
    no_resurrect: bool,
    /// Send all job-to-job traffic through the bridge and firewall, so that other firewall rules apply to it.
    #[arg(long)]
    no_fast_path: bool,
    /// Networks that apps and builds must not reach, for example 10.0.0.0/8,192.168.0.0/16.
    #[arg(long, value_delimiter = ',')]
    closed_networks: Vec<host_network::Block>,
    /// Allow traffic between different apps only through the router. Use the same setting on all hosts.
    #[arg(long)]
    isolate_apps: bool,
    /// TCP ports of the platform's databases that apps may reach.
    #[arg(long, value_delimiter = ',')]
    database_ports: Vec<u16>,
    /// Public IP address at which other hosts reach WireGuard, if this host is behind one-to-one NAT.
    #[arg(long, value_name = "IP")]
    wireguard_endpoint: Option<Ipv4Addr>,
    /// UDP port of WireGuard.
    #[arg(long, value_name = "PORT", default_value_t = host_api::WIREGUARD_PORT)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    wireguard_port: u16,
    /// MTU of the WireGuard device. Defaults to the link's MTU minus 80. All hosts use the smallest value.
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(1280..=8920))]
    wireguard_mtu: Option<u32>,
    /// Name that the WireGuard device gets when encryption is turned on.
    #[arg(long, value_name = "NAME", default_value = "flynnwg0")]
    wireguard_device: host_network::DeviceName,
    /// Path of wireguard-go, which tests use on kernels without WireGuard.
    #[arg(long, hide = true, env = "FLYNN_WIREGUARD_GO")]
    wireguard_go: Option<PathBuf>,
    /// Maximum number of jobs that are started concurrently.
    #[arg(long, default_value_t = 4)]
    max_job_concurrency: usize,
    /// CPU shares of the partitions.
    #[arg(long, default_value = crate::DEFAULT_PARTITIONS)]
    partitions: String,
    /// Only run the probes of the kernel, for the installer.
    #[arg(long, hide = true)]
    probe: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ConfigFile {
    args: Vec<String>,
    env: BTreeMap<String, String>,
}

/// Runs the daemon until it gets SIGTERM or SIGINT. Must be called while the process has one thread.
pub fn run<I: Installation>(args: DaemonArgs) -> anyhow::Result<()> {
    // Without systemd, the operator's umask is inherited, and a strict one would lock jobs out of their volumes.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    if args.probe {
        return startup::probe_only(&args.data_dir);
    }
    let (args, flags) = with_config_file(args)?;
    // Before the namespace is pinned, in which a disk that is mounted later would not appear.
    I::check_data_dir(&args.data_dir).map_err(permanent)?;
    std::fs::create_dir_all(&args.data_dir).context("cannot create the data directory")?;
    let pin = args.data_dir.join("ns").join("mnt");
    if let Some(parent) = pin.parent() {
        std::fs::create_dir_all(parent).context("cannot create the mount namespace directory")?;
    }
    host_container::enter_pinned_mount_namespace(&pin)
        .context("cannot enter the mount namespace")?;
    let (form, isolation) = startup::probe(&args.data_dir)?;
    let config = crate::Config { flags, isolation, ..config(&args, I::VERSION)? };
    let machine = crate::Machine::detect(config.external_ip);
    startup::check_machine(&machine, &args.data_dir)?;
    let network = network_config(&args, &config)?;
    kit_allocator::limit_arenas();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(serve::<I>(config, &machine, network, form, args.force))
}

async fn serve<I: Installation>(
    config: crate::Config,
    machine: &crate::Machine,
    network: host_network::Config,
    form: host_image::Form,
    force: bool,
) -> anyhow::Result<()> {
    let tasks = Tasks::root("flynn-host");
    tasks.spawn_until_stop("trim memory", kit_allocator::keep_trimming());
    if let Some(conflict) = crate::probe::apparmor_conflict() {
        tracing::warn!("{}", conflict.message);
    }
    let network = crate::open_network(network).await.context("cannot open the network")?;
    let launcher = Arc::new(crate::ExecLauncher { init_binary: config.init_binary.clone() });
    let clock = Arc::new(kit_clock::SystemClock::start());
    let deps = crate::Deps { network, launcher, clock, tasks, form };
    let (data_dir, id) = (config.data_dir.clone(), config.id.clone());
    let daemon = crate::start(config, deps).await?;
    // Only now is this the directory's only daemon. It must also run on a full disk.
    if let Err(error) = machine.store(&data_dir, &id) {
        tracing::warn!(%error, "cannot store the host's ID");
    }
    if let Err(error) = I::require_data_dir(&data_dir).await {
        tracing::warn!("later starts may not wait for the data directory: {error:#}");
    }
    if force {
        daemon.stop_jobs().await;
    }
    // After SIGTERM, jobs keep running and the next daemon adopts them. Ctrl-C stops them too.
    tokio::select! {
        never = I::run_background_tasks(&data_dir) => match never {},
        received = terminate() => {
            received?;
            if daemon.holds_floating_ip() && I::machine_is_stopping().await {
                daemon.release_floating_ip().await;
            }
        }
        received = tokio::signal::ctrl_c() => {
            received?;
            daemon.shut_down().await;
        }
    }
    daemon.stop().await;
    Ok(())
}

async fn terminate() -> std::io::Result<()> {
    let mut term = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    term.recv().await;
    Ok(())
}

/// Appends the file's arguments to the command line, so that they take precedence.
fn with_config_file(args: DaemonArgs) -> anyhow::Result<(DaemonArgs, Vec<String>)> {
    let given: Vec<String> =
        std::env::args().skip(1).skip_while(|arg| arg != "daemon").skip(1).collect();
    let path = std::env::var("FLYNN_HOST_CONFIG").unwrap_or_else(|_| CONFIG_FILE.to_owned());
    let file: ConfigFile = match std::fs::read(&path) {
        Ok(text) => serde_json::from_slice(&text)
            .with_context(|| format!("cannot parse {path}"))
            .map_err(permanent)?,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => ConfigFile::default(),
        Err(error) => return Err(error).with_context(|| format!("cannot read {path}")),
    };
    // Supervisors have their own environment, and the daemon's libraries read no variables.
    for name in file.env.keys() {
        tracing::warn!(%name, "ignoring a variable in the configuration file");
    }
    if file.args.is_empty() {
        return Ok((args, given));
    }
    let all: Vec<String> = given.iter().cloned().chain(file.args).collect();
    let command = DaemonArgs::augment_args(clap::Command::new("daemon")).no_binary_name(true);
    let matches = command
        .try_get_matches_from(&all)
        .with_context(|| format!("invalid arguments in {path}"))
        .map_err(permanent)?;
    Ok((DaemonArgs::from_arg_matches(&matches)?, all))
}

/// The hosts in the configuration file, including this one; empty if it is missing or unreadable.
pub fn configured_hosts() -> Vec<Ipv4Addr> {
    let path = std::env::var("FLYNN_HOST_CONFIG").unwrap_or_else(|_| CONFIG_FILE.to_owned());
    let file = std::fs::read(path).ok();
    let file: Option<ConfigFile> = file.and_then(|text| serde_json::from_slice(&text).ok());
    let command = DaemonArgs::augment_args(clap::Command::new("daemon")).no_binary_name(true);
    let matches = file.and_then(|file| command.try_get_matches_from(file.args).ok());
    let args = matches.and_then(|matches| DaemonArgs::from_arg_matches(&matches).ok());
    args.map(|args| args.peer_ips.into_iter().chain(args.external_ip).collect()).unwrap_or_default()
}

/// The ID that a daemon with these arguments would have.
pub fn identify(args: &[String], data_dir: &Path) -> anyhow::Result<HostId> {
    let command = DaemonArgs::augment_args(clap::Command::new("daemon")).no_binary_name(true);
    let matches = command.try_get_matches_from(args).context("invalid arguments for the daemon")?;
    let id = startup::host_id(DaemonArgs::from_arg_matches(&matches)?.id.as_deref(), data_dir);
    // `join` has the same exit status for all errors.
    id.map_err(|error| error.downcast().map_or_else(|other| other, |it: startup::Permanent| it.0))
}

/// A new WireGuard private key, and the entry that a daemon with these arguments would have.
pub async fn create_key(
    args: &[String],
    address: Ipv4Addr,
) -> anyhow::Result<(String, host_api::Peer)> {
    let command = DaemonArgs::augment_args(clap::Command::new("daemon")).no_binary_name(true);
    let args = DaemonArgs::from_arg_matches(&command.try_get_matches_from(args)?)?;
    Ok(wireguard_config(&args).new_identity(address).await?)
}

fn wireguard_config(args: &DaemonArgs) -> host_network::WireGuardConfig {
    host_network::WireGuardConfig {
        device: args.wireguard_device.clone(),
        port: args.wireguard_port,
        endpoint: args.wireguard_endpoint,
        mtu: args.wireguard_mtu,
        userspace: args.wireguard_go.clone(),
    }
}

fn config(args: &DaemonArgs, version: &str) -> anyhow::Result<crate::Config> {
    let external_ip = match args.external_ip {
        Some(ip) => ip,
        None => host_network::outward_address()
            .context("cannot detect the external IP without a default route: use --external-ip (IPv4 is required)")?,
    };
    let listen_ip = args.listen_ip.unwrap_or(external_ip);
    let probe = std::net::UdpSocket::bind((listen_ip, 0));
    if probe.is_err_and(|error| error.kind() == std::io::ErrorKind::AddrNotAvailable) {
        let message = format!("no interface of this machine has the address {listen_ip}");
        let hint = "behind NAT, as in most clouds, omit --external-ip or set the private address";
        return Err(kit_terminal::hinted(message, hint));
    }
    let mut listen = vec![SocketAddr::new(IpAddr::V4(listen_ip), args.http_port)];
    if !listen_ip.is_loopback() && !listen_ip.is_unspecified() {
        listen.push(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), args.http_port));
    }
    let id = startup::host_id(args.id.as_deref(), &args.data_dir)?;
    let defaults = crate::Config::new(id, external_ip, args.data_dir.clone());
    Ok(crate::Config {
        listen,
        log_dir: args.log_dir.clone().unwrap_or_else(|| args.data_dir.join("logs")),
        backup_dir: args.backup_dir.clone().unwrap_or_else(|| defaults.backup_dir.clone()),
        cgroup_prefix: args.cgroup_prefix.clone(),
        init_binary: args.flynn_init.clone().map_or_else(supervisor, Ok)?,
        partitions: crate::parse_partitions(&args.partitions)?,
        max_job_concurrency: args.max_job_concurrency,
        peer_ips: args.peer_ips.clone(),
        tags: host_api::parse_tags(&args.tags),
        version: version.to_owned(),
        installer: Some(std::env::current_exe()?),
        resurrect: !args.no_resurrect,
        background_services: BUILD_SERVICES.map(str::to_owned).into(),
        ..defaults
    })
}

/// Finds `flynn-init` next to this executable or in the standard locations.
fn supervisor() -> anyhow::Result<PathBuf> {
    let beside = std::env::current_exe()?.with_file_name("flynn-init");
    let places = [beside, "/usr/lib/flynn/flynn-init".into(), "/usr/local/bin/flynn-init".into()];
    let found = places.into_iter().find(|path| path.exists());
    found.context("cannot find flynn-init: set its path with --flynn-init")
}

fn network_config(
    args: &DaemonArgs,
    config: &crate::Config,
) -> anyhow::Result<host_network::Config> {
    let defaults = host_network::Config::new(args.data_dir.join("network"), config.external_ip);
    Ok(host_network::Config {
        bridge: args.bridge_name.parse()?,
        table: args.nft_table.parse()?,
        guarded_ports: defaults.guarded_ports.iter().copied().chain([args.http_port]).collect(),
        api_port: args.http_port,
        fast_path: !args.no_fast_path,
        closed_networks: args.closed_networks.clone(),
        isolate_apps: args.isolate_apps,
        wireguard: wireguard_config(args),
        database_ports: match args.database_ports.as_slice() {
            [] => defaults.database_ports.clone(),
            ports => ports.iter().copied().collect(),
        },
        ..defaults
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_arguments_win() {
        let command = DaemonArgs::augment_args(clap::Command::new("daemon")).no_binary_name(true);
        let args = ["--id", "a", "--tags", "x=y", "--id", "b"];
        let args = DaemonArgs::from_arg_matches(&command.get_matches_from(args)).unwrap();
        assert_eq!((args.id.as_deref(), args.tags.as_str()), (Some("b"), "x=y"));
    }
}
