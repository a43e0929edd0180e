//! The firewall's rules as text for `nft`. Pure. Names are validated types and everything else is a
//! number or an address, so that no input of users can contain rules.
//!
//! There are two tables with the same name, because ARP exists only in family netdev:
//! - `netdev`: one ingress chain per job link accepts only IPv4 and ARP packets with the job's own
//!   hardware address and IP address. Other packets (other sources, IPv6, VLAN tags) are dropped.
//! - `inet`: who may reach whom, based on sets of job addresses. Packets between two jobs of a host
//!   pass it, too: bridge ports are isolated and the bridge answers ARP requests for all jobs, so
//!   these packets are routed.
//!
//! A packet to another host's job has a mark for the sender's partition in its DSCP field (RFC
//! 2474). The sending host writes the mark, and the receiving host decides by it. Hosts trust only
//! each other: packets of the tunnel are accepted from members only.
//!
//! Jobs of teams other than the default one have marks of their own. Such a
//! job reaches another host's job only if both hosts know both addresses to be of the same group
//! (ADR 25). Confined jobs have another mark (ADR 29).
//!
//! A team's database server is in a group with its peers only, and its host decides which other jobs reach the
//! database's port (ADR 62). Its replies from that port have the mark of the default team: a client of that team sends
//! by the fast path, and must receive by it too.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write as _};
use std::net::Ipv4Addr;

use kit_ids::JobId;
use serde::{Deserialize, Serialize};

use crate::addresses::Lease;
use crate::config::{Config, DISCOVERD_PORT};
use crate::databases::DatabaseClients;
use crate::groups::NO_GROUP;
use crate::job::Partition;
use crate::link::{job_mac, veth_name};
use crate::overlay::{Overlay, OverlayBackend};
use crate::policy::Access;
use crate::subnet::Subnet;

/// TCP ports from `first` to `last`, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortRange {
    pub first: u16,
    pub last: u16,
}

impl PortRange {
    /// A range of one port.
    pub fn one(port: u16) -> Self {
        Self { first: port, last: port }
    }
}

impl Display for PortRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}-{}", self.first, self.last)
        }
    }
}

/// A floating IP, and the TCP ports that members may reach on it besides the router's default ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingPorts {
    pub ip: Ipv4Addr,
    pub open: Vec<u16>,
}

/// The numbers of groups by the addresses of their jobs on other hosts.
pub(crate) type RemoteGroups = BTreeMap<Ipv4Addr, u32>;

/// All rules: replaces both tables in one transaction.
pub(crate) fn complete(
    config: &Config,
    subnet: Option<Subnet>,
    overlay: Option<&Overlay>,
    known_hosts: &BTreeSet<Ipv4Addr>,
    leases: &BTreeMap<JobId, Lease>,
    remote_groups: &RemoteGroups,
    database_clients: &DatabaseClients,
) -> String {
    let mut text = remove(config);
    let table = &config.table;
    let _ = writeln!(text, "table inet {table} {{");
    text += &sets(config, overlay, known_hosts, leases);
    text += &group_sets(leases, remote_groups);
    let clients = list(database_clients.iter().copied().map(client_element));
    text += &set("database_clients", "ipv4_addr . ipv4_addr . inet_service", "", &clients);
    text += SAME_GROUP;
    text += GUARD;
    match subnet {
        Some(subnet) => {
            let peers = PeerRules::of(config, subnet, overlay);
            text += &bridge_chains(config, subnet, &peers);
            text += &peers.chains(config);
        }
        None => text += GUARD_ONLY_INPUT,
    }
    let _ = writeln!(text, "}}\ntable netdev {table} {{\n}}");
    for lease in leases.values() {
        text += &source_filter(config, lease.ip);
    }
    text
}

/// Keeps members from all other ports of a floating IP, because connections of their apps to it have the member's address.
/// For other machines, the rules of the host's own address apply.
pub(crate) fn floating_ip(config: &Config, ports: &FloatingPorts) -> String {
    let (table, ip) = (&config.table, ports.ip);
    let open = ports.open.iter().map(|port| format!("tcp dport {port} accept\n    "));
    let open: String = open.collect();
    format!(
        "table inet {table} {{
  chain to_floating_ip {{
    ct direction reply accept
    ip protocol icmp accept
    tcp dport @guarded_ports drop
    ip saddr != @known_hosts accept
    tcp dport @router_ports accept
    {open}drop
  }}

  chain floating_ip {{
    type filter hook input priority filter - 1; policy accept;
    ip daddr {ip} goto to_floating_ip
  }}
}}
"
    )
}

