//! `flynn-host encryption`: shows and switches WireGuard between the hosts, and turns it on for a new cluster.

mod switch;
#[cfg(test)]
mod tests;

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Context as _;
use bootstrap::Options;
use clap::{Args, Subcommand};
use host_api::{EncryptionMode, HostClient};
use kit_terminal::Table;

use self::switch::{Switch, unsupported};
use crate::credential::own_host;
use crate::{Target, hinted, stdout};

/// How long the command waits for a host or a tunnel. WireGuard repeats a lost handshake after 5 s.
const TIMEOUT: Duration = Duration::from_secs(30);
const ENCRYPTED: &str = "traffic between hosts is encrypted";
const UNENCRYPTED: &str = "traffic between hosts is not encrypted";

#[derive(Debug, Args)]
pub struct EncryptionArgs {
    #[command(subcommand)]
    command: Option<EncryptionCommand>,
}

#[derive(Debug, Subcommand)]
enum EncryptionCommand {
    /// Show each host's mode, MTU and peers. This is the default.
    Status,
    /// Encrypt all traffic between hosts, without interrupting it. Run it again to continue after a failure.
    Enable(Scope),
    /// Stop encrypting, and delete the hosts' keys.
    Disable(Scope),
}

#[derive(Debug, Args)]
struct Scope {
    /// Change only this host, and keep its key: for hosts that cannot reach each other.
    #[arg(long)]
    this_host: bool,
}

pub(crate) async fn run(args: EncryptionArgs, target: &Target) -> anyhow::Result<()> {
    let switch =
        Switch { local: own_host(target)?, more: Vec::new(), timeout: TIMEOUT, print: stdout };
    let text = match args.command.unwrap_or(EncryptionCommand::Status) {
        EncryptionCommand::Status => status(&switch).await?,
        EncryptionCommand::Enable(Scope { this_host: true }) => {
            set_own_mode(&switch.local, EncryptionMode::Required).await?
        }
        EncryptionCommand::Disable(Scope { this_host: true }) => {
            set_own_mode(&switch.local, EncryptionMode::Prepared).await?
        }
        EncryptionCommand::Enable(_) => {
            switch.enable().await?;
            format!("{ENCRYPTED}\n")
        }
        EncryptionCommand::Disable(_) => {
            switch.disable().await?;
            format!("{UNENCRYPTED}\n")
        }
    };
    stdout(&text);
    Ok(())
}

async fn status(switch: &Switch) -> anyhow::Result<String> {
    let mut table = Table::with_header(&["HOST", "ADDRESS", "MODE", "MTU", "PEERS", "PROBLEM"]);
    let mut modes = Vec::new();
    for (ip, host) in switch.survey().await? {
        modes.push(host.as_ref().ok().map(|host| host.status.mode));
        let [id, mode, mtu, peers, problem] = match host {
            Ok(host) => [
                host.id,
                host.status.mode.to_string(),
                host.status.mtu.map(|mtu| mtu.to_string()).unwrap_or_default(),
                host.status.peers.len().to_string(),
                host.status.problem.or(host.status.unsupported).unwrap_or_default(),
            ],
            Err(error) => ["", "unknown", "", "", &format!("{error:#}")].map(str::to_owned),
        };
        table.row([id, ip.to_string(), mode, mtu, peers, problem]);
    }
    let summary = match modes.iter().copied().collect::<Option<Vec<_>>>() {
        Some(modes) => summary(&modes),
        None => "some hosts are not responding: run `flynn-host doctor`",
    };
    Ok(format!("{}{summary}\n", table.render()))
}

/// Describes a cluster whose hosts have these modes.
pub(crate) fn summary(modes: &[EncryptionMode]) -> &'static str {
    if modes.iter().all(|mode| *mode == EncryptionMode::Off) {
        UNENCRYPTED
    } else if modes.iter().all(|mode| *mode == EncryptionMode::Required) {
        ENCRYPTED
    } else {
        "the switch of encryption between hosts is incomplete"
    }
}

