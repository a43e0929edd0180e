//! The two BPF programs. Each returns -1, so that the packet takes the slow path, or the result of
//! a redirection. No packet is dropped that the slow path would let through.

use std::collections::BTreeSet;

use kit_bpf::Register::{R0, R1, R2, R3, R4, R5, R6, R7, R8, R9, R10};
use kit_bpf::{AssembleError, Assembler, Helper, Instruction, Label, Map, Register, Width};

use super::tables::class;
use crate::job::Partition;
use crate::policy::{FastPackets, Policy};
use crate::ruleset::label;

/// Offsets in the kernel's `struct __sk_buff`: the protocol, whether there is a VLAN tag, and the
/// index of the link on which the packet arrived.
const PROTOCOL: i16 = 16;
const HAS_VLAN: i16 = 20;
const LINK: i16 = 40;

/// Offsets on the stack. First a copy of the packet up to the ports, which are at a fixed offset if
/// the IPv4 header has no options: Ethernet 14 bytes, IPv4 20, ports 4. The addresses are aligned
/// to 4 bytes.
const PACKET: i16 = -38;
const PACKET_SIZE: i32 = 38;
const SOURCE_MAC: i16 = PACKET + 6;
const VERSION: i16 = PACKET + 14;
const TOS: i16 = PACKET + 15;
const FRAGMENT: i16 = PACKET + 20;
const TRANSPORT: i16 = PACKET + 23;
const SOURCE: i16 = PACKET + 26;
const DESTINATION: i16 = PACKET + 30;
const SOURCE_PORT: i16 = PACKET + 34;
const DESTINATION_PORT: i16 = PACKET + 36;
/// Then a `struct bpf_fib_lookup`, a map key, and the first two bytes of the new IPv4 header.
const ROUTE: i16 = -104;
const ROUTE_SIZE: i32 = 64;
const ROUTE_LINK: i16 = ROUTE + 8;
const ROUTE_SOURCE: i16 = ROUTE + 16;
const ROUTE_DESTINATION: i16 = ROUTE + 32;
const ROUTE_OWN_MAC: i16 = ROUTE + 52;
const ROUTE_NEXT_MAC: i16 = ROUTE + 58;
const KEY: i16 = -112;
const NEW_TOS: i16 = -119;
const NEW_VERSION: i16 = -120;
/// The number of the sender's group. For a packet from the tunnel: not 0 if its sender or its
/// receiver is not of the default team.
const OWN_GROUP: i16 = -124;

/// Offsets from the beginning of a packet.
const TOS_AT: i32 = 15;
const CHECKSUM_AT: i32 = 24;

/// Offsets in a value of the map of jobs.
const JOB_LINK: i16 = 0;
const JOB_CLASS: i16 = 4;
const JOB_GROUP: i16 = 8;
/// Offsets in the value of the map of tunnels.
const NETWORK: i16 = 0;
const NETWORK_MASK: i16 = 4;
const OWN: i16 = 8;
const OWN_MASK: i16 = 12;
const TUNNEL: i16 = 16;

const INET: i32 = 2;
const IPV4: u16 = 0x0800;
const TCP: i32 = 6;
const ANSWER_NORMAL_PATH: i32 = -1;
const ANSWER_DROP: i32 = 2;

/// Registers of both programs: the packet, the link to send it to, and the DSCP marks of its source
/// and destination.
const CONTEXT: Register = R6;
const TO_LINK: Register = R7;
const OWN_CLASS: Register = R8;
const OTHER_CLASS: Register = R9;
/// For packets through the tunnel: the value of the map of tunnels.
const TUNNEL_VALUE: Register = R9;

