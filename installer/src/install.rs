//! `flynn-host install`: sets up a platform that starts at boot. Running it again resumes an interrupted
//! installation, and restarts what a crash or reboot stopped. `script/up` uses it too.

mod checks;
mod client;
mod nightly_backup;
mod peers;
mod prompt;
mod registries;
mod restore;
mod settings;
mod trial;
mod wireguard;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use operator::{BootstrapOptions, KEY_IS_RETIRED, Target, UpdateMode, duration, hinted, stdout};

pub(crate) use self::checks::{check_joining_machine, require_ipv4};
pub use self::nightly_backup::timer_condition as backup_timer_condition;
use self::peers::Peers;
use self::settings::Settings;
use crate::update::parts;
use crate::{DATA_DIR, FindConflicts, ImportImages, init, join, service, start};

/// Where the package installs the system images.
pub const IMAGES: &str = "/usr/share/flynn/images";
/// In the data directory: the `flynn cluster add` command, written when the bootstrap is complete.
const BOOTSTRAP_OUT: &str = "bootstrap.out";

#[derive(Debug, Args)]
pub struct InstallArgs {
    /// Cluster domain. Apps get subdomains of it, which must resolve to this machine. [default: a prompt; with --yes, flynn.localhost; or the backup's]
    #[arg(long)]
    domain: Option<String>,
    /// Use a domain such as 203-0-113-7.sslip.io, which needs no DNS records. Behind NAT, pass the public address. [default: this machine's address, or the first of --peer-ips]
    #[arg(long, value_name = "ADDRESS", require_equals = true)]
    #[arg(conflicts_with_all = ["domain", "from_backup"])]
    trial_domain: Option<Option<Ipv4Addr>>,
    /// HTTP port. [default: 80, or the backup's]
    #[arg(long)]
    http_port: Option<String>,
    /// HTTPS port. [default: 443, or the backup's]
    #[arg(long)]
    https_port: Option<String>,
    /// The IP address of one of this machine's interfaces, not a NAT address. Defaults to the address of the default route.
    #[arg(long)]
    external_ip: Option<String>,
    /// Comma-separated IP addresses of all hosts of a new cluster. Run the same command on each: the first one bootstraps.
    #[arg(long, value_delimiter = ',')]
    peer_ips: Vec<Ipv4Addr>,
    /// Do not encrypt the traffic between hosts. Required if one of several hosts has no WireGuard.
    #[arg(long)]
    no_encryption: bool,
    /// ADDRESS:ENDPOINT:KEY for each of --peer-ips, from `flynn install`.
    #[arg(long, hide = true, value_delimiter = ',', value_parser = wireguard::parse_peer)]
    #[arg(requires = "peer_ips", conflicts_with = "no_encryption")]
    wireguard_peers: Vec<host_api::Peer>,
    /// How long to wait for the other hosts, and for each system job if that is more than 5m.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = duration::seconds::<u32>)]
    timeout: u32,
    /// Private network for jobs, of which each host gets a /24. [default: 10.57.0.0/16 if unused]
    #[arg(long, value_name = "CIDR")]
    network: Option<String>,
    /// Contact email for the certificate authority.
    #[arg(long)]
    email: Option<String>,
    #[command(flatten)]
    restore: operator::RestoreArgs,
    /// The name of a backup on standard input.
    #[arg(long, hide = true, requires = "from_backup")]
    backup_name: Option<String>,
    /// Directory for the platform's data.
    #[arg(long, default_value = DATA_DIR)]
    data_dir: PathBuf,
    /// Directory of the system images.
    #[arg(long, default_value = IMAGES)]
    images: PathBuf,
    /// Do not prompt.
    #[arg(short, long)]
    yes: bool,
    /// Check the machine's prerequisites without changing anything.
    #[arg(long)]
    check: bool,
    /// Do not print the next steps, which include the cluster key and the link that creates the first admin.
    #[arg(long)]
    brief: bool,
    /// Do not add the cluster to this user's `flynn` command, which requires that the domain resolves.
    #[arg(long)]
    no_client: bool,
    /// Additional arguments for `flynn-host daemon`.
    #[arg(last = true)]
    daemon: Vec<String>,
}

