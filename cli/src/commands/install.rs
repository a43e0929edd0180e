//! `flynn install`: creates a cluster over SSH. All state is on the hosts, so that the same command continues an
//! interrupted installation from any machine.

mod checks;
mod client;
pub(crate) mod domain;
mod package;
mod release;
mod restore;
pub(crate) mod ssh;
mod wireguard;

use std::net::Ipv4Addr;
use std::path::PathBuf;

use self::checks::Host;
use self::package::Package;
use self::restore::Restore;
use self::ssh::{Facts, Failure, Ssh};
use crate::attached::unless_interrupted;
use crate::context::Context;
use crate::error::{Error, Result};

/// Install a cluster on one host, or on three or more, over SSH
///
/// All hosts are checked before any is changed. Run the command again to continue after an interruption. It adds the
/// cluster to ~/.flynnrc, and prints the link that creates the dashboard's first admin.
#[derive(Debug, clap::Parser)]
#[command(
    override_usage = "flynn install [--domain <domain> | --trial-domain] [--package <file>] [options] <host>...\n\
    flynn install --from-backup <source> [--identity <file>] [--hold] [--package <file>] [options] <host>..."
)]
pub(crate) struct Args {
    /// Cluster domain. It and its subdomains must resolve to the hosts. Without it, the command prompts
    #[arg(long, value_name = "domain", default_value = "", hide_default_value = true)]
    domain: String,
    /// Use a domain such as 203-0-113-7.sslip.io, which needs no DNS records; defaults to the address of the first host
    #[arg(long, value_name = "address", require_equals = true)]
    #[arg(conflicts_with_all = ["domain", "from_backup"])]
    trial_domain: Option<Option<Ipv4Addr>>,
    /// Restore a backup, with its domain and ports: a file or an s3:// URL. A directory or an s3:// prefix stands for
    /// its newest complete backup
    #[arg(long, value_name = "source")]
    from_backup: Option<String>,
    /// The age identity file that decrypts the backup
    #[arg(long, value_name = "file", requires = "from_backup")]
    identity: Option<PathBuf>,
    /// Start no apps and contact nothing outside until `flynn cluster hold release`
    #[arg(long, requires = "from_backup")]
    hold: bool,
    /// The Debian package to upload, with the flynn-* packages beside it; by default, hosts without Flynn
    /// download a release
    #[arg(long, value_name = "file")]
    package: Option<PathBuf>,
    /// Comma-separated addresses at which the hosts reach each other, in the order of the hosts; defaults to those of
    /// their default routes
    #[arg(long, value_name = "addresses", value_delimiter = ',')]
    peer_ips: Vec<Ipv4Addr>,
    /// Comma-separated public addresses in the order of the hosts, for hosts behind NAT or at different providers.
    /// They then connect only through WireGuard, on UDP port 1115
    #[arg(long, value_name = "addresses", value_delimiter = ',')]
    public_ips: Vec<Ipv4Addr>,
    /// Do not encrypt the traffic between hosts. Required if one of several hosts has no WireGuard
    #[arg(long, conflicts_with = "public_ips")]
    no_encryption: bool,
    /// HTTP port; defaults to 80
    #[arg(long, value_name = "port")]
    http_port: Option<u16>,
    /// HTTPS port; defaults to 443
    #[arg(long, value_name = "port")]
    https_port: Option<u16>,
    /// Private network for jobs; defaults to 10.57.0.0/16 if that is unused
    #[arg(long, value_name = "cidr")]
    network: Option<String>,
    /// Contact email for the certificate authority
    #[arg(long, value_name = "email")]
    email: Option<String>,
    /// Local name for the cluster; defaults to `default`, or to the domain if that is taken
    #[arg(long, value_name = "name")]
    name: Option<String>,
    /// Only check the hosts
    #[arg(long)]
    check: bool,
    /// SSH destination, such as root@192.0.2.11. Users other than root need sudo without a password
    #[arg(required = true, value_name = "host")]
    hosts: Vec<String>,
}

pub(crate) async fn run(mut args: Args, context: &mut Context<'_>) -> Result<()> {
    let destinations = destinations(&args, context)?;
    // The prompt comes first, because it blocks the handling of signals below.
    if args.domain.is_empty() && args.from_backup.is_none() {
        args.domain = Box::pin(domain::choose(&args, &destinations, context)).await?;
    }
    let message = "the installation was interrupted: run the command again to continue";
    unless_interrupted(message, Box::pin(install(args, destinations, context))).await
}

