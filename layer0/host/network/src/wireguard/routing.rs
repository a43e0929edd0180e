//! The policy rules and the routing table that send packets for other hosts into the device.
//!
//! Each peer has a route to the device, and behind it an `unreachable` route that stays when the device disappears.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io;
use std::net::Ipv4Addr;

use host_api::EncryptionMode;
use tokio::process::Command;

use super::{MARK, Tunnel};
use crate::config::Config;
use crate::program::run;

const TABLE: &str = "1115";
/// The priorities of the rules, which come before those of Tailscale and wg-quick. The last one does nothing:
/// exempt packets jump to it and continue with the machine's other rules.
const FIRST: u32 = 1110;
const LAST: u32 = 1119;

/// The rules and routes that the kernel has.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Listing {
    /// Those with our priorities.
    rules: Vec<(u32, String)>,
    routes: String,
}

impl Listing {
    pub(crate) async fn read() -> io::Result<Self> {
        let rules = run(Command::new("ip").args(["-4", "-N", "rule", "show"]), "").await?;
        let parse = |line: &str| {
            let (priority, rule) = line.split_once(':')?;
            let priority = priority.parse::<u32>().ok().filter(|it| (FIRST..=LAST).contains(it))?;
            Some((priority, format!("{} ", rule.trim())))
        };
        let rules = rules.lines().filter_map(parse).collect();
        // This fails if the table never had a route.
        let routes =
            run(Command::new("ip").args(["-4", "route", "show", "table", TABLE]), "").await;
        Ok(Self { rules, routes: routes.unwrap_or_default() })
    }

    /// The commands that delete the routes to all other addresses.
    fn delete_routes_except(&self, kept: &BTreeSet<Ipv4Addr>) -> String {
        let destination =
            |line: &str| line.split(' ').find_map(|word| word.parse::<Ipv4Addr>().ok());
        let stale = self.routes.lines().filter_map(destination).filter(|ip| !kept.contains(ip));
        stale.map(|ip| format!("route del {ip}/32 table {TABLE}\n")).collect()
    }
}

/// Routes the peers' addresses to the device, which must be up.
pub(crate) async fn route_to_device(tunnel: &Tunnel, peers: &BTreeSet<Ipv4Addr>) -> io::Result<()> {
    let Tunnel { device, address, .. } = tunnel;
    let route =
        |ip: &Ipv4Addr| format!("route replace {ip}/32 dev {device} src {address} table {TABLE}\n");
    let script: String = peers.iter().map(route).collect();
    batch(&script).await
}

/// Takes the peers' addresses away from the machine's other routes, and gives back those of former peers. In the mode
/// `prepared`, this applies only to ICMP, so that the tunnel can be probed in both directions.
pub(crate) async fn divert(
    config: &Config,
    tunnel: &Tunnel,
    peers: &BTreeSet<Ipv4Addr>,
) -> io::Result<()> {
    let found = Listing::read().await?;
    let mut script = found.delete_routes_except(peers);
    for ip in peers {
        let _ = writeln!(script, "route replace unreachable {ip}/32 metric 1 table {TABLE}");
    }
    let (join_port, own) = (config.api_port.saturating_add(1), tunnel.address);
    let (exempt, lookup) = (format!("goto {LAST}"), format!("lookup {TABLE}"));
    // The second item is spelled as `ip rule show` prints it.
    let rules = [
        (LAST, "nop".to_owned(), String::new()),
        (FIRST, format!("fwmark {MARK:#x}"), exempt.clone()),
        // A new host is a peer before it has read the response that tells it so.
        (FIRST + 1, format!("sport {join_port}"), format!("iif lo ipproto 6 {exempt}")),
        (FIRST + 2, format!("dport {join_port}"), format!("iif lo ipproto 6 {exempt}")),
        // Peers accept only the host's own address. Replies from another one, such as the floating IP, stay outside.
        (FIRST + 3, format!("from {own}"), format!("iif lo {lookup}")),
        (FIRST + 4, "from 0.0.0.0".to_owned(), format!("iif lo {lookup}")),
        (FIRST + 5, format!("iif {}", config.bridge), lookup.clone()),
        (FIRST + 6, format!("from {own}"), format!("iif lo ipproto 1 {lookup}")),
    ];
    let for_sending = FIRST + 3..=FIRST + 5;
    for (priority, selector, rest) in rules {
        let printed = format!("{selector} ");
        let exists =
            found.rules.iter().any(|(at, rule)| *at == priority && rule.contains(&printed));
        let is_wanted = tunnel.mode >= EncryptionMode::Sending || !for_sending.contains(&priority);
        if exists && !is_wanted {
            let _ = writeln!(script, "rule del pref {priority} {lookup}");
        } else if is_wanted && !exists {
            // systemd-networkd deletes the rules of other programs, except those of this protocol.
            let _ = writeln!(script, "rule add pref {priority} {selector} {rest} protocol kernel");
        }
    }
    batch(&script).await
}

/// Removes all rules and routes, and the exemptions last.
pub(crate) async fn remove() -> io::Result<()> {
    let found = Listing::read().await?;
    let mut script = String::new();
    for action in [format!("lookup {TABLE} "), format!("goto {LAST} "), "nop ".to_owned()] {
        for (priority, _) in found.rules.iter().filter(|(_, rule)| rule.contains(&action)) {
            let _ = writeln!(script, "rule del pref {priority} {action}");
        }
    }
    script += &found.delete_routes_except(&BTreeSet::new());
    batch(&script).await
}

async fn batch(script: &str) -> io::Result<()> {
    if !script.is_empty() {
        run(Command::new("ip").args(["-4", "-batch", "-"]), script).await?;
    }
    Ok(())
}

/// The link's own `rp_filter`, if the link filters strictly. It would then drop WireGuard's packets and ARP requests
/// from peers, because their addresses are routed to the device.
pub(crate) fn strict_rp_filter(link: &str) -> Option<String> {
    let read = |link| std::fs::read_to_string(rp_filter_path(link)).ok();
    let (own, all) = (read(link)?, read("all")?);
    // The kernel uses the larger value.
    (own.trim().max(all.trim()) == "1").then_some(own)
}

pub(crate) fn set_rp_filter(link: &str, value: &str) -> io::Result<()> {
    kit_atomic_file::unless_missing(std::fs::write(rp_filter_path(link), value))
}

fn rp_filter_path(link: &str) -> String {
    format!("/proc/sys/net/ipv4/conf/{link}/rp_filter")
}