/// Checks the machine, starts the daemon and bootstraps the platform.
pub async fn run(
    mut args: InstallArgs,
    create_key: impl join::CreateKey,
    import_images: impl ImportImages,
    find_conflicts: impl FindConflicts,
) -> anyhow::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Err(hinted("the installation must run as root", "run `sudo flynn-host install`"));
    }
    let data_dir = std::path::absolute(&args.data_dir)?;
    crate::data_dir::check(&data_dir)?;
    let mut settings = Settings::load(&data_dir)?;
    if settings.is_new && data_dir.join(join::FILE).exists() {
        let hint = "to start its daemon, run `flynn-host start`; to continue the join, run `flynn-host join`";
        return Err(hinted("this host has joined a cluster", hint));
    }
    if args.external_ip.is_none() && settings.external_ip.is_empty() {
        checks::require_ipv4().await?;
    }
    if let Some(address) = args.trial_domain {
        args.domain = Some(trial::domain(address, &args)?);
    }
    if !args.yes && !args.check {
        prompt::settings(&mut settings, &args)?;
    }
    let backup = restore::prepare(&args, &mut settings, &data_dir).await?;
    settings.domain.replace_with(args.domain);
    settings.http_port.replace_with(args.http_port);
    settings.https_port.replace_with(args.https_port);
    settings.external_ip.replace_with(args.external_ip);
    settings.email.replace_with(args.email);
    if settings.is_new {
        prompt::check_email(&settings.email.to_string())?;
    }
    let peers = Peers::resolve(&args.peer_ips, &mut settings)?;
    let is_first = peers.as_ref().is_none_or(|peers| peers.own == peers.first());
    // Without the backup, this run would create an empty platform with its domain.
    if is_first
        && backup.is_none()
        && settings.backup().is_some()
        && !data_dir.join("bootstrap.json").exists()
    {
        return Err(hinted("this host's restore is incomplete", "pass --from-backup again"));
    }
    checks::run(&settings, &data_dir).await?;
    if let Some(peers) = peers.as_ref().filter(|_| settings.is_new && !args.no_encryption) {
        // The key only shows that this host can use WireGuard. The bootstrap checks the other hosts.
        let daemon_args = [init::configured_args(), args.daemon.clone()].concat();
        if let Err(error) = create_key(&daemon_args, peers.own).await {
            let fix = "fix this, then run the command again";
            return Err(operator::unencrypted_refusal(&format!("{error:#}"), fix));
        }
    }
    if settings.is_new && is_first && backup.is_none() && !args.no_client {
        trial::check_resolves(&settings.domain.to_string()).await?;
    }
    if !args.images.is_dir() {
        let message = format!("no system images found in {}", args.images.display());
        return Err(hinted(message, "set their directory with --images"));
    }
    let is_packaged = args.images == Path::new(IMAGES);
    if is_packaged && settings.is_new {
        parts::require_base()?;
    }
    let ports = [settings.http_port.to_string().parse()?, settings.https_port.to_string().parse()?];
    settings.network.replace_with(args.network);
    let given = Some(settings.network.to_string()).filter(|given| !given.is_empty());
    let variable = std::env::var(operator::NETWORK_VARIABLE).ok().filter(|it| !it.is_empty());
    let given = given.or(variable);
    let conflicts = async |network| find_conflicts(network, ports).await;
    let mut chosen = operator::choose_job_network(&data_dir, given.as_deref(), conflicts).await?;
    if args.check {
        stdout(&format!("{}this machine can run the platform\n", chosen.warnings));
        return Ok(());
    }
    if !args.yes {
        prompt::confirm(&plan(&settings, chosen.network, &data_dir, args.no_client))?;
    }
    settings.save(&data_dir)?;
    let mut daemon = args.daemon;
    // Once a host has run, its peers may have changed.
    let is_unconfigured = settings.is_new || !data_dir.join("host.redb").exists();
    if let Some(peers) = peers.as_ref().filter(|_| is_unconfigured) {
        init::set_peers(peers.own, &peers.all)?;
    }
    if let Some(peers) = peers.as_ref().filter(|_| !args.wireguard_peers.is_empty()) {
        init::add_args(&wireguard::seed(&args.wireguard_peers, peers.own, &data_dir)?)?;
    }
    if !settings.external_ip.is_empty() {
        daemon.extend(["--external-ip".to_owned(), settings.external_ip.to_string()]);
    }
    start::with_args(data_dir.clone(), daemon).await?;
    if let Some(backup) = backup.as_ref().filter(|_| is_packaged) {
        let providers = Vec::from_iter(backup.resources()?.into_iter().map(|it| it.provider));
        Box::pin(parts::add_for_restore(&providers, &data_dir)).await?;
    }
    import_images(&data_dir, &args.images).await?;
    if let Some(first) = peers.as_ref().filter(|_| !is_first).map(Peers::first) {
        stdout(&format!(
            "{}this host is ready; {first} bootstraps the platform\n",
            chosen.warnings
        ));
        return Ok(());
    }
    let mut options = platform_options(&data_dir)?;
    options.timeout = Duration::from_secs(args.timeout.into());
    options.wait_timeout = options.wait_timeout.max(options.timeout);
    options.job_timeout = options.wait_timeout;
    let is_restore = backup.is_some();
    options.hold = args.restore.hold || settings.is_held();
    (options.from_backup, options.backup) = (args.restore.from_backup, backup);
    let warnings = if !is_restore && operator::has_platform(&options)? {
        operator::update(&options, UpdateMode::Apply).await?
    } else {
        String::new()
    };
    // Set after the update, which must not add it to a platform that has none.
    options.env.insert(operator::NETWORK_VARIABLE.to_owned(), chosen.network.to_string());
    // After the bootstrap, some of the initial hosts may have been removed.
    if let Some(peers) = peers.filter(|_| !data_dir.join(BOOTSTRAP_OUT).exists()) {
        // The job network must be unused on the other hosts too, and only those that respond are checked.
        peers.wait(options.timeout).await?;
        options.peer_ips = peers.all;
        options.env.remove(operator::NETWORK_VARIABLE);
        chosen.warnings = operator::set_job_network(&mut options, given).await?;
    }
    let notice = Box::pin(operator::encrypt_new_cluster(&options, !args.no_encryption, stdout));
    chosen.warnings += &notice.await?;
    let hold = options.hold;
    if !data_dir.join(BOOTSTRAP_OUT).exists() {
        nightly_backup::request(&data_dir)?;
    }
    let cluster = bootstrap(options, &settings, &data_dir).await?;
    if is_restore && is_packaged {
        // So far, only this host has the optional parts.
        Box::pin(parts::complete(false, &data_dir)).await;
    }
    let is_held = operator::is_held(&Target::default(), hold).await;
    chosen.warnings += &nightly_backup::enable(&data_dir, is_held).await?;
    // A retired key must not replace this user's current credential. The domain of a held copy is the original's.
    if let Some(cluster) = cluster.as_ref().filter(|_| !args.no_client && !is_held) {
        client::configure(cluster, &data_dir, is_restore).await?;
    }
    match &cluster {
        _ if args.brief => {}
        _ if is_held => stdout(&format!("\n{}", operator::HELD_NOTICE)),
        Some(cluster) => stdout(&next_steps(&settings, cluster)),
        None => stdout(&format!("\nFlynn is running at {}.\n{KEY_IS_RETIRED}\n", settings.domain)),
    }
    // Repeated, because the bootstrap's output has scrolled past them.
    stdout(&(warnings + &chosen.warnings));
    if !args.brief && !is_held {
        stdout(&operator::dashboard_notice(&Target::default()).await);
    }
    if is_restore { operator::report_restore(&data_dir) } else { Ok(()) }
}