/// Decides about packets that a job sends.
pub(super) fn from_job(
    jobs: &Map,
    tunnel: &Map,
    policy: Policy,
    ports: &BTreeSet<u16>,
) -> Result<Vec<Instruction>, AssembleError> {
    let mut code = Assembler::new();
    let [slow_path, deliver, elsewhere] = [(); 3].map(|()| code.label());
    read_packet(&mut code, slow_path);
    // The source address must belong to the link. The firewall's source filter checks the same on
    // the slow path.
    find(&mut code, jobs, SOURCE);
    code.if_equal(R0, 0, slow_path);
    code.load(Width::Word, R1, R0, JOB_LINK);
    code.load(Width::Word, R2, CONTEXT, LINK);
    code.if_not_same(R1, R2, slow_path);
    code.load(Width::Word, OWN_CLASS, R0, JOB_CLASS);
    code.load(Width::Word, R1, R0, JOB_GROUP);
    code.store(Width::Word, R10, OWN_GROUP, R1);
    is_jobs_mac(&mut code, slow_path);

    find(&mut code, jobs, DESTINATION);
    code.if_equal(R0, 0, elsewhere);
    code.load(Width::Word, TO_LINK, R0, JOB_LINK);
    code.load(Width::Word, OTHER_CLASS, R0, JOB_CLASS);
    code.load(Width::Word, R1, R0, JOB_GROUP);
    let kinds = Kinds::new(&mut code, deliver, slow_path);
    for from in Partition::ALL {
        let next = code.label();
        code.if_not_equal(OWN_CLASS, number(from), next);
        for to in Partition::ALL {
            let kind = kinds.of(policy.fast_between(from, to));
            code.if_equal(OTHER_CLASS, number(to), kind);
        }
        code.jump(slow_path);
        code.place(next);
    }
    code.jump(slow_path);
    kinds.place(&mut code, policy, ports);

    code.place(elsewhere);
    through_tunnel(&mut code, tunnel, policy, ports, slow_path);
    code.place(deliver);
    redirect_to_peer(&mut code);
    code.place(slow_path);
    code.set(R0, ANSWER_NORMAL_PATH);
    code.exit();
    code.finish()
}

/// Decides about packets that arrive through the tunnel. The firewall's input chain has checked
/// that a member sent them.
pub(super) fn from_tunnel(
    jobs: &Map,
    tunnel: &Map,
    policy: Policy,
    ports: &BTreeSet<u16>,
) -> Result<Vec<Instruction>, AssembleError> {
    let mut code = Assembler::new();
    let [slow_path, deliver, labelled] = [(); 3].map(|()| code.label());
    read_packet(&mut code, slow_path);
    find_tunnel(&mut code, tunnel, slow_path);
    code.load(Width::Word, R1, TUNNEL_VALUE, TUNNEL);
    code.load(Width::Word, R2, CONTEXT, LINK);
    code.if_not_same(R1, R2, slow_path);
    is_elsewhere(&mut code, SOURCE, slow_path);
    code.load(Width::Byte, R1, R10, TOS);
    code.and(R1, 0xfc);
    code.set(R2, 0);
    for partition in Partition::ALL {
        code.if_equal(R1, number(partition), labelled);
    }
    code.set(R2, 1);
    for mark in label::OF_TEAMS {
        code.if_equal(R1, i32::from(mark) << 2, labelled);
    }
    code.jump(slow_path);

    code.place(labelled);
    code.store(Width::Word, R10, OWN_GROUP, R2);
    find(&mut code, jobs, DESTINATION);
    code.if_equal(R0, 0, slow_path);
    code.load(Width::Word, TO_LINK, R0, JOB_LINK);
    code.load(Width::Word, OWN_CLASS, R0, JOB_CLASS);
    code.load(Width::Word, R1, R0, JOB_GROUP);
    code.load(Width::Word, R2, R10, OWN_GROUP);
    code.or_register(R1, R2);
    code.store(Width::Word, R10, OWN_GROUP, R1);
    let received = |of| policy.fast_from_other_hosts(of);
    by_partition(&mut code, received, ports, deliver, slow_path);

    code.place(deliver);
    redirect_to_peer(&mut code);
    code.place(slow_path);
    code.set(R0, ANSWER_NORMAL_PATH);
    code.exit();
    code.finish()
}

/// The code that each kind of packets leads to.
struct Kinds {
    same_group: Label,
    from_databases: Label,
    to_databases: Label,
    deliver: Label,
    slow_path: Label,
}

impl Kinds {
    fn new(code: &mut Assembler, deliver: Label, slow_path: Label) -> Self {
        let [same_group, from_databases, to_databases] = [(); 3].map(|()| code.label());
        Self { same_group, from_databases, to_databases, deliver, slow_path }
    }

    fn of(&self, packets: FastPackets) -> Label {
        match packets {
            FastPackets::All => self.deliver,
            FastPackets::SameGroup => self.same_group,
            FastPackets::FromDatabases => self.from_databases,
            FastPackets::ToDatabases => self.to_databases,
            FastPackets::DefaultTeam | FastPackets::None => self.slow_path,
        }
    }

    /// Places the code. R1 holds the number of the receiver's group.
    fn place(self, code: &mut Assembler, policy: Policy, ports: &BTreeSet<u16>) {
        code.place(self.same_group);
        if policy.isolate_apps {
            code.if_equal(R1, 0, self.slow_path);
        }
        code.load(Width::Word, R2, R10, OWN_GROUP);
        code.if_same(R1, R2, self.deliver);
        code.jump(self.slow_path);
        code.place(self.from_databases);
        is_tcp_port(code, SOURCE_PORT, ports, self.deliver, self.slow_path);
        code.place(self.to_databases);
        is_tcp_port(code, DESTINATION_PORT, ports, self.deliver, self.slow_path);
    }
}

