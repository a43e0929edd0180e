//! `flynn-host`: parses the command line and dispatches. Installation and updates are in the crate `installer`,
//! cluster-wide commands in `operator`, and the daemon in `host`.

#[cfg(test)]
#[path = "../../../cli/tests/flynn/duration_grammar.rs"]
mod duration_grammar;
mod image;
mod installation;
#[cfg(test)]
mod reference;

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

use clap::{Args, CommandFactory as _, Parser, Subcommand};
use host::commands::{LOCAL_URL, Permanent, daemon, disk, teardown};
use installer::{admin_cli, init, install, join, start, update, watch};
use operator::{Target, stdout};

/// The package version, or the crate version in builds without a package.
const VERSION: &str = match option_env!("FLYNN_VERSION") {
    Some(version) => version,
    None => env!("CARGO_PKG_VERSION"),
};

#[derive(Debug, Parser)]
#[command(name = "flynn-host", about = "Run the Flynn host daemon and administer a cluster.", version = VERSION)]
#[command(color = clap::ColorChoice::Never)]
struct Cli {
    /// Use only the host at this URL and bypass service discovery, for example `http://192.0.2.10:1113`.
    #[arg(long, global = true, env = "FLYNN_HOST_URL", value_name = "URL")]
    host_url: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Install Flynn on this machine: check prerequisites, start the daemon at boot and bootstrap the platform.
    Install(install::InstallArgs),
    /// Add this machine to a cluster, with a token from `flynn-host join-token`.
    Join(join::JoinArgs),
    /// Update the hosts and the platform, one host and one component at a time.
    Update(update::UpdateArgs),
    /// Write the daemon's configuration file.
    Init(init::InitArgs),
    /// Run the host daemon in the foreground.
    Daemon(Box<daemon::DaemonArgs>),
    /// Run the daemon and restart it if it crashes, for machines without systemd.
    Watch(watch::WatchArgs),
    /// Start the daemon in the background, or replace a daemon of another version. Jobs keep running.
    Start(start::StartArgs),
    #[command(flatten)]
    Operator(operator::Command),
    /// Run a flynn command as a cluster admin, without the cluster key or a login.
    Cli(admin_cli::CliArgs),
    /// Import, pull, list or remove this host's images.
    Image(image::ImageArgs),
    /// Show this host's disk usage.
    Disk(disk::DiskArgs),
    /// Stop the daemon and its jobs, and remove its cgroups, network and mounts. Data is kept.
    Teardown(teardown::TeardownArgs),
    /// Exit with status 1 if the backup timer should be skipped, for flynn-backup.service.
    #[command(hide = true)]
    BackupTimerCondition,
    /// Print the completion script for a shell.
    Completion {
        /// Shell that loads the script.
        shell: clap_complete::Shell,
    },
    /// Show the version.
    Version(VersionArgs),
}

#[derive(Debug, Args)]
struct VersionArgs {
    /// Omit the commit.
    #[arg(long)]
    release: bool,
}

fn main() -> ExitCode {
    kit_nss::disable_modules();
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // Help and usage errors both go to standard output, as in the original.
            stdout(&error.render().to_string());
            return ExitCode::from(u8::from(error.use_stderr()));
        }
    };
    kit_diagnostics::start_logging();
    match dispatch(cli) {
        Ok(code) => code,
        Err(error) => {
            let (error, code) = match error.downcast() {
                Ok(Permanent(error)) => (error, installer::permanent_failure_status().into()),
                Err(error) => (error, ExitCode::FAILURE),
            };
            // Nothing can be done when standard error is closed.
            let _ = std::io::stderr().write_all(operator::format_error(&error).as_bytes());
            code
        }
    }
}

fn dispatch(cli: Cli) -> anyhow::Result<ExitCode> {
    if let Command::Daemon(args) = cli.command {
        // Before any thread exists: it enters a mount namespace.
        return daemon::run::<installation::ThisMachine>(*args).map(|()| ExitCode::SUCCESS);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let code = runtime.block_on(run(cli));
    // A pending read of standard input must not delay the exit.
    runtime.shutdown_background();
    code
}

async fn run(cli: Cli) -> anyhow::Result<ExitCode> {
    match cli.command {
        Command::Daemon(_) => {}
        Command::Operator(command) => {
            let configured_hosts = daemon::configured_hosts();
            return operator::run(
                command,
                &Target { host_url: cli.host_url, configured_hosts },
                image::pull,
            )
            .await;
        }
        Command::Cli(args) => {
            let target = Target { host_url: cli.host_url, ..Target::default() };
            return admin_cli::run(args, &target, VERSION).await;
        }
        Command::Install(args) => {
            install::run(args, daemon::create_key, import_images, find_conflicts).await?;
        }
        Command::Join(args) => {
            let (identify, create_key) = (daemon::identify, daemon::create_key);
            join::run(args, VERSION, identify, create_key, import_images, find_conflicts).await?;
        }
        Command::Update(args) => update::run(args, import_images).await?,
        Command::Init(args) => init::run(&args)?,
        Command::Watch(args) => return watch::run(args).await,
        Command::Start(args) => start::run(args).await?,
        Command::Image(args) => image::run(args).await?,
        Command::Disk(args) => disk::run(args, installer::BACKUP_DIR).await?,
        Command::Teardown(args) => {
            start::stop(&args.data_dir).await?;
            teardown::run(args).await?;
        }
        Command::BackupTimerCondition => return Ok(install::backup_timer_condition().await),
        Command::Completion { shell } => stdout(&completion(shell)),
        Command::Version(args) => stdout(&format!("{}\n", version(args.release))),
    }
    Ok(ExitCode::SUCCESS)
}

async fn import_images(data_dir: &Path, from: &Path) -> anyhow::Result<()> {
    image::import_all(data_dir, from, LOCAL_URL).await
}

async fn find_conflicts(
    network: host_network::Block,
    ports: [u16; 2],
) -> Vec<host_api::NetworkConflict> {
    // Only the default names and ports of this configuration are used.
    let config = host_network::Config::new(installer::DATA_DIR, std::net::Ipv4Addr::LOCALHOST);
    host_network::find_conflicts(&config, network, &ports).await
}

fn completion(shell: clap_complete::Shell) -> String {
    let mut script = Vec::new();
    // For a program whose name has a dash, the generated script for bash completes nothing after the first word.
    let name = if shell == clap_complete::Shell::Bash { "flynn_host" } else { "flynn-host" };
    clap_complete::generate(shell, &mut Cli::command(), name, &mut script);
    String::from_utf8_lossy(&script).replace(name, "flynn-host")
}

fn version(release: bool) -> &'static str {
    if release { VERSION.split(['-', '+']).next().unwrap_or(VERSION) } else { VERSION }
}
