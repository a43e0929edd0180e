//! `credential`: shows and rotates the credential that hosts require from remote callers.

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
    /// Generate a new key. A leaked key is invalid after two rotations.
    Rotate(ForceArgs),
}

#[derive(Debug, Args)]
struct ForceArgs {
    /// Rotate even if some hosts are not responding or have a different credential.
    #[arg(short, long)]
    force: bool,
}

pub(crate) async fn run(
    args: CredentialArgs,
    hosts: &Hosts,
    target: &Target,
) -> anyhow::Result<()> {
    let Some(CredentialCommand::Rotate(ForceArgs { force })) = args.command else {
        return show(hosts).await;
    };
    let order = CredentialOrder { change: CredentialChange::Rotate, force };
    let status = own_host(target)?.change_credential(order).await?;
    stdout(&format!("the hosts have credential {}\n", status.generation));
    Ok(())
}

/// Makes all hosts require the credential, at the end of a bootstrap or an update. A host that is down gets it when it
/// returns.
pub(crate) async fn require(host: &HostClient) -> anyhow::Result<()> {
    if host.credential().await.is_ok_and(|status| status.required) {
        return Ok(());
    }
    let order = CredentialOrder { change: CredentialChange::Require, force: true };
    host.change_credential(order).await.map(drop).map_err(|error| {
        let error = anyhow::Error::new(error).context("cannot require the host credential");
        hinted(error, "run the same command again")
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