/// Creates and removes rules that count connections and packets, to find out whether the kernel supports them.
pub(crate) fn try_counting(config: &Config) -> String {
    let table = format!("{}_try", config.table);
    format!(
        "table ip {table} {{
  set s {{ type ipv4_addr; size 16; flags dynamic; }}
  chain c {{ add @s {{ ip saddr ct count over 1 }} drop; limit rate 1/second; }}
}}
delete table ip {table}
"
    )
}

/// Removes both tables, which need not exist.
pub(crate) fn remove(config: &Config) -> String {
    let table = &config.table;
    ["inet", "netdev"]
        .map(|family| format!("table {family} {table}\ndelete table {family} {table}\n"))
        .concat()
}

/// Adds a job and removes old rules for it. Removing rules costs the kernel a grace period of some
/// 10 ms.
pub(crate) fn replace(config: &Config, lease: &Lease) -> String {
    detach(config, lease) + &attach(config, lease)
}

/// Adds a job for which there are no rules.
pub(crate) fn attach(config: &Config, lease: &Lease) -> String {
    let table = &config.table;
    let mut text = format!("add element inet {table} {} {{ {} }}\n", lease.partition, lease.ip);
    for element in allowed(lease) {
        let _ = writeln!(text, "add element inet {table} allowed {{ {element} }}");
    }
    for element in for_builds(lease) {
        let _ = writeln!(text, "add element inet {table} for_builds {{ {element} }}");
    }
    for (set, element) in isolation_elements(lease) {
        let _ = writeln!(text, "add element inet {table} {set} {{ {element} }}");
    }
    if lease.database {
        text += &add_database(config, lease.ip);
    }
    text + &source_filter(config, lease.ip)
}

/// Applies the rules of database servers to an address.
fn add_database(config: &Config, ip: Ipv4Addr) -> String {
    format!("add element inet {} databases {{ {ip} }}\n", config.table)
}

/// Removes a job. Each element is added first, because deleting a missing one is an error.
pub(crate) fn detach(config: &Config, lease: &Lease) -> String {
    let (table, veth) = (&config.table, veth_name(&config.veth_prefix, lease.ip));
    let mut text = String::new();
    let mut elements = vec![(lease.partition.as_str(), lease.ip.to_string())];
    elements.extend(allowed(lease).into_iter().map(|element| ("allowed", element)));
    elements.extend(for_builds(lease).into_iter().map(|element| ("for_builds", element)));
    elements.extend(isolation_elements(lease));
    elements.extend(lease.database.then(|| ("databases", lease.ip.to_string())));
    for (set, element) in elements {
        for verb in ["add", "delete"] {
            let _ = writeln!(text, "{verb} element inet {table} {set} {{ {element} }}");
        }
    }
    for verb in ["add", "flush", "delete"] {
        let _ = writeln!(text, "{verb} chain netdev {table} {veth}");
    }
    text
}

/// Replaces what a job may reach beyond its partition.
pub(crate) fn allow(config: &Config, before: &Lease, after: &Lease) -> String {
    let table = &config.table;
    let mut text = String::new();
    for element in allowed(before) {
        for verb in ["add", "delete"] {
            let _ = writeln!(text, "{verb} element inet {table} allowed {{ {element} }}");
        }
    }
    for element in allowed(after) {
        let _ = writeln!(text, "add element inet {table} allowed {{ {element} }}");
    }
    text
}

/// Replaces the groups of jobs on other hosts.
pub(crate) fn remote_groups(
    config: &Config,
    before: &RemoteGroups,
    after: &RemoteGroups,
) -> String {
    let table = &config.table;
    let mut text = String::new();
    for (verb, these, others) in [("delete", before, after), ("add", after, before)] {
        let changed = these.iter().filter(|(ip, group)| others.get(*ip) != Some(*group));
        for (set, element) in changed.flat_map(|(ip, group)| group_elements(*ip, *group)) {
            let _ = writeln!(text, "{verb} element inet {table} {set} {{ {element} }}");
        }
    }
    text
}

