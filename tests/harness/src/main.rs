//! `flynn-dev`: the tool that `script/*` uses for test hosts, system images and checks.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use harness::{checks, cluster, guest, hosts, images, sandbox, suite, sweep};
use kit_artifact::Architecture;

#[derive(Debug, Parser)]
#[command(name = "flynn-dev", about = "Test hosts, system images and checks of the repository")]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs a command in its own mount, network and process namespaces, with access to package registries, and
    /// removes what it left behind
    Sandbox {
        #[arg(trailing_var_arg = true, required = true)]
        command: Vec<OsString>,
    },
    /// Builds the layers of the system images, unless they are cached, and lists them
    Images {
        /// Directory of the layer cache
        #[arg(long, env = "FLYNN_CACHE", default_value = "/var/cache/flynn")]
        cache: PathBuf,
        /// The directory with the built binaries
        #[arg(long)]
        bin: PathBuf,
        /// The output of script/clients, for the dashboard to serve besides the client in --bin
        #[arg(long)]
        clients: Option<PathBuf>,
        #[command(flatten)]
        selection: images::Selection,
    },
    /// Builds only the Debian layers, which need no binaries
    BaseLayers {
        #[arg(long, env = "FLYNN_CACHE", default_value = "/var/cache/flynn")]
        cache: PathBuf,
        #[command(flatten)]
        selection: images::Selection,
    },
    /// Writes the platform's images, as last built, to a directory in the form that the packages ship
    ExportImages {
        #[arg(long, env = "FLYNN_CACHE", default_value = "/var/cache/flynn")]
        cache: PathBuf,
        out: PathBuf,
    },
    /// Starts a virtual machine with Debian 12 and runs programs in it
    Guest {
        #[arg(long, env = "FLYNN_CACHE", default_value = "/var/cache/flynn")]
        cache: PathBuf,
        /// The architecture of the virtual machine
        #[arg(long, default_value_t = Architecture::Amd64)]
        architecture: Architecture,
        /// Seconds after which the virtual machine is killed
        #[arg(long, default_value_t = 900)]
        timeout: u64,
        /// Directory of built programs
        #[arg(long, default_value = ".")]
        bin: PathBuf,
        /// Files that the programs expect beside them, relative to the directory of built programs
        #[arg(long)]
        beside: Vec<PathBuf>,
        /// Runs only the tests with this text in their names
        #[arg(long, default_value = "")]
        filter: String,
        /// Static test programs; without any, only builds the virtual machine's disk
        programs: Vec<PathBuf>,
    },
    /// Manages a local multi-host cluster that runs until it is stopped
    Cluster(cluster::ClusterArgs),
    /// Checks the repository's own rules: dependencies between crates, descriptions, references, comments
    Check {
        #[arg(long, default_value = ".")]
        root: PathBuf,
    },
    /// Runs built tests, each program and each scenario in its own sandbox
    Test {
        /// Directory for the output and the result of each test
        #[arg(long, env = "FLYNN_TEST_LOGS")]
        logs: PathBuf,
        #[command(flatten)]
        options: suite::Options,
    },
    /// Lists the scenarios of these areas or with this text in their names, or all of them
    Scenarios { names: Vec<String> },
    /// Writes the CPU time of the tests that passed in the latest run to tests/costs.txt
    RecordCosts {
        #[arg(long, env = "FLYNN_TEST_LOGS")]
        logs: PathBuf,
    },
    /// Fails if a test run leaked resources on this machine
    Leftovers,
    /// The first process of a test host
    #[command(hide = true)]
    HostInit { id: String, dir: PathBuf },
    /// Removes what killed test runs left behind: cgroups, loop devices, state directories
    Sweep,
}

fn main() -> anyhow::Result<ExitCode> {
    match Args::parse().command {
        Command::Sandbox { command } => sandbox::run(&command),
        Command::Images { cache, bin, clients, selection } => {
            images::build(&cache, &bin, clients.as_deref(), &selection).map(|()| ExitCode::SUCCESS)
        }
        Command::BaseLayers { cache, selection } => {
            images::build_bases(&cache, &selection).map(|()| ExitCode::SUCCESS)
        }
        Command::ExportImages { cache, out } => {
            images::export(&cache, &out).map(|()| ExitCode::SUCCESS)
        }
        Command::Guest { cache, architecture, programs, .. } if programs.is_empty() => {
            guest::disk(&cache, architecture).map(|_| ExitCode::SUCCESS)
        }
        Command::Guest { cache, architecture, timeout, bin, beside, filter, programs } => {
            let timeout = Duration::from_secs(timeout);
            guest::run(
                &cache,
                &guest::Load { architecture, timeout, bin, beside, programs, filter },
            )
        }
        Command::Cluster(args) => cluster::run(args),
        Command::Check { root } => checks::run(&root),
        Command::Test { logs, options } => suite::run(&logs, &options),
        Command::Scenarios { names } => suite::list(&names).map(|()| ExitCode::SUCCESS),
        Command::RecordCosts { logs } => suite::record(&logs).map(|()| ExitCode::SUCCESS),
        Command::Leftovers => sweep::leftovers(),
        Command::HostInit { id, dir } => hosts::host_init(&id, &dir),
        Command::Sweep => sweep::everything().map(|()| ExitCode::SUCCESS),
    }
}
