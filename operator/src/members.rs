//! Cluster membership and discoverd voters: `admit`, `promote`, `demote`.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use discoverd_api::{Client, Servers};
use host_api::MemberChange;

use crate::doctor::DISCOVERD_PORT;
use crate::hosts::Hosts;
use crate::{Target, stdout};

/// How long a server may take to respond to a ping.
const PING: Duration = Duration::from_secs(5);

/// Arguments of `admit`.
#[derive(Debug, Args)]
pub struct MemberArgs {
    /// IP addresses of the hosts.
    #[arg(required = true)]
    ips: Vec<Ipv4Addr>,
    /// Accept that the traffic to the new hosts is not encrypted. Required if the cluster has one host, and no WireGuard.
    #[arg(long)]
    no_encryption: bool,
}

#[derive(Debug, Args)]
pub struct PromoteArgs {
    /// IP, IP:PORT or URL of a discoverd server.
    addr: String,
}

#[derive(Debug, Args)]
pub struct DemoteArgs {
    /// Remove the server through the remaining ones if it does not respond.
    #[arg(short, long)]
    force: bool,
    /// IP, IP:PORT or URL of a discoverd server.
    addr: String,
}

pub(crate) async fn admit(args: MemberArgs, hosts: &Hosts, target: &Target) -> anyhow::Result<()> {
    crate::encryption::check_admission(target, &args.ips).await?;
    if !args.no_encryption {
        crate::encryption::check_second_host(target).await?;
    }
    broadcast(hosts, &MemberChange { add: args.ips, remove: Vec::new() }).await
}

/// Sends a change to every reachable host; the others learn of new hosts from discoverd.
pub(crate) async fn broadcast(hosts: &Hosts, change: &MemberChange) -> anyhow::Result<()> {
    let hosts = hosts.all().await?;
    let mut updated = 0_usize;
    for host in &hosts {
        match host.client.change_members(change).await {
            Ok(()) => updated += 1,
            Err(error) => stdout(&format!("cannot update host {}: {error}\n", host.id)),
        }
    }
    if updated == 0 {
        bail!("no host accepted the membership change");
    }
    stdout(&format!("updated the member list on {updated} of {} hosts\n", hosts.len()));
    Ok(())
}

pub(crate) async fn promote(args: PromoteArgs) -> anyhow::Result<()> {
    let url = url_of(&args.addr);
    let promotion = Client::new(&Servers::parse(&url))?.promote().await;
    promotion.with_context(|| format!("cannot promote {url}"))?;
    log(&format!("Promoted peer {url}"));
    note();
    Ok(())
}

pub(crate) async fn demote(args: DemoteArgs) -> anyhow::Result<()> {
    let url = url_of(&args.addr);
    log("Attempting to gracefully demote peer.");
    let server = Client::new(&Servers::parse(&url))?;
    let pinged = tokio::time::timeout(PING, server.ping()).await;
    let responds = matches!(pinged, Ok(Ok(())));
    if responds || args.force {
        let discoverd = if responds { server.clone() } else { Client::from_env()? };
        let addrs = tokio::net::lookup_host(url.trim_start_matches("http://")).await;
        for addr in addrs.into_iter().flatten() {
            if let IpAddr::V4(ip) = addr.ip() {
                crate::growth::withdraw(&discoverd, ip).await;
            }
        }
    }
    if responds {
        server.demote().await.with_context(|| format!("cannot demote {url}"))?;
        log(&format!("Demoted peer {url}"));
    } else if args.force {
        let peer = url.trim_start_matches("http://");
        let removal = Client::from_env()?.remove_peer(peer).await;
        removal.with_context(|| format!("cannot remove {url}"))?;
        log(&format!("Forcefully removed peer {url}"));
    } else {
        bail!("Failed to contact peer to attempt graceful demotion and --force not given.");
    }
    note();
    Ok(())
}

fn note() {
    log("Servers that start with an empty disk use DISCOVERD_PEERS from the discoverd app's \
         release: update it if this change is permanent.");
}

/// Prints a timestamped line to standard error.
#[expect(clippy::print_stderr, reason = "matches the original's output")]
fn log(text: &str) {
    let text = kit_terminal::printable(text);
    eprintln!("{} {text}", chrono::Local::now().format("%Y/%m/%d %H:%M:%S"));
}

/// `192.0.2.1`, `192.0.2.1:1111` or a URL as a URL with a port.
fn url_of(addr: &str) -> String {
    let addr = addr.trim_start_matches("http://").trim_end_matches('/');
    let has_port = addr.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if has_port { format!("http://{addr}") } else { format!("http://{addr}:{DISCOVERD_PORT}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_get_the_port_of_discoverd() {
        for (addr, url) in [
            ("192.0.2.1", "http://192.0.2.1:1111"),
            ("192.0.2.1:1112", "http://192.0.2.1:1112"),
            ("http://192.0.2.1:1111/", "http://192.0.2.1:1111"),
            ("http://host1", "http://host1:1111"),
        ] {
            assert_eq!(url_of(addr), url);
        }
    }
}