/// Replaces the clients of this host's database servers.
pub(crate) fn database_clients(
    config: &Config,
    before: &DatabaseClients,
    after: &DatabaseClients,
) -> String {
    let table = &config.table;
    let mut text = String::new();
    for (verb, these, others) in [("delete", before, after), ("add", after, before)] {
        for element in these.difference(others).copied().map(client_element) {
            let _ = writeln!(text, "{verb} element inet {table} database_clients {{ {element} }}");
        }
    }
    text
}

fn client_element((client, server, port): (Ipv4Addr, Ipv4Addr, u16)) -> String {
    format!("{client} . {server} . {port}")
}

/// Replaces the addresses of members.
pub(crate) fn known_hosts(config: &Config, hosts: &BTreeSet<Ipv4Addr>) -> String {
    let table = &config.table;
    let mut text = format!("flush set inet {table} known_hosts\n");
    if !hosts.is_empty() {
        let _ = writeln!(text, "add element inet {table} known_hosts {{ {} }}", list(hosts));
    }
    text
}

/// The chain that drops packets of a job with other source addresses than its own.
fn source_filter(config: &Config, ip: Ipv4Addr) -> String {
    let (table, veth, mac) = (&config.table, veth_name(&config.veth_prefix, ip), job_mac(ip));
    format!(
        "table netdev {table} {{
  chain {veth} {{
    type filter hook ingress device \"{veth}\" priority -300; policy drop;
    ether saddr {mac} ip saddr {ip} accept
    ether saddr {mac} arp saddr ether {mac} arp saddr ip {ip} accept
  }}
}}
"
    )
}

fn sets(
    config: &Config,
    overlay: Option<&Overlay>,
    known_hosts: &BTreeSet<Ipv4Addr>,
    leases: &BTreeMap<JobId, Lease>,
) -> String {
    let mut text = String::new();
    for partition in Partition::ALL {
        let of = leases.values().filter(|lease| lease.partition == partition);
        text += &set(partition.as_str(), "ipv4_addr", "", &list(of.map(|lease| lease.ip)));
    }
    let allowed = list(leases.values().flat_map(allowed));
    text += &set("allowed", "ipv4_addr . ipv4_addr . inet_service", "", &allowed);
    let builds = list(leases.values().flat_map(for_builds));
    text += &set("for_builds", "ipv4_addr . inet_service", "", &builds);
    let databases = leases.values().filter(|lease| lease.database).map(|lease| lease.ip);
    text += &set("databases", "ipv4_addr", "", &list(databases));
    text += &set("known_hosts", "ipv4_addr", "", &list(known_hosts));
    text += &set("guarded_ports", "inet_service", "", &list(&config.guarded_ports));
    let mut udp = config.guarded_udp_ports.clone();
    if let Some(OverlayBackend::Tunnel { port, .. }) = overlay.map(|overlay| overlay.backend) {
        udp.insert(port);
    }
    text += &set("guarded_udp_ports", "inet_service", "", &list(&udp));
    text += &set("database_ports", "inet_service", "", &list(&config.database_ports));
    if config.connections_per_job.is_some() {
        text += &set("connections", "ipv4_addr", "size 65535; flags dynamic;", "");
        text += &set("lookups", "ipv4_addr", "size 65535; flags dynamic;", "");
    }
    let ranges = "flags interval; auto-merge;";
    text + &set("router_ports", "inet_service", ranges, &list(&config.router_ports))
}

/// The groups of all hosts' jobs, as a map for senders and as a set for receivers; this host's jobs
/// that are not of the default team; its confined jobs, and the ports that are open to such jobs; its jobs that reach no
/// private networks; the ports of its teams' database servers, and those of the default team's.
fn group_sets(leases: &BTreeMap<JobId, Lease>, remote_groups: &RemoteGroups) -> String {
    let remote = remote_groups.iter().flat_map(|(ip, group)| group_elements(*ip, *group));
    let all: Vec<_> = leases.values().flat_map(isolation_elements).chain(remote).collect();
    let of = |name| list(all.iter().filter(|(set, _)| *set == name).map(|(_, element)| element));
    let groups = of("groups");
    let groups = if groups.is_empty() { groups } else { format!("elements = {{ {groups} }};") };
    format!("  map groups {{ type ipv4_addr : mark; {groups} }}\n")
        + &set("group_members", "ipv4_addr . mark", "", &of("group_members"))
        + &set("teams", "ipv4_addr", "", &of("teams"))
        + &set("confined", "ipv4_addr", "", &of("confined"))
        + &set("for_confined", "ipv4_addr . inet_service", "", &of("for_confined"))
        + &set("public_only", "ipv4_addr", "", &of("public_only"))
        + &set("server_ports", "ipv4_addr . inet_service", "", &of("server_ports"))
        + &set("for_default_team", "ipv4_addr . inet_service", "", &of("for_default_team"))
}

