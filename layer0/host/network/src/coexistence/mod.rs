//! Coexistence with the machine's other firewalls and routes.
//!
//! A packet must pass every table, so the host's own table cannot undo another one's drop. In
//! iptables, which Docker, ufw and Tailscale use, the host maintains exceptions for its traffic.
//! Other firewalls are never changed: they are reported, with the commands that open them.

mod conflicts;
mod exceptions;
mod tables;
#[cfg(test)]
mod tests;

use std::io;

use host_api::NetworkConflict;
use netplan::Block;
use tokio::process::Command;

use self::conflicts::{Machine, Needs};
use crate::config::Config;
use crate::overlay::{Overlay, OverlayBackend};
use crate::program::run;
use crate::wireguard::Tunnel;

/// With systemd-resolved, the second file has the real name servers.
const RESOLV_CONFS: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

/// The traffic that other firewalls must let pass, besides that of the bridge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Traffic {
    /// The job network, once it is known.
    pub(crate) network: Option<Block>,
    /// The name of the tunnel device, if there is one.
    tunnel: Option<String>,
    /// Whether packets of other hosts' jobs arrive without a tunnel.
    is_routed: bool,
    /// The guarded ports with their protocols. The host's own table limits them to members.
    ports: Vec<(&'static str, u16)>,
    /// The name of the WireGuard device, if there is one.
    wireguard: Option<String>,
}

impl Traffic {
    pub(crate) fn new(config: &Config, network: Option<Block>, overlay: Option<&Overlay>) -> Self {
        let backend = overlay.map(|overlay| overlay.backend);
        let mut udp = config.guarded_udp_ports.clone();
        if let Some(OverlayBackend::Tunnel { port, .. }) = backend {
            udp.insert(port);
        }
        let tcp = config.guarded_ports.iter().map(|port| ("tcp", *port));
        // The host's own table guards UDP only once there is a job network.
        let udp = udp.into_iter().filter(|_| network.is_some()).map(|port| ("udp", port));
        Self {
            network,
            tunnel: overlay.and_then(Overlay::device),
            is_routed: backend == Some(OverlayBackend::Routes),
            ports: tcp.chain(udp).collect(),
            wireguard: None,
        }
    }

    /// Adds WireGuard's port, which is open to all addresses because it responds only to peers.
    pub(crate) fn with_wireguard(mut self, tunnel: Option<&Tunnel>) -> Self {
        self.ports.extend(tunnel.map(|tunnel| ("udp", tunnel.port)));
        self.wireguard = tunnel.map(|tunnel| tunnel.device.clone());
        self
    }
}

/// Adds or repairs the exceptions in iptables; without `traffic`, removes them. True if they are known to have been
/// correct already.
pub(crate) async fn apply_exceptions(
    config: &Config,
    traffic: Option<&Traffic>,
) -> io::Result<bool> {
    let Some(listing) = list_iptables().await else { return Ok(false) };
    let Some(script) = exceptions::changes(&listing, config.bridge.as_str(), traffic) else {
        return Ok(true);
    };
    run(Command::new("iptables-restore").args(["--wait", "--noflush"]), &script).await?;
    tracing::info!("updated the exceptions for jobs in iptables");
    Ok(false)
}

/// Whether the filter table of iptables-legacy is in use. Its changes are not counted in the generation of nftables.
pub(crate) fn has_legacy_filter() -> bool {
    match std::fs::read_to_string("/proc/thread-self/net/ip_tables_names") {
        Ok(tables) => tables.lines().any(|table| table == "filter"),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// The conflicts that a host with this job network and these public TCP ports would have. It
/// changes nothing and needs no running daemon.
pub async fn find_conflicts(
    config: &Config,
    network: Block,
    ports: &[u16],
) -> Vec<NetworkConflict> {
    conflicts(config, &Traffic::new(config, Some(network), None), ports).await
}

pub(crate) async fn conflicts(
    config: &Config,
    traffic: &Traffic,
    public_ports: &[u16],
) -> Vec<NetworkConflict> {
    let (mut nft, mut ip) = (Command::new(&config.nft), Command::new("ip"));
    let (iptables, nft, routes) = tokio::join!(
        list_iptables(),
        run(nft.args(["-s", "-t", "list", "ruleset"]), ""),
        run(ip.args(["-4", "-o", "route", "show", "table", "all"]), ""),
    );
    let [nft, routes] = [nft, routes].map(|listing| {
        listing.inspect_err(|error| tracing::warn!(%error, "cannot check for network conflicts"))
    });
    let resolv_conf = RESOLV_CONFS.map(|path| std::fs::read_to_string(path).unwrap_or_default());
    let machine = Machine {
        iptables: iptables.unwrap_or_default(),
        nft: nft.unwrap_or_default(),
        routes: routes.unwrap_or_default(),
        resolv_conf: resolv_conf.join("\n"),
    };
    let (bridge, table) = (config.bridge.as_str(), config.table.as_str());
    conflicts::find(&machine, Needs { bridge, table, traffic, public_ports })
}

/// Empty if iptables is not installed. `None` if it fails or cannot read the table, which nft then shows.
async fn list_iptables() -> Option<String> {
    match run(Command::new("iptables").args(["--wait", "-S"]), "").await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Some(String::new()),
        listing => listing.ok(),
    }
}
