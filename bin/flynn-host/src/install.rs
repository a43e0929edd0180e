//! `flynn-host install`: from a machine with this program to a platform that starts at every boot. Another run
//! continues an interrupted one, and starts what a crash or a reboot stopped. `script/up` uses it too.

mod ask;
mod checks;
mod client;
mod nightly_backup;
mod registries;
mod settings;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::Args;
use operator::{BootstrapOptions, Target, UpdateMode, say};

pub(crate) use self::nightly_backup::FOLDER as BACKUP_FOLDER;
use self::settings::Settings;
use crate::{image, service, start};

/// Where the package has the system images.
pub(crate) const IMAGES: &str = "/usr/share/flynn/images";

/// Arguments of `install`.
#[derive(Debug, Args)]
pub(crate) struct InstallArgs {
    /// Domain of the platform: apps are below it, and its names must lead to this machine. [flynn.localhost]
    #[arg(long)]
    domain: Option<String>,
    /// Port for HTTP. [80]
    #[arg(long)]
    http_port: Option<String>,
    /// Port for HTTPS. [443]
    #[arg(long)]
    https_port: Option<String>,
    /// This machine's address; that of the default route if empty.
    #[arg(long)]
    external_ip: Option<String>,
    /// Where the authority that issues certificates may write to.
    #[arg(long)]
    email: Option<String>,
    /// Where the platform stores its data.
    #[arg(long, default_value = start::DATA_DIR)]
    data_dir: PathBuf,
    /// The system images.
    #[arg(long, default_value = IMAGES)]
    images: PathBuf,
    /// Ask nothing.
    #[arg(short, long)]
    yes: bool,
    /// Check the machine, and change nothing.
    #[arg(long)]
    check: bool,
    /// Leave out what can be typed next.
    #[arg(long, hide = true)]
    brief: bool,
    /// More arguments of the daemon.
    #[arg(last = true)]
    daemon: Vec<String>,
}

pub(crate) async fn run(args: InstallArgs) -> anyhow::Result<()> {
    if !rustix::process::geteuid().is_root() {
        bail!("this starts containers and must run as root: try sudo flynn-host install");
    }
    let data_dir = std::path::absolute(&args.data_dir)?;
    let mut settings = Settings::load(&data_dir)?;
    if !args.yes && !args.check {
        ask::settings(&mut settings, &args)?;
    }
    settings.domain.replace_with(args.domain);
    settings.http_port.replace_with(args.http_port);
    settings.https_port.replace_with(args.https_port);
    settings.external_ip.replace_with(args.external_ip);
    settings.email.replace_with(args.email);
    checks::run(&settings, &data_dir).await?;
    if !args.images.is_dir() {
        bail!("there are no system images in {}: name them with --images", args.images.display());
    }
    if args.check {
        say("this machine can run the platform\n");
        return Ok(());
    }
    if !args.yes {
        ask::agreement(&plan(&settings, &data_dir))?;
    }
    settings.save(&data_dir)?;
    let mut daemon = args.daemon;
    if !settings.external_ip.is_empty() {
        daemon.extend(["--external-ip".to_owned(), settings.external_ip.to_string()]);
    }
    start::with_args(data_dir.clone(), daemon).await?;
    image::import_all(&data_dir, &args.images, image::LOCAL_URL).await?;
    let cluster = bootstrap(&settings, &data_dir).await?;
    let name = client::configure(&cluster, &data_dir).await?;
    nightly_backup::enable(&name).await?;
    if !args.brief {
        say(&next_steps(&settings, &cluster));
    }
    Ok(())
}

/// What an operator agrees to.
fn plan(settings: &Settings, data_dir: &Path) -> String {
    let boot = if service::has_systemd() {
        "start the daemon flynn-host now and at every boot (systemd unit flynn-host.service)"
    } else {
        "start the daemon flynn-host now; at boot, `flynn-host start` has to be run, for there is no systemd"
    };
    format!(
        "This will\n  - {boot}\n  - store images, apps and databases in {}\n  - create the platform \
         {} with port {} for HTTP and {} for HTTPS\n  - add it to the clusters of this user's flynn command\n{}",
        data_dir.display(),
        settings.domain,
        settings.http_port,
        settings.https_port,
        nightly_backup::plan(),
    )
}

/// What the steps of a bootstrap or an update need to know.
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

/// Runs the steps that are not done yet, and updates those of an earlier version.
async fn bootstrap(settings: &Settings, data_dir: &Path) -> anyhow::Result<client::Cluster> {
    let options = platform_options(data_dir)?;
    if operator::has_platform(&options)? {
        operator::update(&options, UpdateMode::Apply).await?;
    }
    let outcome = operator::bootstrap(options, false, &Target::default()).await?;
    let line = outcome.cluster_add.context("the bootstrap made no key")?;
    let cluster = client::Cluster::of_line(&line, settings)?;
    // For script/up, and for whoever looks for the key later.
    let text = format!("{}\n", cluster.line());
    kit_atomic_file::replace(&data_dir.join("bootstrap.out"), text.as_bytes(), 0o600)?;
    Ok(cluster)
}

fn next_steps(settings: &Settings, cluster: &client::Cluster) -> String {
    format!(
        "\nFlynn runs as {}. To use it from another machine:\n  {}\nTry:\n  flynn create hello\n  \
         flynn -a hello deploy --image nginx:1.27\n  flynn-host doctor\n",
        settings.domain,
        cluster.line(),
    )
}