async fn set_own_mode(local: &HostClient, mode: EncryptionMode) -> anyhow::Result<String> {
    // A new key would be unknown to the other hosts.
    if local.encryption().await?.mode == EncryptionMode::Off {
        return Err(hinted("this host has no WireGuard key", "omit --this-host"));
    }
    local.set_encryption(mode).await?;
    Ok(format!(
        "this host's mode is {mode}; repeat this on the other hosts, then run it without --this-host\n"
    ))
}

/// Fails if the cluster uses WireGuard and one of these hosts has no key in it.
pub(crate) async fn check_admission(target: &Target, ips: &[Ipv4Addr]) -> anyhow::Result<()> {
    // The command needs no daemon on this machine.
    let Ok(status) = own_host(target)?.encryption().await else { return Ok(()) };
    let known: Vec<_> = status.peers.iter().map(|it| &it.peer).chain(&status.own).collect();
    match ips.iter().find(|ip| known.iter().all(|peer| peer.address != **ip)) {
        Some(ip) if status.mode != EncryptionMode::Off => Err(hinted(
            format!("cannot admit {ip}: the hosts use WireGuard, and admit exchanges no keys"),
            "run `flynn-host join-token` here, then `flynn-host join` on the new host",
        )),
        Some(_) | None => Ok(()),
    }
}

/// Fails if this is the only host of a cluster without WireGuard. A cluster of several hosts in the mode `off` has made
/// that choice already.
pub(crate) async fn check_second_host(target: &Target) -> anyhow::Result<()> {
    // `admit` needs no daemon on this machine.
    let Ok(own) = switch::query(own_host(target)?).await else { return Ok(()) };
    if own.status.mode != EncryptionMode::Off || !own.members.is_empty() {
        return Ok(());
    }
    let reason = own.status.unsupported.unwrap_or_else(|| "WireGuard is not enabled".to_owned());
    Err(unencrypted_refusal(
        &reason,
        "run `flynn-host encryption enable`, then add the host with `flynn-host join-token`",
    ))
}

/// The error for several hosts without WireGuard.
pub fn unencrypted_refusal(reason: &str, fix: &str) -> anyhow::Error {
    hinted(
        format!("traffic between hosts would not be encrypted: {reason}"),
        format!(
            "{fix}. To accept that whoever can read the hosts' network can take over the cluster, pass --no-encryption"
        ),
    )
}

/// Turns encryption on before a new cluster's bootstrap if it `is_wanted`, and fails if one of several hosts does not
/// support it. Returns the notice for a cluster that stays unencrypted. It does nothing once a bootstrap has begun.
pub async fn encrypt_new_cluster(
    options: &Options,
    is_wanted: bool,
    print: fn(&str),
) -> anyhow::Result<String> {
    if options.data_dir.join("bootstrap.json").exists() {
        return Ok(String::new());
    }
    let local = HostClient::new(&options.local_host_url)?;
    let switch = Switch { local, more: options.peer_ips.clone(), timeout: options.timeout, print };
    let own = switch.retry(async || switch::query(switch.local.clone()).await).await;
    let own = own.context("this host's daemon is not responding")?;
    if own.has_discoverd {
        return Ok(String::new());
    }
    let reason = if !is_wanted {
        // An earlier attempt may have prepared the hosts.
        if own.status.mode != EncryptionMode::Off {
            switch.disable().await?;
        }
        "--no-encryption was given".to_owned()
    } else if let Some(reason) = own.status.unsupported {
        reason
    } else if let Some(reasons) = unsupported(&switch.new_hosts().await?) {
        reasons
    } else {
        let enabled = switch.enable().await;
        enabled.context("cannot encrypt the traffic between hosts (--no-encryption skips this)")?;
        print(&format!("{ENCRYPTED}\n"));
        return Ok(String::new());
    };
    // A single host has no such traffic, and `check_second_host` guards its growth.
    if own.members.is_empty() && options.peer_ips.len() <= 1 && options.min_hosts <= Some(1) {
        return Ok(String::new());
    }
    if is_wanted {
        return Err(unencrypted_refusal(&reason, "fix this, then run the command again"));
    }
    let notice = format!("warning: {UNENCRYPTED}: {reason}\n");
    print(&notice);
    Ok(notice)
}