/// The elements of these sets for a job of this host.
fn isolation_elements(lease: &Lease) -> Vec<(&'static str, String)> {
    let mut elements = group_elements(lease.ip, lease.group);
    elements.extend(lease.team.is_some().then(|| ("teams", lease.ip.to_string())));
    elements.extend(lease.confinement.is_confined.then(|| ("confined", lease.ip.to_string())));
    let is_public_only = lease.confinement.is_public_only;
    elements.extend(is_public_only.then(|| ("public_only", lease.ip.to_string())));
    let open_ports = lease.confinement.open_ports.iter();
    elements.extend(open_ports.map(|port| ("for_confined", format!("{} . {port}", lease.ip))));
    if let Some(server) = &lease.server {
        let element = format!("{} . {}", lease.ip, server.port);
        elements.extend(server.team.is_none().then(|| ("for_default_team", element.clone())));
        elements.push(("server_ports", element));
    }
    elements
}

fn group_elements(ip: Ipv4Addr, group: u32) -> Vec<(&'static str, String)> {
    if group == NO_GROUP {
        return Vec::new();
    }
    vec![("groups", format!("{ip} : {group}")), ("group_members", format!("{ip} . {group}"))]
}

fn set(name: &str, of: &str, flags: &str, elements: &str) -> String {
    let elements =
        if elements.is_empty() { String::new() } else { format!("elements = {{ {elements} }};") };
    format!("  set {name} {{ type {of}; {flags} {elements} }}\n")
}

fn allowed(lease: &Lease) -> Vec<String> {
    let element = |to: &crate::job::Endpoint| format!("{} . {} . {}", lease.ip, to.ip, to.port);
    lease.allow.iter().map(element).collect()
}

fn for_builds(lease: &Lease) -> Vec<String> {
    lease.for_builds.iter().map(|port| format!("{} . {port}", lease.ip)).collect()
}

fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

/// Protects the guarded ports from outside of the bridge.
const GUARD: &str = "
  chain guard {
    ct state established,related accept
    ip saddr @known_hosts accept
    drop
  }
";

/// The input chain of a host that has no subnet yet.
const GUARD_ONLY_INPUT: &str = "
  chain input {
    type filter hook input priority filter; policy accept;
    iifname \"lo\" accept
    tcp dport @guarded_ports goto guard
  }
";

/// Accepts connections between jobs of one group. The packet's mark holds the group's number meanwhile.
const SAME_GROUP: &str = "
  chain of_same_group {
    meta mark set 0
    accept
  }

  chain same_group {
    meta mark set 0
    meta mark set ip saddr map @groups
    ip daddr . meta mark @group_members goto of_same_group
    meta mark set 0
  }
";

/// Accepts the connections to jobs of these partitions that apps and builds may open, which are the
/// same for both.
fn reachable_by_users(config: &Config, partitions: &[Partition]) -> String {
    let mut rules = Vec::new();
    for to in partitions {
        match config.policy().access(Partition::User, *to) {
            Access::All => rules.push(format!("ip daddr @{to} accept")),
            Access::SameGroup => {
                if !config.isolate_apps {
                    let of_default_team = "ip daddr != @teams ip saddr != @teams";
                    rules.push(format!("ip daddr @{to} {of_default_team} accept"));
                }
                rules.push(format!("ip daddr @{to} jump same_group"));
            }
            Access::Databases => {
                rules.push(format!("ip daddr @{to} tcp dport @database_ports accept"));
            }
            Access::Nothing => {}
        }
    }
    rules.join("\n    ")
}

/// Accepts the clients of this host's database servers.
const TO_SERVERS: &str = "ip saddr . ip daddr . tcp dport @database_clients accept";