async fn install(mut args: Args, destinations: Vec<Ssh>, context: &mut Context<'_>) -> Result<()> {
    let restore = Restore::prepare(&mut args, &destinations, context).await?;
    let args = &args;
    client::choose_name(args, false, context)?;
    let mut package = None;
    let mut layers = Vec::new();
    if let Some(path) = &args.package {
        let opened = Package::open(context.environment.directory.join(path)).await?;
        layers = opened.find_layer_packages().await?;
        package = Some(opened);
    }
    let layers_size = layers.iter().map(|package| package.size).sum();
    let backup = restore.as_ref().map(|restore| restore.checksum.as_str());
    let (hosts, release) =
        checks::check(&destinations, args, (package.as_ref(), layers_size), backup, context)
            .await?;
    let (first, others) = (&hosts[0], &hosts[1..]);
    let is_new = restore.is_none() && !first.facts.has("has-bootstrap");
    let name = client::choose_name(args, is_new, context)?;
    for Host { ssh, facts, address } in &hosts {
        context.stderr(format!("  {}: {} at {address}", ssh.destination, facts.get("hostname")))?;
    }
    if package.is_some() && layers.is_empty() {
        context.stderr(format!(
            "warning: {} is not in the directory of --package: \
             the installation fails on hosts that lack it",
            first.package_file("flynn-build")
        ))?;
    }
    if args.check {
        return context.stderr(
            "The hosts passed the checks. The package and the job network were not checked.",
        );
    }
    if let Some(version) = &release {
        release::install(&hosts, version, context).await?;
    }
    for host in &hosts {
        let missing = package.iter().filter(|it| host.facts.get("checksum") != it.checksum);
        for package in missing.chain(&layers) {
            package.install(host.ssh, context).await?;
        }
    }
    let keys = wireguard::exchange_keys(&hosts, args, context).await?;
    let options = install_options(args, &hosts, keys);
    let words: Vec<_> = ["install"].into_iter().chain(options.iter().map(String::as_str)).collect();
    for host in others {
        context.stderr(format!("Starting {}", host.ssh.destination))?;
        step(host.ssh, &words, context).await?;
    }
    let first = first.ssh;
    let Some(restore) = restore else {
        context.stderr(format!("Starting {} and bootstrapping the platform", first.destination))?;
        step(first, &words, context).await?;
        let access = step(first, &["access"], context).await?;
        return client::add(&name, &args.domain, first, &access, context).await;
    };
    context.stderr(format!("Uploading the backup to {} and restoring it", first.destination))?;
    let restored = match restore.run(first, &words[1..], context).await? {
        Err(failure @ Failure::Connection(_)) => return Err(failed(first, failure)),
        restored => restored,
    };
    // The platform also runs if some data was not restored.
    let access = step(first, &["access"], context).await?;
    if access.has("cluster-add") {
        client::add_restored(&name, &args.domain, first, &access, context).await?;
    }
    restored.map(drop).map_err(|failure| failed(first, failure))
}

/// Validates the arguments that name hosts.
fn destinations(args: &Args, context: &Context<'_>) -> Result<Vec<Ssh>> {
    let hosts = args.hosts.len();
    if hosts == 2 {
        return Err(Error::msg("a cluster of two hosts stops when either fails")
            .hint("name one host, or at least three"));
    }
    for (flag, addresses) in [("peer", args.peer_ips.len()), ("public", args.public_ips.len())] {
        if addresses != 0 && addresses != hosts {
            return Err(Error::msg(format!(
                "--{flag}-ips needs one address per host: expected {hosts}, got {addresses}"
            )));
        }
    }
    if hosts == 1 && !args.public_ips.is_empty() {
        return Err(Error::msg("--public-ips requires at least three hosts").hint("omit it"));
    }
    let program = context.environment.find_program("ssh");
    let program =
        program.ok_or_else(|| Error::msg("ssh was not found").hint("install OpenSSH's client"))?;
    args.hosts.iter().map(|host| Ssh::new(&program, host)).collect()
}

/// The options of `flynn-host install`, which are the same on every host.
fn install_options(args: &Args, hosts: &[Host<'_>], keys: Option<String>) -> Vec<String> {
    let options = [
        ("domain", Some(args.domain.clone())),
        ("peer-ips", (hosts.len() > 1).then(|| checks::peer_ips(hosts))),
        (
            "external-ip",
            args.peer_ips.first().filter(|_| hosts.len() == 1).map(Ipv4Addr::to_string),
        ),
        ("http-port", args.http_port.map(|port| port.to_string())),
        ("https-port", args.https_port.map(|port| port.to_string())),
        ("network", args.network.clone()),
        ("email", args.email.clone()),
        ("wireguard-peers", keys),
    ];
    let given =
        options.into_iter().filter_map(|(name, value)| Some(format!("--{name}={}", value?)));
    given.chain(args.no_encryption.then(|| "--no-encryption".to_owned())).collect()
}

/// Runs a step of `host.sh` that must succeed.
async fn step(host: &Ssh, words: &[&str], context: &mut Context<'_>) -> Result<Facts> {
    host.step(words, context).await?.map_err(|failure| failed(host, failure))
}

fn failed(host: &Ssh, failure: Failure) -> Error {
    let host = &host.destination;
    match failure {
        Failure::Connection(cause) => {
            Error::msg(format!("the connection to {host} failed: {cause}"))
                .hint("run the command again to continue")
        }
        Failure::Command(_) => Error::msg(format!("the installation failed on {host}"))
            .hint("fix the problem shown above, then run the command again to continue"),
    }
}