/// Decides about packets between a job of this host, whose partition is in OWN_CLASS, and another
/// host.
fn by_partition(
    code: &mut Assembler,
    packets: impl Fn(Partition) -> FastPackets,
    ports: &BTreeSet<u16>,
    deliver: Label,
    slow_path: Label,
) {
    for of in Partition::ALL {
        let port = match packets(of) {
            FastPackets::DefaultTeam => {
                let next = code.label();
                code.if_not_equal(OWN_CLASS, number(of), next);
                code.load(Width::Word, R1, R10, OWN_GROUP);
                code.if_equal(R1, 0, deliver);
                code.place(next);
                continue;
            }
            FastPackets::FromDatabases => SOURCE_PORT,
            FastPackets::ToDatabases => DESTINATION_PORT,
            FastPackets::All | FastPackets::SameGroup | FastPackets::None => continue,
        };
        let next = code.label();
        code.if_not_equal(OWN_CLASS, number(of), next);
        is_tcp_port(code, port, ports, deliver, slow_path);
        code.place(next);
    }
    code.jump(slow_path);
}

fn number(partition: Partition) -> i32 {
    class(partition) as i32
}

/// Copies the packet's headers to the stack. It must be IPv4 without options, fragments and VLAN
/// tag.
fn read_packet(code: &mut Assembler, otherwise: Label) {
    code.copy(CONTEXT, R1);
    code.load(Width::Word, R2, CONTEXT, PROTOCOL);
    code.if_not_equal(R2, i32::from(IPV4.to_be()), otherwise);
    code.load(Width::Word, R2, CONTEXT, HAS_VLAN);
    code.if_not_equal(R2, 0, otherwise);
    code.set(R2, 0);
    code.on_stack(R3, PACKET);
    code.set(R4, PACKET_SIZE);
    code.call(Helper::LoadBytes);
    code.if_not_equal(R0, 0, otherwise);
    code.load(Width::Byte, R1, R10, VERSION);
    code.if_not_equal(R1, 0x45, otherwise);
    // The flag for more fragments, or a fragment offset.
    code.load(Width::Half, R1, R10, FRAGMENT);
    code.and(R1, i32::from(0x3fff_u16.to_be()));
    code.if_not_equal(R1, 0, otherwise);
}

/// Sets R0 to the map's value for the word on the stack, or 0.
fn find(code: &mut Assembler, table: &Map, word: i16) {
    code.map(R1, table);
    code.on_stack(R2, word);
    code.call(Helper::MapLookup);
}

/// Checks that the hardware address is `fe:00` and the IP address, as for all jobs.
fn is_jobs_mac(code: &mut Assembler, otherwise: Label) {
    code.load(Width::Half, R1, R10, SOURCE_MAC);
    code.if_not_equal(R1, i32::from(0xfe00_u16.to_be()), otherwise);
    for half in [0, 2] {
        code.load(Width::Half, R1, R10, SOURCE_MAC + 2 + half);
        code.load(Width::Half, R2, R10, SOURCE + half);
        code.if_not_same(R1, R2, otherwise);
    }
}

/// Jumps to `then` if the port is one of `ports`, else to `otherwise`.
fn is_tcp_port(
    code: &mut Assembler,
    port: i16,
    ports: &BTreeSet<u16>,
    then: Label,
    otherwise: Label,
) {
    code.load(Width::Byte, R1, R10, TRANSPORT);
    code.if_not_equal(R1, TCP, otherwise);
    code.load(Width::Half, R1, R10, port);
    for port in ports {
        code.if_equal(R1, i32::from(port.to_be()), then);
    }
    code.jump(otherwise);
}

/// Sets TUNNEL_VALUE to the value of the map of tunnels.
fn find_tunnel(code: &mut Assembler, tunnel: &Map, otherwise: Label) {
    code.set(R1, 0);
    code.store(Width::Word, R10, KEY, R1);
    find(code, tunnel, KEY);
    code.if_equal(R0, 0, otherwise);
    code.copy(TUNNEL_VALUE, R0);
}

/// Checks that an address of the packet is in the cluster's network, but not on this host.
fn is_elsewhere(code: &mut Assembler, address: i16, otherwise: Label) {
    code.load(Width::Word, R1, R10, address);
    code.load(Width::Word, R2, TUNNEL_VALUE, NETWORK_MASK);
    code.and_register(R1, R2);
    code.load(Width::Word, R2, TUNNEL_VALUE, NETWORK);
    code.if_not_same(R1, R2, otherwise);
    code.load(Width::Word, R1, R10, address);
    code.load(Width::Word, R2, TUNNEL_VALUE, OWN_MASK);
    code.and_register(R1, R2);
    code.load(Width::Word, R2, TUNNEL_VALUE, OWN);
    code.if_same(R1, R2, otherwise);
}

