//! The rules inside the namespace of a group's job, as text for `nft`. Pure. They translate the stable addresses of
//! short names to those of jobs, and Docker's name server address to the host's (ADR 44).
//!
//! Packets leave the namespace with real addresses, so the firewall and the fast path know nothing of this.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use host_api::{STABLE_ADDRESSES, stable_address};

/// The addresses of the jobs of each short name of a group.
pub type GroupNames = BTreeMap<String, BTreeSet<Ipv4Addr>>;
/// The names of all groups, by team and group ID.
pub type ShortNames = BTreeMap<(String, String), GroupNames>;

/// The conntrack zone of UDP packets for a name with these jobs. A socket that keeps sending would keep its entry, and
/// with it a job that has exited. In another zone it gets a new entry.
fn zone(jobs: &BTreeSet<Ipv4Addr>) -> u32 {
    const ZONES: u32 = 65_521;
    1 + jobs.iter().fold(0, |sum, ip| (sum * 257 + ip.to_bits() % ZONES) % ZONES)
}

/// Replaces the table in one transaction. Open TCP connections keep their targets. A packet for a name without jobs is
/// dropped, so its sender retries until one has started.
pub(crate) fn rules(names: &GroupNames, gateway: Ipv4Addr) -> String {
    let (mut targets, mut zones) = (String::new(), String::new());
    for (name, jobs) in names.iter().filter(|(_, jobs)| !jobs.is_empty()) {
        let Some(address) = stable_address(name, names.keys().map(String::as_str)) else {
            continue;
        };
        let zone = zone(jobs);
        let _ =
            writeln!(zones, "    ip daddr {address} meta l4proto udp ct original zone set {zone}");
        let choices =
            Vec::from_iter(jobs.iter().enumerate().map(|(at, ip)| format!("{at} : {ip}")));
        let (count, choices) = (choices.len(), choices.join(", "));
        let _ = writeln!(
            targets,
            "    ip daddr {address} dnat to numgen random mod {count} map {{ {choices} }}"
        );
    }
    format!(
        "table ip flynn
delete table ip flynn
table ip flynn {{
  chain assign_zones {{
    type filter hook output priority -300; policy accept;
{zones}  }}

  chain translate {{
    type nat hook output priority -100; policy accept;
    ip daddr 127.0.0.11 meta l4proto {{ tcp, udp }} th dport 53 dnat to {gateway}
{targets}    ip daddr {STABLE_ADDRESSES} drop
  }}

  chain from_loopback {{
    type nat hook postrouting priority 100; policy accept;
    ip saddr 127.0.0.0/8 oifname \"eth0\" masquerade
  }}
}}
"
    )
}