/// Link-local addresses (RFC 3927), where clouds give a machine its secrets without authentication.
const LINK_LOCAL: &str = "169.254.0.0/16";

/// Private networks (RFC 1918, 6598 and 2544), and the addresses outside [`LINK_LOCAL`] at which clouds serve a machine's
/// metadata: Azure's own, and Oracle's among the IETF's assignments (RFC 6890).
const NOT_PUBLIC: &str = "10.0.0.0/8, 100.64.0.0/10, 168.63.129.16, 172.16.0.0/12, 192.0.0.0/24, 192.168.0.0/16, 198.18.0.0/15";

/// How many DNS queries one job may send to its host.
const LOOKUP_RATE: &str = "2000/second burst 4000 packets";

/// The rules that drop a job's connections and DNS queries beyond its share.
fn job_limits(config: &Config) -> Option<(String, String)> {
    let most = config.connections_per_job?;
    Some((
        format!("add @connections {{ ip saddr ct count over {most} }} drop"),
        format!("udp dport 53 add @lookups {{ ip saddr limit rate over {LOOKUP_RATE} }} drop"),
    ))
}

/// The chains of a host with a bridge. Traffic that neither comes from nor goes to the bridge is
/// not filtered, except for the guarded ports.
fn bridge_chains(config: &Config, subnet: Subnet, peers: &PeerRules) -> String {
    let (bridge, gateway) = (&config.bridge, subnet.bridge_ip());
    let block = subnet.block().to_string();
    let closed = list(&config.closed_networks);
    let closed =
        if closed.is_empty() { String::new() } else { format!("ip daddr {{ {closed} }} drop") };
    let (share, lookups) = job_limits(config).unwrap_or_default();
    let jobs = reachable_by_users(config, &Partition::ALL);
    let api_port = config.api_port;
    let PeerRules { inside, host, through, relay, out, .. } = peers;
    format!(
        "
  chain input {{
    type filter hook input priority filter; policy accept;
    iifname \"lo\" accept
    iifname \"{bridge}\" goto job_to_host
    udp dport @guarded_udp_ports ip saddr != @known_hosts drop
    meta nfproto ipv6 udp dport @guarded_udp_ports drop
    {host}
    tcp dport @guarded_ports goto guard
    ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport 53 drop
  }}

  chain job_to_host {{
    {lookups}
    ct state vmap {{ established : accept, related : accept, invalid : drop }}
    ip saddr @confined goto confined_to_host
    ip saddr @databases jump database_to_host
    ip saddr @system accept
    ip saddr . ip daddr . tcp dport @allowed accept
    ip saddr @user goto user_to_host
    ip saddr @background goto user_to_host
    drop
  }}

  chain database_to_host {{
    tcp dport {DISCOVERD_PORT} return
    tcp dport @guarded_ports drop
  }}

  chain database_to_net {{
    tcp dport {api_port} drop
    ip daddr @known_hosts jump database_to_host
    ip daddr {inside} jump database_to_host
    ip daddr {LINK_LOCAL} drop
  }}

  chain confined_to_host {{
    {share}
    ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport 53 accept
    drop
  }}

  chain confined_to_net {{
    {share}
    ip daddr . tcp dport @for_confined accept
    {out}
    drop
  }}

  chain user_to_host {{
    {share}
    ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport 53 accept
    tcp dport @router_ports accept
    drop
  }}

  chain forward {{
    type filter hook forward priority filter; policy accept;
    {relay}
    iifname != \"{bridge}\" oifname != \"{bridge}\" accept
    ip saddr . tcp sport @server_ports ct direction original drop
    ct state vmap {{ established : accept, related : accept, invalid : drop }}
    iifname \"{bridge}\" goto job_to_net
    {through}
    ip saddr @known_hosts accept
    drop
  }}

  chain job_to_net {{
    ip saddr @confined goto confined_to_net
    ip saddr @databases jump database_to_net
    ip saddr @system accept
    ip saddr . ip daddr . tcp dport @allowed accept
    ip saddr @user goto user_to_net
    ip saddr @background ip daddr . tcp dport @for_builds accept
    ip saddr @background goto user_to_net
    drop
  }}

  chain user_to_net {{
    {share}
    {TO_SERVERS}
    {jobs}
    ip daddr @known_hosts tcp dport @router_ports accept
    ip daddr @known_hosts drop
    {out}
    ip daddr {inside} drop
    oifname \"{bridge}\" drop
    ip daddr {LINK_LOCAL} drop
    {closed}
    ip saddr @public_only ip daddr {{ {NOT_PUBLIC} }} drop
    accept
  }}

  chain output {{
    type filter hook output priority filter; policy accept;
    oifname \"{bridge}\" icmp type redirect drop
  }}

  chain postrouting {{
    type nat hook postrouting priority srcnat; policy accept;
    ip saddr {block} ip daddr != {inside} oifname != \"{bridge}\" masquerade
  }}
"
    )
}

