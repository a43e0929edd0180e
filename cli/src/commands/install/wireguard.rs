//! Exchanges the hosts' WireGuard keys over SSH, before their daemons start. If that is impossible, the bootstrap
//! enables encryption through the daemons, or fails.

use super::checks::{Host, PURGE, Problems};
use super::{Args, step};
use crate::context::Context;
use crate::error::{Error, Result};

/// Finds the hosts that contradict the options, or that would leave the cluster unencrypted.
pub(super) fn check(hosts: &[Host<'_>], args: &Args, problems: &mut Problems) {
    if hosts.iter().any(|host| host.facts.has("has-bootstrap")) {
        return;
    }
    for Host { ssh, facts, .. } in hosts {
        if args.no_encryption && facts.has("has-state") && facts.has("wireguard-key") {
            let remedy = format!("omit --no-encryption, or delete all its data with `{PURGE}`");
            problems.add(ssh, format!("its installation began with encryption: {remedy}"));
        }
        if facts.has("has-wireguard") {
            continue;
        }
        if !args.public_ips.is_empty() {
            problems.add(ssh, "its kernel has no WireGuard, which --public-ips requires");
        } else if hosts.len() > 1 && !args.no_encryption {
            problems.add(
                ssh,
                "its kernel has no WireGuard: use Linux 5.6 or later, or pass --no-encryption to accept that \
                 whoever can read the hosts' network can take over the cluster",
            );
        }
    }
}

/// Installs wireguard-tools and creates the keys. Returns the value of `flynn-host install --wireguard-peers`.
pub(super) async fn exchange_keys(
    hosts: &[Host<'_>],
    args: &Args,
    context: &mut Context<'_>,
) -> Result<Option<String>> {
    if args.no_encryption
        || hosts.iter().any(|host| host.facts.has("has-bootstrap"))
        || !hosts.iter().all(|host| host.facts.has("has-wireguard"))
    {
        return Ok(None);
    }
    // A daemon that began without a key would not reach the others.
    let is_possible = hosts.len() > 1
        && hosts.iter().all(|it| !it.facts.has("has-state") || it.facts.has("wireguard-key"));
    let words: &[&str] = if is_possible { &["wireguard", "key"] } else { &["wireguard"] };
    let mut peers = Vec::new();
    for Host { ssh, address, .. } in hosts {
        let facts = step(ssh, words, context).await?;
        // An earlier run may have changed the order of the hosts.
        let index = args.hosts.iter().position(|name| *name == ssh.destination);
        let endpoint = index.and_then(|index| args.public_ips.get(index)).unwrap_or(address);
        let key = facts.get("wireguard-key");
        peers.push((!key.is_empty()).then(|| format!("{address}:{endpoint}:{key}")));
    }
    let peers: Option<Vec<String>> = peers.into_iter().collect();
    if peers.is_none() && !args.public_ips.is_empty() {
        return Err(Error::msg(
            "--public-ips requires WireGuard keys, which not all hosts can create",
        )
        .hint("use new hosts and the default WireGuard port"));
    }
    Ok(peers.map(|peers| peers.join(",")))
}
