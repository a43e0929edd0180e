//! `flynn-host join-token`: has this host issue a token with which new hosts join the cluster.

use std::io::Write as _;

use anyhow::Context as _;
use clap::{Args, value_parser};
use controller_api::META_APP_NAME;
use controller_api::duration::{self, DAY, MINUTE};
use host_api::{ActiveJob, ConflictKind, HostStatus, JoinSetup, NewJoinToken};

use crate::credential::own_host;
use crate::{Target, hinted, stdout};

/// The daemon's options that must be the same on all hosts, and whether each takes a value.
const SHARED_OPTIONS: [(&str, bool); 3] =
    [("--isolate-apps", false), ("--closed-networks", true), ("--database-ports", true)];

#[derive(Debug, Args)]
pub struct JoinTokenArgs {
    /// How long the token is valid, at most 24h. A bare number is in minutes.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_ttl)]
    ttl: u64,
    /// How many hosts can join with the token, at most 100.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..=100))]
    uses: u8,
    /// Accept that the traffic to the new hosts is not encrypted. Required if the cluster has one host, and no WireGuard.
    #[arg(long)]
    no_encryption: bool,
    /// Revoke all tokens of this host instead.
    #[arg(long, conflicts_with_all = ["ttl", "uses"])]
    revoke: bool,
}

fn parse_ttl(text: &str) -> Result<u64, String> {
    match duration::parse(text, Some(MINUTE)).map_err(|error| error.to_string())? {
        seconds @ 1..=DAY => Ok(seconds),
        _ => Err("expected 1s to 24h".to_owned()),
    }
}

/// Prints only the token to standard output, so that it can be redirected.
pub(crate) async fn run(args: JoinTokenArgs, target: &Target) -> anyhow::Result<()> {
    let host = own_host(target)?;
    let status = host.status().await.map_err(|error| {
        hinted(format!("no daemon responds: {error}"), "run this on a host of the cluster")
    })?;
    if args.revoke {
        host.revoke_join_tokens().await.context("cannot revoke the join tokens")?;
        stdout(&format!("revoked the join tokens of {}\n", status.id));
        return Ok(());
    }
    if status.discoverd.is_none() {
        let hint = "run this on a host of the cluster, or create one with `flynn-host install`";
        return Err(hinted(format!("{} is not part of a cluster", status.id), hint));
    }
    if !args.no_encryption {
        crate::encryption::check_second_host(target).await?;
    }
    let jobs: Vec<_> = host.jobs().await.context("cannot list the jobs")?.into_values().collect();
    let uses = args.uses.into();
    let mut new = NewJoinToken { valid_seconds: args.ttl, uses, setup: setup(&status, &jobs) };
    // There, `join` starts discoverd itself, with the current members.
    if crate::growth::runs_only_layer0().await {
        new.setup.discoverd_peers.clear();
    }
    let token = host.create_join_token(&new).await.context("cannot create a join token")?;
    stdout(&format!("{}\n", token.reveal()));
    let conflicts = host.network_conflicts(None, &[token.addr.port()]).await;
    let mut conflicts = conflicts.unwrap_or_default();
    conflicts.retain(|conflict| conflict.kind == ConflictKind::PortsClosed);
    let lifetime = match args.ttl % MINUTE {
        0 => format!("{} min", args.ttl / MINUTE),
        _ => format!("{} s", args.ttl),
    };
    let notes = format!(
        "On each new host, run `flynn-host join -` and enter the token (uses: {uses}, valid for {lifetime}). It connects to {}.\n{}",
        token.addr,
        crate::job_network::warnings(&conflicts)
    );
    // Nothing can be done when standard error is closed.
    let _ = std::io::stderr().write_all(notes.as_bytes());
    Ok(())
}

fn setup(status: &HostStatus, jobs: &[ActiveJob]) -> JoinSetup {
    let env_of = |app| {
        let of_app = jobs.iter().filter(|active| active.job.meta(META_APP_NAME) == Some(app));
        of_app.max_by_key(|active| !active.status.has_ended()).map(|active| &active.job.config.env)
    };
    let router_ports = env_of("router").map(|env| {
        [("DEFAULT_HTTP_PORT", 80), ("DEFAULT_HTTPS_PORT", 443)].map(|(name, default)| {
            env.get(name).and_then(|port| port.parse().ok()).unwrap_or(default)
        })
    });
    let with_raft =
        env_of("discoverd").filter(|env| !env.contains_key(discoverd_api::STORE_VARIABLE));
    let peers = with_raft.and_then(|env| env.get("DISCOVERD_PEERS"));
    let peers = peers.into_iter().flat_map(|it| it.split(','));
    let overlay = status.network.as_ref().and_then(|network| network.overlay.as_ref());
    JoinSetup {
        daemon_args: shared_options(status.flags.as_deref().unwrap_or_default()),
        job_network: overlay.map(|overlay| overlay.network.clone()),
        router_ports,
        discoverd_peers: peers.filter_map(|peer| peer.split(':').next()?.parse().ok()).collect(),
    }
}

fn shared_options(flags: &[String]) -> Vec<String> {
    let (mut flags, mut shared) = (flags.iter(), Vec::new());
    while let Some(flag) = flags.next() {
        let option = SHARED_OPTIONS.iter().find(|(name, _)| flag.split('=').next() == Some(name));
        let Some((_, has_value)) = option else { continue };
        shared.push(flag.clone());
        if *has_value && !flag.contains('=') {
            shared.extend(flags.next().cloned());
        }
    }
    shared
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_ttl_is_in_minutes() {
        for text in ["90", "1h30m", "5400s"] {
            assert_eq!(parse_ttl(text), Ok(5400), "{text}");
        }
        assert!(parse_ttl("0").is_err() && parse_ttl("1441").is_err());
    }

    #[test]
    fn new_hosts_inherit_only_the_network_policy() {
        let flags = "--id a --isolate-apps --tags x=y --closed-networks 10.0.0.0/8 --database-ports=5432 --force";
        let flags: Vec<_> = flags.split(' ').map(str::to_owned).collect();
        assert_eq!(
            shared_options(&flags).join(" "),
            "--isolate-apps --closed-networks 10.0.0.0/8 --database-ports=5432"
        );
    }
}