/// The summary that the operator confirms.
fn plan(settings: &Settings, network: netplan::Block, data_dir: &Path, no_client: bool) -> String {
    let client =
        if no_client { "" } else { "  - add it to the clusters of this user's flynn command\n" };
    let boot = if service::has_systemd() {
        "start the daemon flynn-host now and at every boot (systemd unit flynn-host.service)"
    } else {
        "start the daemon flynn-host now; without systemd, you must run `flynn-host start` after each boot"
    };
    let verb = if settings.backup().is_some() { "restore" } else { "create" };
    format!(
        "This will\n  - {boot}\n  - store images, apps and databases in {}\n  - {verb} the platform \
         {} with port {} for HTTP and {} for HTTPS\n  - give jobs addresses in {network}, and let their traffic pass iptables\n\
         {client}{}",
        data_dir.display(),
        settings.domain,
        settings.http_port,
        settings.https_port,
        nightly_backup::plan(),
    )
}

/// Builds the options for a bootstrap or an update from the saved settings.
pub(crate) fn platform_options(data_dir: &Path) -> anyhow::Result<BootstrapOptions> {
    let settings = Settings::load(data_dir)?;
    let mut options = BootstrapOptions::new(data_dir);
    // On a slow machine, the first job of a large image takes minutes.
    options.job_timeout = options.wait_timeout;
    options.env = std::env::vars().collect();
    options.env.extend(registries::environment(&options.env));
    for (name, value) in [
        ("CLUSTER_DOMAIN", &settings.domain),
        ("HTTP_PORT", &settings.http_port),
        ("HTTPS_PORT", &settings.https_port),
        ("ACME_CONTACT", &settings.email),
    ] {
        options.env.insert(name.to_owned(), value.to_string());
    }
    Ok(options)
}

/// Runs the remaining bootstrap steps. `None` if the key that they generated no longer works.
async fn bootstrap(
    options: BootstrapOptions,
    settings: &Settings,
    data_dir: &Path,
) -> anyhow::Result<Option<client::Cluster>> {
    let outcome = operator::bootstrap(options, false, &Target::default()).await?;
    let line = outcome.cluster_add.context("the bootstrap did not return a cluster key")?;
    let cluster =
        Some(client::Cluster::parse(&line, settings)?).filter(|_| !outcome.is_key_retired);
    // For script/up, and so that the operator can look up the key later.
    let text = cluster.as_ref().map_or(KEY_IS_RETIRED.to_owned(), client::Cluster::line) + "\n";
    kit_atomic_file::replace(&data_dir.join(BOOTSTRAP_OUT), text.as_bytes(), 0o600)?;
    Ok(cluster)
}

fn next_steps(settings: &Settings, cluster: &client::Cluster) -> String {
    format!(
        "\nFlynn is running at {}. To use it as another user or from another machine:\n  {}\n\
         Once the dashboard has a public certificate, clients and CI jobs need no pin (-p).\n\
         Try, as root:\n  flynn create hello\n  flynn -a hello deploy --image nginx:1.27\n  flynn-host doctor\n\
         Backups on this server are lost with it. To store them in a bucket:\n  flynn cluster backup schedule --to s3://BUCKET/flynn\n",
        settings.domain,
        cluster.line(),
    )
}
