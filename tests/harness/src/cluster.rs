//! A cluster of hosts on one machine that runs until it is stopped: `script/cluster`.
//!
//! `up` starts a *keeper* in a new sandbox. The keeper starts the hosts, bootstraps the platform on them, and then
//! carries out the other commands, which it receives on a socket in the cluster's directory. `exec` enters the host
//! directly. When the keeper ends, everything in the sandbox ends.

mod client;
mod keeper;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};

/// Stands for all hosts in the place of a host's name.
pub const ALL: &str = "all";

/// Arguments of `flynn-dev cluster`: which cluster, and the command.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    /// The cluster's data directory
    #[arg(long, env = "FLYNN_CLUSTER", default_value = "/var/tmp/flynn-cluster")]
    data_dir: PathBuf,
    #[command(subcommand)]
    verb: Verb,
}

/// The commands for a cluster.
#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub enum Verb {
    /// Starts N hosts, host1 to hostN, with the platform on them
    Up {
        /// Number of hosts: 1, or at least 3
        hosts: u8,
        /// Starts the hosts without bootstrapping the platform
        #[arg(long)]
        no_bootstrap: bool,
        /// Size of each host's disk
        #[arg(long, default_value = "8G")]
        disk: String,
        /// Directory of the layer cache
        #[arg(long, env = "FLYNN_CACHE", default_value = "/var/cache/flynn")]
        cache: PathBuf,
        #[arg(long, env = "CLUSTER_DOMAIN", default_value = "flynn.localhost")]
        domain: String,
    },
    /// Stops the cluster and removes its data
    Down,
    /// Lists the hosts, their addresses and their power state
    List,
    /// Prints a host's address
    Ip { host: String },
    /// Runs a command on a host, which must be on
    Exec {
        host: String,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        command: Vec<String>,
    },
    /// Starts one more host, which joins the cluster
    Add { host: String },
    /// Kills a host's processes by name, such as discoverd, flynn-host, scheduler, router, postgres
    Kill { host: String, process: String },
    /// Cuts the power of a host, or of `all` hosts: unsynced data is lost, and no connection is closed
    PowerCut { host: String },
    /// Starts a host again after a power cut, or all
    Start { host: String },
    /// Cuts hosts (HOST,HOST) off from the others and from the outside
    Partition {
        #[arg(value_delimiter = ',')]
        hosts: Vec<String>,
    },
    /// Removes all partitions
    Heal,
    /// Pauses a host's processes by name with SIGSTOP
    Freeze { host: String, process: String },
    /// Resumes frozen processes by name, or `all`
    Thaw { host: String, process: String },
    /// Sets a host's wall clock ahead by some seconds; negative numbers set it back, 0 resets it
    Clock {
        host: String,
        #[arg(allow_negative_numbers = true)]
        seconds: i32,
    },
    /// Fills a host's disk completely
    FillDisk { host: String },
    /// Undoes `fill-disk`
    FreeDisk { host: String },
    /// The process inside the sandbox; started by `up`
    #[command(hide = true)]
    Keep { up: String },
    /// Where `exec` finds a host; sent by it
    #[command(skip)]
    Where { host: String },
}

/// The keeper's answer: one line of JSON.
#[derive(Debug, Serialize, Deserialize)]
struct Answer {
    text: Result<String, String>,
}

/// What `exec` needs to enter a host.
#[derive(Debug, Serialize, Deserialize)]
struct Location {
    /// Its first process, by its id in the sandbox.
    init: u32,
    /// The sandbox's state directory.
    state: PathBuf,
    /// The folder of the programs.
    bin: PathBuf,
    /// A home directory with the settings of `flynn`.
    home: PathBuf,
}

/// Runs a command of `flynn-dev cluster`.
pub fn run(args: ClusterArgs) -> anyhow::Result<ExitCode> {
    let files = Files { dir: args.data_dir };
    match args.verb {
        Verb::Up { .. } => client::up(&files, &args.verb),
        Verb::Down => client::down(&files),
        Verb::Keep { up } => keeper::keep(&files, &serde_json::from_str(&up)?),
        Verb::Exec { host, command } => client::exec(&files, &host, &command),
        other @ (Verb::List
        | Verb::Ip { .. }
        | Verb::Add { .. }
        | Verb::Kill { .. }
        | Verb::PowerCut { .. }
        | Verb::Start { .. }
        | Verb::Partition { .. }
        | Verb::Heal
        | Verb::Freeze { .. }
        | Verb::Thaw { .. }
        | Verb::Clock { .. }
        | Verb::FillDisk { .. }
        | Verb::FreeDisk { .. }
        | Verb::Where { .. }) => client::tell(&files, &other),
    }
}

/// The files in a cluster's directory.
#[derive(Clone, Debug)]
struct Files {
    dir: PathBuf,
}

impl Files {
    /// The number of the process that started the sandbox.
    fn run(&self) -> PathBuf {
        self.dir.join("run")
    }

    fn control(&self) -> PathBuf {
        self.dir.join("control")
    }

    /// This file exists once the cluster is up.
    fn ready(&self) -> PathBuf {
        self.dir.join("ready")
    }

    /// The output of keeper and bootstrap.
    fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    fn of(&self) -> &Path {
        &self.dir
    }
}