/// Sends the packet through the tunnel, with the route from the routing table and with its DSCP
/// mark.
fn through_tunnel(
    code: &mut Assembler,
    tunnel: &Map,
    policy: Policy,
    ports: &BTreeSet<u16>,
    otherwise: Label,
) {
    find_tunnel(code, tunnel, otherwise);
    is_elsewhere(code, DESTINATION, otherwise);
    let go = code.label();
    // A flow's packets take the same path in both directions.
    let sent = |of| match policy.fast_from_other_hosts(of) {
        FastPackets::ToDatabases => FastPackets::FromDatabases,
        FastPackets::FromDatabases => FastPackets::ToDatabases,
        same @ (FastPackets::All
        | FastPackets::SameGroup
        | FastPackets::DefaultTeam
        | FastPackets::None) => same,
    };
    by_partition(code, sent, ports, go, otherwise);
    code.place(go);
    code.load(Width::Word, TO_LINK, TUNNEL_VALUE, TUNNEL);
    find_route(code, otherwise);
    write_label(code, otherwise);
    // The packet is changed, so it cannot take the slow path any more.
    for (at, from) in [(0, ROUTE_NEXT_MAC), (6, ROUTE_OWN_MAC)] {
        write(code, at, from, 6);
    }
    code.copy(R1, TO_LINK);
    code.set(R2, 0);
    code.call(Helper::Redirect);
    code.exit();
}

/// Looks up the route to the packet's destination, with the hardware addresses. It must lead
/// through the tunnel.
fn find_route(code: &mut Assembler, otherwise: Label) {
    code.set(R1, 0);
    for at in (0..ROUTE_SIZE as i16).step_by(8) {
        code.store(Width::Double, R10, ROUTE + at, R1);
    }
    code.set(R1, INET);
    code.store(Width::Byte, R10, ROUTE, R1);
    code.load(Width::Word, R1, CONTEXT, LINK);
    code.store(Width::Word, R10, ROUTE_LINK, R1);
    for (to, from) in [(ROUTE_SOURCE, SOURCE), (ROUTE_DESTINATION, DESTINATION)] {
        code.load(Width::Word, R1, R10, from);
        code.store(Width::Word, R10, to, R1);
    }
    code.copy(R1, CONTEXT);
    code.on_stack(R2, ROUTE);
    code.set(R3, ROUTE_SIZE);
    code.set(R4, 0);
    code.call(Helper::FibLookup);
    code.if_not_equal(R0, 0, otherwise);
    code.load(Width::Word, R1, R10, ROUTE_LINK);
    code.if_not_same(R1, TO_LINK, otherwise);
}

/// Writes the DSCP mark, keeps the two bits of ECN and corrects the checksum.
fn write_label(code: &mut Assembler, otherwise: Label) {
    code.set(R1, 0x45);
    code.store(Width::Byte, R10, NEW_VERSION, R1);
    code.load(Width::Byte, R1, R10, TOS);
    code.and(R1, 3);
    code.or_register(R1, OWN_CLASS);
    code.store(Width::Byte, R10, NEW_TOS, R1);
    code.copy(R1, CONTEXT);
    code.set(R2, CHECKSUM_AT);
    code.load(Width::Half, R3, R10, VERSION);
    code.load(Width::Half, R4, R10, NEW_VERSION);
    code.set(R5, 2);
    code.call(Helper::ReplaceL3Checksum);
    code.if_not_equal(R0, 0, otherwise);
    write(code, TOS_AT, NEW_TOS, 1);
}

/// Copies bytes from the stack to the packet. If that fails, the packet is dropped.
fn write(code: &mut Assembler, at: i32, from: i16, size: i32) {
    let written = code.label();
    code.copy(R1, CONTEXT);
    code.set(R2, at);
    code.on_stack(R3, from);
    code.set(R4, size);
    code.set(R5, 0);
    code.call(Helper::StoreBytes);
    code.if_equal(R0, 0, written);
    code.set(R0, ANSWER_DROP);
    code.exit();
    code.place(written);
}

/// Delivers the packet to the job behind TO_LINK. The packet has the bridge's hardware address, so
/// its type is changed to "for this host".
fn redirect_to_peer(code: &mut Assembler) {
    code.copy(R1, CONTEXT);
    code.set(R2, 0);
    code.call(Helper::ChangeType);
    code.copy(R1, TO_LINK);
    code.set(R2, 0);
    code.call(Helper::RedirectPeer);
    code.exit();
}
