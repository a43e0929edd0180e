//! The cluster-wide commands of `flynn-host`: inspect the cluster, run and stop jobs, change membership and diagnose
//! problems. They use the APIs of hosts, discoverd and the controller, and need no daemon on this machine.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod access;
mod bootstrap;
mod cluster;
mod credential;
mod dashboard;
mod default_backup;
mod discover;
mod doctor;
mod drain;
mod encryption;
mod fix;
mod floating_ip;
mod forget;
mod growth;
mod hosts;
mod job_network;
mod jobs;
mod join_token;
mod master_keys;
mod members;
mod output;
mod restore;
mod run;
mod store;
mod update;
mod volumes;

use std::net::Ipv4Addr;
use std::process::ExitCode;

use clap::Subcommand;

pub use ::bootstrap::{
    Members, NETWORK_VARIABLE, OPTIONAL_PARTS, Options as BootstrapOptions, UpdateMode,
    has_platform, is_layer0, join_layer0,
};
pub use controller_api::duration;

pub use self::access::{DirectAccess, KEY_IS_RETIRED};
pub use self::bootstrap::{bootstrap, set_network as set_job_network};
pub use self::dashboard::dashboard_notice;
pub use self::default_backup::{nightly_backup_location, schedule_default_backup};
pub use self::doctor::{UPDATE_NOTICE, cluster_hosts, diagnose_cluster};
pub use self::encryption::{encrypt_new_cluster, unencrypted_refusal};
pub use self::growth::{Growth, Joined};
pub use self::job_network::{JobNetwork, check_job_network, choose_job_network};
pub use self::output::{format_error, hinted, stdout};
pub use self::restore::{HELD_NOTICE, RestoreArgs, is_held, report_restore};
pub use self::run::{PullImage, is_container_image};
pub use self::update::{OtherHosts, outdated_components, update};

/// How to reach the cluster.
#[derive(Clone, Debug, Default)]
pub struct Target {
    /// The API URL of the only host to use. Without it, hosts are looked up in discoverd.
    pub host_url: Option<String>,
    /// The hosts in the configuration file of this machine's daemon.
    pub configured_hosts: Vec<Ipv4Addr>,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start the platform on hosts whose daemons are running.
    Bootstrap(bootstrap::BootstrapArgs),
    /// Run a job on any host, attached or in the background.
    Run(run::RunArgs),
    /// List jobs.
    Ps(jobs::PsArgs),
    /// Stop jobs.
    Stop(jobs::StopArgs),
    /// Send a signal to a job.
    Signal(jobs::SignalArgs),
    /// Show a job's details.
    Inspect(jobs::InspectArgs),
    /// Show a job's log.
    Log(run::LogArgs),
    /// List hosts.
    List,
    /// Show each host's status as JSON.
    Status,
    /// Diagnose cluster problems and suggest commands to fix them. Changes nothing.
    Doctor(doctor::DoctorArgs),
    /// Diagnose cluster problems, and optionally rebuild discoverd after a permanent loss of quorum.
    Fix(fix::FixArgs),
    /// List the instances of discoverd services.
    Discover(discover::DiscoverArgs),
    /// Show or change host tags.
    Tags(cluster::TagsArgs),
    /// Print a token with which new hosts can run `flynn-host join`.
    JoinToken(join_token::JoinTokenArgs),
    /// Allow new hosts to join the cluster. Run this before you start them.
    Admit(members::MemberArgs),
    /// Remove departed hosts from the cluster and revoke their access.
    Forget(forget::ForgetArgs),
    /// Move a host's jobs to other hosts, for example before maintenance.
    Drain(drain::DrainArgs),
    /// Show, set or remove the floating IP, an address that moves to a host with a healthy router.
    FloatingIp(floating_ip::FloatingIpArgs),
    /// Make a discoverd server a voter.
    Promote(members::PromoteArgs),
    /// Remove a discoverd server from the voters.
    Demote(members::DemoteArgs),
    /// Change the etcd endpoints or credentials of a cluster that was bootstrapped with --store.
    SetStore(store::SetStoreArgs),
    /// Show, enable or disable the encryption of traffic between hosts with WireGuard.
    Encryption(encryption::EncryptionArgs),
    /// Show or rotate the credential that hosts require from other machines.
    Credential(credential::CredentialArgs),
    /// List, export or import the master keys, which encrypt the secrets in the controller's database.
    MasterKeys(master_keys::MasterKeysArgs),
    /// Print a new cluster key, even if the key is disabled, or a single-use link for a cluster admin.
    RestoreAccess(access::RestoreAccessArgs),
    /// List, create or delete volumes.
    Volume(volumes::VolumeArgs),
}

/// Runs a command and returns the program's exit status.
pub async fn run(
    command: Command,
    target: &Target,
    pull: impl PullImage,
) -> anyhow::Result<ExitCode> {
    let hosts = hosts::Hosts::new(target);
    match command {
        Command::Bootstrap(args) => bootstrap::run(args, target).await?,
        Command::Run(args) => return run::run(args, &hosts, pull).await,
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
        Command::JoinToken(args) => join_token::run(args, target).await?,
        Command::Admit(args) => members::admit(args, &hosts, target).await?,
        Command::Forget(args) => {
            forget::run(args, &hosts).await?;
            stdout(&floating_ip::hosts_warning(target, None).await);
        }
        Command::Drain(args) => drain::run(args, &hosts, target).await?,
        Command::FloatingIp(args) => floating_ip::run(args, target).await?,
        Command::Promote(args) => members::promote(args).await?,
        Command::Demote(args) => members::demote(args).await?,
        Command::SetStore(args) => store::set(args, target).await?,
        Command::Encryption(args) => Box::pin(encryption::run(args, target)).await?,
        Command::Credential(args) => credential::run(args, &hosts, target).await?,
        Command::MasterKeys(args) => master_keys::run(args, &hosts).await?,
        Command::RestoreAccess(args) => access::restore(args, target).await?,
        Command::Volume(args) => volumes::run(args, &hosts).await?,
    }
    Ok(ExitCode::SUCCESS)
}
