//! The commands of `flynn-host` for a whole cluster: look at it, run and stop jobs, change its members, find out
//! what is wrong. They ask hosts, discoverd and the controller over their APIs and need no daemon on this machine.
//! Commands for this machine's own daemon are in `bin/flynn-host`.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod bootstrap;
mod cluster;
mod credential;
mod discover;
mod doctor;
mod drain;
mod fix;
mod forget;
mod hosts;
mod jobs;
mod members;
mod run;
pub mod table;
mod update;
mod volumes;

use std::io::Write as _;
use std::net::Ipv4Addr;
use std::process::ExitCode;

use clap::Subcommand;

pub use ::bootstrap::{Members, Options as BootstrapOptions, UpdateMode, has_platform};

pub use self::bootstrap::{NoDiscoveryServer, bootstrap};
pub use self::update::{OtherHosts, update};

/// Where the cluster is found.
#[derive(Clone, Debug, Default)]
pub struct Target {
    /// The API of the only host to talk to; without it discoverd names the hosts.
    pub host_url: Option<String>,
    /// The hosts in the configuration file of this machine's daemon.
    pub configured_hosts: Vec<Ipv4Addr>,
}

/// A command with its arguments.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Bring up the platform on running daemons.
    Bootstrap(bootstrap::BootstrapArgs),
    /// Run a job and show what it prints.
    Run(run::RunArgs),
    /// List jobs.
    Ps(jobs::PsArgs),
    /// Stop jobs.
    Stop(jobs::StopArgs),
    /// Send a signal to a job.
    Signal(jobs::SignalArgs),
    /// Show everything about a job.
    Inspect(jobs::InspectArgs),
    /// Show a job's log.
    Log(run::LogArgs),
    /// List hosts.
    List,
    /// Show what a host says about itself.
    Status,
    /// Say what is wrong with the cluster, why it matters, and what to type next; change nothing.
    Doctor(doctor::DoctorArgs),
    /// Say what is wrong, and offer the last resort for what does not heal by itself.
    Fix(fix::FixArgs),
    /// Show services of discoverd and their instances.
    Discover(discover::DiscoverArgs),
    /// Show or change hosts' tags.
    Tags(cluster::TagsArgs),
    /// Let other hosts into the cluster, before they are started.
    Admit(members::MemberArgs),
    /// Remove what hosts that left the cluster have in it, and let them no longer reach it.
    Forget(forget::ForgetArgs),
    /// Move a host's jobs to the others, as before its end, and wait until they have.
    Drain(drain::DrainArgs),
    /// Let a discoverd vote.
    Promote(members::PromoteArgs),
    /// Let a discoverd vote no longer.
    Demote(members::DemoteArgs),
    /// Show or change what hosts ask callers from other machines for.
    Credential(credential::CredentialArgs),
    /// List, create or delete volumes.
    Volume(volumes::VolumeArgs),
}

/// Runs a command and returns the program's exit status.
pub async fn run(command: Command, target: &Target) -> anyhow::Result<ExitCode> {
    let hosts = hosts::Hosts::new(target);
    match command {
        Command::Bootstrap(args) => bootstrap::run(args, target).await?,
        Command::Run(args) => return run::run(args, &hosts).await,
        Command::Ps(args) => jobs::ps(&args, &hosts).await?,
        Command::Stop(args) => jobs::stop(&args, &hosts).await?,
        Command::Signal(args) => jobs::signal(&args, &hosts).await?,
        Command::Inspect(args) => jobs::inspect(&args, &hosts).await?,
        Command::Log(args) => return run::log(args, &hosts).await,
        Command::List => cluster::list(&hosts).await?,
        Command::Status => cluster::status(&hosts).await?,
        Command::Doctor(args) => return Ok(doctor::run(args, target).await),
        Command::Fix(args) => return fix::run(args, target).await,
        Command::Discover(args) => discover::run(&args).await?,
        Command::Tags(args) => cluster::tags(args, &hosts).await?,
        Command::Admit(args) => members::admit(args, &hosts).await?,
        Command::Forget(args) => forget::run(args, &hosts).await?,
        Command::Drain(args) => drain::run(args, &hosts, target).await?,
        Command::Promote(args) => members::promote(args).await?,
        Command::Demote(args) => members::demote(args).await?,
        Command::Credential(args) => credential::run(args, &hosts, target).await?,
        Command::Volume(args) => volumes::run(args, &hosts).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints to standard output. A closed pipe does not end the program.
pub fn say(text: &str) {
    let mut out = std::io::stdout().lock();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}
