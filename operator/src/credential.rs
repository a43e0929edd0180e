//! `credential`: shows and changes the credential that hosts require from remote callers.

use clap::{Args, Subcommand};
use host_api::{CredentialChange, CredentialOrder, HostClient};
use kit_terminal::Table;

use crate::hosts::Hosts;
use crate::{Target, hinted, stdout};

#[derive(Debug, Args)]
pub struct CredentialArgs {
    #[command(subcommand)]
    command: Option<CredentialCommand>,
}

#[derive(Debug, Subcommand)]
enum CredentialCommand {
    /// Reject requests from other machines that lack the credential.
    Require(ForceArgs),
    /// Accept requests from cluster hosts without the credential, to update from a version that has none.
    Relax(ForceArgs),
    /// Generate a new key. A leaked key is invalid after two rotations.
    Rotate(ForceArgs),
}

#[derive(Debug, Args)]
struct ForceArgs {
    /// Apply the change even if some hosts or callers are not ready for it.
    #[arg(short, long)]
    force: bool,
}

pub(crate) async fn run(
    args: CredentialArgs,
    hosts: &Hosts,
    target: &Target,
) -> anyhow::Result<()> {
    let (change, force) = match args.command {
        None => return show(hosts).await,
        Some(CredentialCommand::Require(args)) => (CredentialChange::Require, args.force),
        Some(CredentialCommand::Relax(args)) => (CredentialChange::Relax, args.force),
        Some(CredentialCommand::Rotate(args)) => (CredentialChange::Rotate, args.force),
    };
    let status = own_host(target)?.change_credential(CredentialOrder { change, force }).await?;
    stdout(&format!("the hosts have credential {}\n", status.generation));
    Ok(())
}

/// Requires the credential on a new cluster, which has no components of an older version.
pub(crate) async fn require_from_start(target: &Target) -> anyhow::Result<()> {
    let order = CredentialOrder { change: CredentialChange::Require, force: true };
    let required = own_host(target)?.change_credential(order).await;
    required.map(drop).map_err(|error| {
        let error = anyhow::Error::new(error).context("cannot require the host credential");
        hinted(error, "run `flynn-host credential require`")
    })
}

pub(crate) fn own_host(target: &Target) -> anyhow::Result<HostClient> {
    let own = || format!("http://127.0.0.1:{}", host_api::PORT);
    Ok(HostClient::new(&target.host_url.clone().unwrap_or_else(own))?)
}

async fn show(hosts: &Hosts) -> anyhow::Result<()> {
    let mut table = Table::with_header(&["HOST", "CREDENTIAL", "REQUIRED"]);
    for host in hosts.all().await? {
        let [generation, required] = match host.client.credential().await {
            Ok(status) => {
                let required = if status.required { "yes" } else { "no" };
                [status.generation.to_string(), required.to_owned()]
            }
            Err(error) => ["unknown".to_owned(), error.to_string()],
        };
        table.row([host.id, generation, required]);
    }
    stdout(&table.render());
    Ok(())
}
