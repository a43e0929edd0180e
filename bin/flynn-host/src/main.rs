//! `flynn-host`: reads the command line and chooses. Here are the commands for this machine's own daemon; those for
//! the whole cluster are in the crate `operator`.

mod daemon;
mod disk;
mod image;
mod init;
mod install;
mod service;
mod start;
mod teardown;
mod update;
mod watch;

use std::io::Write as _;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use operator::{Target, say};

/// That of the package, or of the source if it is built without one.
const VERSION: &str = match option_env!("FLYNN_VERSION") {
    Some(version) => version,
    None => env!("CARGO_PKG_VERSION"),
};

#[derive(Debug, Parser)]
#[command(name = "flynn-host", about = "The host daemon and the operator's commands.", version = VERSION)]
struct Cli {
    /// Talk to this host only, without service discovery, as in http://192.0.2.10:1113.
    #[arg(long, global = true, env = "FLYNN_HOST_URL", value_name = "URL")]
    host_url: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Make this machine a server with a platform: check it, start the daemon at every boot, bootstrap.
    Install(install::InstallArgs),
    /// Update the hosts and the platform, one host and one component after the other.
    Update(update::UpdateArgs),
    /// Write the daemon's configuration file.
    Init(init::InitArgs),
    /// Run the daemon of this host.
    Daemon(Box<daemon::DaemonArgs>),
    /// Run the daemon and start it again when it dies; for machines without systemd.
    Watch(watch::WatchArgs),
    /// Start the daemon in the background, or replace one of another version; jobs run on.
    Start(start::StartArgs),
    #[command(flatten)]
    Operator(operator::Command),
    /// Import or list images of this host.
    Image(image::ImageArgs),
    /// Show what takes the space of this host's disk.
    Disk(disk::DiskArgs),
    /// End the daemon and its jobs, and remove everything of it from this machine except its data.
    Teardown(teardown::TeardownArgs),
    /// Show the version.
    Version(VersionArgs),
}

#[derive(Debug, Args)]
struct VersionArgs {
    /// Without the commit.
    #[arg(long)]
    release: bool,
}

fn main() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // Help and wrong usage both go to standard output, as in the original.
            say(&error.render().to_string());
            return ExitCode::from(u8::from(error.use_stderr()));
        }
    };
    kit_diagnostics::start_logging();
    match dispatch(cli) {
        Ok(code) => code,
        Err(error) => {
            let time = chrono::Local::now().format("%H:%M:%S%.6f");
            // Nothing can be done when standard error is closed.
            let _ = writeln!(std::io::stderr(), "{time} flynn-host: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn dispatch(cli: Cli) -> anyhow::Result<ExitCode> {
    if let Command::Daemon(args) = cli.command {
        // Before any thread exists: it enters a mount namespace.
        return daemon::run(*args).map(|()| ExitCode::SUCCESS);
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
            return operator::run(command, &Target { host_url: cli.host_url, configured_hosts })
                .await;
        }
        Command::Install(args) => install::run(args).await?,
        Command::Update(args) => update::run(args).await?,
        Command::Init(args) => init::run(&args)?,
        Command::Watch(args) => return watch::run(args).await,
        Command::Start(args) => start::run(args).await?,
        Command::Image(args) => image::run(args).await?,
        Command::Disk(args) => disk::run(args).await?,
        Command::Teardown(args) => teardown::run(args).await?,
        Command::Version(args) => say(&format!("{}\n", version(args.release))),
    }
    Ok(ExitCode::SUCCESS)
}

fn version(release: bool) -> &'static str {
    let full = VERSION;
    if release { full.split(['-', '+']).next().unwrap_or(full) } else { full }
}
