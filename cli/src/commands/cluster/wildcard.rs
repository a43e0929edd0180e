//! `flynn cluster wildcard`: one certificate for all default routes, issued by a DNS challenge.

use std::time::Duration;

use controller_api::{
    DNS_CLOUDFLARE, DNS_RFC2136, DnsProviderSettings, WildcardCertificate, WildcardStatus,
};
use kit_terminal::Table;

use crate::arguments::options::Listing;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::time;

/// Longer than the controller's limit for one request to the CA.
const TIMEOUT: Duration = Duration::from_secs(330);
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) type Args = Listing<Action>;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Action {
    /// Use a name server that accepts dynamic updates, such as BIND or Knot
    Rfc2136 {
        /// The zone's primary name server
        #[arg(long, value_name = "host[:port]")]
        server: String,
        /// The TSIG key as tsig-keygen prints it, or as ALGORITHM:NAME:SECRET; - reads stdin
        #[arg(long, value_name = "file")]
        key_file: String,
    },
    /// Use Cloudflare's DNS
    Cloudflare {
        /// An API token with the permissions Zone:Read and DNS:Edit; - reads stdin
        #[arg(long, value_name = "file")]
        token_file: String,
    },
    /// Delete the credentials. Routes keep the wildcard certificate until they have their own
    #[command(name = "remove", alias = "off")]
    Off,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let (provider, server, file) = match args.action {
        Some(Action::Rfc2136 { server, key_file }) => (DNS_RFC2136, server, key_file),
        Some(Action::Cloudflare { token_file }) => (DNS_CLOUDFLARE, String::new(), token_file),
        Some(Action::Off) => {
            controller.remove_dns_provider().await?;
            return context.stderr(
                "Removed the DNS provider. Routes keep the wildcard certificate until it is replaced.",
            );
        }
        None => {
            let status = controller.wildcard().await?;
            if args.json {
                return context.json(&status);
            }
            return context.table(&describe(&status));
        }
    };
    let credentials = context.read_text(&file)?;
    let settings = DnsProviderSettings { provider: provider.to_owned(), server, credentials };
    let status = controller.set_dns_provider(&settings).await?;
    context.stderr("The credentials work and are saved. Waiting for the certificate…")?;
    let status = wait(&controller, status).await?;
    context.table(&describe(&status))?;
    if status.certificates.iter().any(|it| it.expires_at.is_none() || it.problem.is_some()) {
        return Err(Error::msg("the wildcard certificate has not been issued yet")
            .hint("the cluster keeps trying: `flynn cluster wildcard` shows the status"));
    }
    Ok(())
}

/// Waits until each certificate is issued or has failed once.
async fn wait(controller: &Controller, mut status: WildcardStatus) -> Result<WildcardStatus> {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let is_pending = |it: &WildcardCertificate| it.expires_at.is_none() && it.problem.is_none();
    while status.certificates.iter().any(is_pending) && tokio::time::Instant::now() < deadline {
        tokio::time::sleep(INTERVAL).await;
        status = controller.wildcard().await?;
    }
    Ok(status)
}

fn describe(status: &WildcardStatus) -> Table {
    let mut table = Table::new();
    table.row(["DNS provider:", status.provider.as_deref().unwrap_or("none")]);
    if let Some(server) = &status.server {
        table.row(["Server:", server.as_str()]);
    }
    for certificate in &status.certificates {
        let WildcardCertificate { domain, routes, .. } = certificate;
        let state = match certificate.expires_at {
            Some(end) => format!("{domain}, valid until {}", time(end)),
            None => format!("{domain}, not issued"),
        };
        table.row(["Certificate:", state.as_str()]);
        table.row(["Routes:", routes.to_string().as_str()]);
        if let Some(problem) = &certificate.problem {
            table.row(["Problem:", problem.as_str()]);
        }
        table.row(["Next request:", time(certificate.next_order).as_str()]);
    }
    if let Some(budget) = status.preview_budget {
        let used = format!("{} of {budget} in the last 7 days", status.preview_certificates);
        table.row(["Preview certificates:", used.as_str()]);
    }
    table
}