/// The DSCP marks of packets between hosts. They are codes for local use (RFC 2474, pool 3) to
/// which the kernel gives the priority of ordinary packets.
pub(crate) mod label {
    /// Jobs of partition `system`, and hosts themselves.
    pub(crate) const SYSTEM: u8 = 9;
    /// Jobs of partition `user`.
    pub(crate) const USER: u8 = 17;
    /// Jobs of partition `background`.
    pub(crate) const BACKGROUND: u8 = 25;
    /// Jobs of a team other than the default one, to a job of their group.
    pub(crate) const TEAMMATE: u8 = 33;
    /// Such jobs of partition `user`, to other addresses.
    pub(crate) const TEAM_USER: u8 = 41;
    /// Such jobs of partition `background`, to other addresses.
    pub(crate) const TEAM_BACKGROUND: u8 = 49;
    pub(crate) const OF_TEAMS: [u8; 3] = [TEAMMATE, TEAM_USER, TEAM_BACKGROUND];
    /// Confined jobs, which reach only the ports that are open to them.
    pub(crate) const CONFINED: u8 = 57;
}

/// The rules for packets between hosts, as parts of the bridge's chains. Empty if hosts are not
/// connected.
struct PeerRules {
    /// The subnets of all hosts together.
    inside: String,
    /// Condition for packets to another host's job, after routing.
    leaves: Option<String>,
    /// Input chain: packets from other hosts or their jobs.
    host: String,
    /// Forward chain: packets from other hosts to a job.
    through: String,
    /// Forward chain: drops packets that others want to relay into the tunnel or out of it.
    relay: String,
    /// Forward chain: packets from a user job to other hosts, which decide about them.
    out: String,
}

impl PeerRules {
    fn of(config: &Config, subnet: Subnet, overlay: Option<&Overlay>) -> Self {
        let (bridge, inside) = (&config.bridge, config.job_network(subnet, overlay).to_string());
        let (comes, leaves, relay) =
            match overlay.map(|overlay| (overlay.backend, overlay.device())) {
                Some((OverlayBackend::Tunnel { .. }, Some(device))) => (
                    format!("iifname \"{device}\""),
                    format!("oifname \"{device}\""),
                    format!(
                        "iifname != \"{bridge}\" oifname \"{device}\" drop\n    \
                     iifname \"{device}\" oifname != \"{bridge}\" drop"
                    ),
                ),
                Some((OverlayBackend::Routes, _)) => (
                    format!("iifname != \"{bridge}\" ip saddr {inside}"),
                    format!("oifname != \"{bridge}\" ip saddr {inside} ip daddr {inside}"),
                    String::new(),
                ),
                Some((OverlayBackend::None | OverlayBackend::Tunnel { .. }, _)) | None => {
                    return Self::nowhere(inside);
                }
            };
        Self {
            host: format!("{comes} goto peer_to_host"),
            through: format!("{comes} goto peer_to_job"),
            out: format!("{leaves} accept"),
            leaves: Some(leaves),
            relay,
            inside,
        }
    }

    fn nowhere(inside: String) -> Self {
        let none = String::new;
        Self { inside, leaves: None, host: none(), through: none(), relay: none(), out: none() }
    }

