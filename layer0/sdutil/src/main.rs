//! `sdutil`: parses the command line and dispatches.

mod exec;
mod registration;
mod render;
mod services;

use std::io::Write as _;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use discoverd_api::{Client, Servers};

const VERSION: &str = match option_env!("FLYNN_VERSION") {
    Some(version) => version,
    None => env!("CARGO_PKG_VERSION"),
};

#[derive(Debug, Parser)]
#[command(name = "sdutil", about = "Register and look up services in discoverd.", version = VERSION)]
#[command(color = clap::ColorChoice::Never)]
struct Cli {
    /// Comma-separated addresses of discoverd.
    #[arg(long, global = true, env = "DISCOVERD", default_value = "127.0.0.1:1111")]
    discoverd: String,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a server, and keep it registered from when its port is open until it stops.
    Exec(exec::ExecArgs),
    /// Keep an address registered until this command is stopped.
    Register(registration::RegisterArgs),
    /// List the instances of services.
    Services(services::ServicesArgs),
    /// Render a template, and again whenever its services change.
    Render(render::RenderArgs),
}

/// One thread, because the kernel signals the server of `exec` when the thread that started it exits.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    kit_nss::disable_modules();
    let cli = Cli::parse();
    kit_diagnostics::start_logging();
    run(cli).await.unwrap_or_else(|error| {
        report(&error);
        ExitCode::FAILURE
    })
}

async fn run(cli: Cli) -> anyhow::Result<ExitCode> {
    let client = Client::new(&Servers::parse(&cli.discoverd)).context("invalid --discoverd")?;
    match cli.command {
        Command::Exec(args) => return exec::run(args, client).await,
        Command::Register(args) => registration::run(args, client).await?,
        Command::Services(args) => services::run(&args, &client).await?,
        Command::Render(args) => render::run(args, client).await?,
    }
    Ok(ExitCode::SUCCESS)
}

fn report(error: &anyhow::Error) {
    // Nothing can be done when standard error is closed.
    let _ = writeln!(std::io::stderr(), "error: {error:#}");
}

/// Parses the value of `--meta`.
fn parse_pair(text: &str) -> anyhow::Result<(String, String)> {
    let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
    let (key, value) = pair.context("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Whether a text is an IP address or a DNS name, as far as its characters show.
fn is_host(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || ".:-_".contains(c))
}