    /// The additional chains. Every packet is marked and not only the first of a connection,
    /// because the other host may have lost its connection table.
    fn chains(&self, config: &Config) -> String {
        let Some(leaves) = &self.leaves else { return String::new() };
        let (system, user, background) = (label::SYSTEM, label::USER, label::BACKGROUND);
        let [teammate, team_user, team_background] = label::OF_TEAMS;
        let confined = label::CONFINED;
        let jobs = reachable_by_users(config, &Partition::ALL);
        let system_jobs = reachable_by_users(config, &[Partition::System]);
        format!(
            "
  chain peer_to_host {{
    ct state vmap {{ established : accept, related : accept, invalid : drop }}
    ip dscp {system} accept
    drop
  }}

  chain peer_to_job {{
    ip dscp {system} accept
    ip dscp {user} goto peer_user_to_job
    ip dscp {background} ip daddr . tcp dport @for_builds accept
    ip dscp {background} goto peer_user_to_job
    ip dscp {teammate} ip daddr @teams ip daddr @user jump same_group
    ip dscp {teammate} goto peer_team_to_job
    ip dscp {team_user} goto peer_team_to_job
    ip dscp {team_background} ip daddr . tcp dport @for_builds accept
    ip dscp {team_background} goto peer_team_to_job
    ip dscp {confined} ip daddr . tcp dport @for_confined accept
    drop
  }}

  chain peer_user_to_job {{
    ip daddr . tcp dport @for_default_team accept
    {TO_SERVERS}
    ip daddr @teams drop
    {jobs}
    drop
  }}

  chain peer_team_to_job {{
    {TO_SERVERS}
    {system_jobs}
    drop
  }}

  chain to_peers {{
    type filter hook postrouting priority filter; policy accept;
    {leaves} goto label
  }}

  chain team_label {{
    meta mark set 0
    meta mark set ip saddr map @groups
    ip daddr . meta mark @group_members meta mark set 0 ip dscp set {teammate} accept
    meta mark set 0
    ip saddr @background ip dscp set {team_background} accept
    ip dscp set {team_user} accept
  }}

  chain label {{
    ip saddr @confined ip dscp set {confined} accept
    ip saddr . tcp sport @server_ports ct direction reply ip dscp set {user} accept
    ip saddr @teams goto team_label
    ip saddr @user ip dscp set {user} accept
    ip saddr @background ip dscp set {background} accept
    ip saddr @system ip dscp set {system} accept
    fib saddr type local ip dscp set {system} accept
    ip dscp set cs0
  }}
"
        )
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kit_clock::Mono;

    use super::*;
    use crate::addresses::Addresses;
    use crate::job::JobRequest;

    #[test]
    fn a_public_only_job_reaches_its_databases_and_the_router_but_no_private_network() {
        let config = Config::new("/data", Ipv4Addr::new(192, 168, 0, 1));
        let subnet: Subnet = "10.57.1.1/24".parse().unwrap();
        let mut addresses = Addresses::default();
        let mut lease = |job: &str, is_public_only| {
            let mut request = JobRequest::new(job.parse().unwrap(), Partition::User);
            request.confinement.is_public_only = is_public_only;
            let now = Mono::from_origin(Duration::ZERO);
            addresses.lease(&request, subnet, Duration::ZERO, now).unwrap()
        };
        let fork = lease("host1-1", true);
        let other = lease("host1-2", false);

        let element = format!("element inet {} public_only {{ {} }}", config.table, fork.ip);
        assert!(attach(&config, &fork).contains(&format!("add {element}")));
        assert!(detach(&config, &fork).contains(&format!("delete {element}")));
        assert!(!attach(&config, &other).contains("public_only"));
        let sets = group_sets(addresses.leases(), &RemoteGroups::new());
        assert!(sets.contains(&set("public_only", "ipv4_addr", "", &fork.ip.to_string())));

        // The cluster's own addresses are private too, so what it accepts comes first.
        let out = "to other hosts accept".to_owned();
        let peers = PeerRules { out: out.clone(), ..PeerRules::of(&config, subnet, None) };
        let chains = bridge_chains(&config, subnet, &peers);
        let chain = chains.split("chain ").find(|chain| chain.starts_with("user_to_net")).unwrap();
        let closed = format!("ip saddr @public_only ip daddr {{ {NOT_PUBLIC} }} drop");
        let (before, after) = chain.split_once(&closed).unwrap();
        for rule in [TO_SERVERS, "@database_ports accept", "@router_ports accept", &out] {
            assert!(before.contains(rule), "{rule}");
        }
        assert!(before.lines().all(|rule| rule.trim() != "accept"));
        assert_eq!(Vec::from_iter(after.split_whitespace()), ["accept", "}"]);
    }
}
