//! Runs both programs in the kernel with single packets, and compares the results with the rules.

use proptest::prelude::*;

use super::*;
use crate::job::Partition;

/// The link on which every packet of [`kit_bpf::Program::run`] arrives.
const LOOPBACK: u32 = 1;
const ELSEWHERE: u32 = 7;
const REDIRECTED: u32 = 7;
const SLOW_PATH: u32 = u32::MAX;

/// Enough to cover every pair of places with every mark.
const CASES: u32 = 20_000;

const TCP: u8 = 6;
const UDP: u8 = 17;

/// What an address belongs to.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    Job(Partition),
    /// A job of this host that is not in the map.
    Unknown,
    OtherHost,
    Internet,
}

/// The group of a job: 6 belongs to another app of the default team, 7 to 9 to a second team, and 10 to a third.
fn group(ip: [u8; 4], isolate_apps: bool) -> u32 {
    match (ip[3], isolate_apps) {
        (7..=9, _) => 3,
        (10, _) => 4,
        (6, true) => 2,
        (_, true) => 1,
        (_, false) => 0,
    }
}

const PLACES: [(Place, [u8; 4]); 11] = [
    (Place::Job(Partition::User), [10, 77, 0, 2]),
    (Place::Job(Partition::Background), [10, 77, 0, 3]),
    (Place::Job(Partition::System), [10, 77, 0, 4]),
    (Place::Unknown, [10, 77, 0, 5]),
    (Place::OtherHost, [10, 77, 9, 2]),
    (Place::Internet, [192, 0, 2, 1]),
    (Place::Job(Partition::User), [10, 77, 0, 6]),
    (Place::Job(Partition::User), [10, 77, 0, 7]),
    (Place::Job(Partition::User), [10, 77, 0, 8]),
    (Place::Job(Partition::Background), [10, 77, 0, 9]),
    (Place::Job(Partition::User), [10, 77, 0, 10]),
];

#[derive(Clone, Debug)]
struct Packet {
    from: (Place, [u8; 4]),
    to: (Place, [u8; 4]),
    ports: (u16, u16),
    protocol: u8,
    tos: u8,
    fragment: u16,
    options: bool,
    ethertype: u16,
    mac: [u8; 6],
}

impl Packet {
    fn frame(&self) -> Vec<u8> {
        let mut frame = vec![0xfe, 1, 10, 77, 0, 1];
        frame.extend(self.mac);
        frame.extend(self.ethertype.to_be_bytes());
        frame.extend([if self.options { 0x46 } else { 0x45 }, self.tos, 0, 64, 0, 0]);
        frame.extend(self.fragment.to_be_bytes());
        frame.extend([64, self.protocol, 0, 0]);
        frame.extend(self.from.1);
        frame.extend(self.to.1);
        frame.extend(if self.options { &[1; 4][..] } else { &[] });
        frame.extend(self.ports.0.to_be_bytes());
        frame.extend(self.ports.1.to_be_bytes());
        frame.resize(14 + 64, 0);
        frame
    }

    /// Whether the packet's form allows the fast path.
    fn is_plain(&self) -> bool {
        self.ethertype == 0x0800 && !self.options && self.fragment & 0x3fff == 0
    }

    fn is_database(&self, port: u16) -> bool {
        self.protocol == TCP && [3306, 5432, 6379, 27017].contains(&port)
    }

    /// Whether the firewall accepts all packets of the flow, for a packet that a job sent.
    fn job_may_use_fast_path(&self, isolate_apps: bool) -> bool {
        use Partition::{System, User};
        let (Place::Job(from), Place::Job(to)) = (self.from.0, self.to.0) else { return false };
        let own_mac = [&[0xfe, 0][..], &self.from.1].concat();
        let pair = match (from, to) {
            (User, User) => group(self.from.1, isolate_apps) == group(self.to.1, isolate_apps),
            (System, System) => true,
            (System, _) => self.is_database(self.ports.0),
            (_, System) => self.is_database(self.ports.1),
            _ => false,
        };
        self.is_plain() && self.mac[..] == own_mac && pair
    }

    /// The same for a packet that arrived through the tunnel.
    fn tunnel_may_use_fast_path(&self, isolate_apps: bool) -> bool {
        let of_team = [33, 41, 49].contains(&(self.tos >> 2));
        let labelled = of_team || [9, 17, 25].contains(&(self.tos >> 2));
        let gets = match self.to.0 {
            Place::Job(Partition::User) => !of_team && group(self.to.1, isolate_apps) == 0,
            Place::Job(Partition::System) => self.is_database(self.ports.1),
            Place::Job(Partition::Background)
            | Place::Unknown
            | Place::OtherHost
            | Place::Internet => false,
        };
        self.is_plain() && self.from.0 == Place::OtherHost && labelled && gets
    }
}

fn packets() -> impl Strategy<Value = Packet> {
    let place = || proptest::sample::select(PLACES.to_vec());
    let port = || prop_oneof![Just(5432_u16), Just(6379), Just(8080), Just(40_000), any::<u16>()];
    let protocol = prop_oneof![4 => Just(TCP), 1 => Just(UDP), 1 => Just(1)];
    let marks = vec![9_u8 << 2, 17 << 2 | 1, 25 << 2, 33 << 2, 41 << 2 | 2, 49 << 2];
    let tos = prop_oneof![3 => proptest::sample::select(marks), 1 => any::<u8>()];
    let fragment = prop_oneof![6 => Just(0_u16), 2 => Just(0x4000), 1 => any::<u16>()];
    let ethertype = prop_oneof![9 => Just(0x0800_u16), 1 => Just(0x86dd), 1 => Just(0x0806)];
    let shape = (fragment, proptest::bool::weighted(0.1), ethertype, any::<Option<[u8; 6]>>());
    (place(), place(), port(), port(), protocol, tos, shape).prop_map(
        |(from, to, source, destination, protocol, tos, (fragment, options, ethertype, mac))| {
            let [a, b, c, d] = from.1;
            let mac = mac.unwrap_or([0xfe, 0, a, b, c, d]);
            let ports = (source, destination);
            Packet { from, to, ports, protocol, tos, fragment, options, ethertype, mac }
        },
    )
}

/// Programs with one job of each partition, all behind the link on which the packets arrive.
fn tables(isolate_apps: bool) -> Tables {
    let config = Config { isolate_apps, ..Config::new("/nonexistent", Ipv4Addr::LOCALHOST) };
    let tables = Tables::load(&config).unwrap();
    for (place, ip) in PLACES {
        if let Place::Job(partition) = place {
            tables.put(ip.into(), LOOPBACK, partition, group(ip, isolate_apps)).unwrap();
        }
    }
    tables
}

fn tunnel_over(link: u32) -> Option<Tunnel> {
    let [network, own] = ["10.77.0.0/16", "10.77.0.0/24"].map(|text| text.parse().unwrap());
    Some(Tunnel { link, network, own })
}

#[test]
fn packets_of_jobs_take_the_fast_path_only_if_the_whole_flow_may() {
    let tables = [false, true].map(tables);
    for tables in &tables {
        // There is no route through this link, so packets to other hosts take the slow path.
        tables.set_tunnel(tunnel_over(LOOPBACK)).unwrap();
    }
    proptest!(ProptestConfig::with_cases(CASES), |(packet in packets(), isolate_apps: bool)| {
        let tables = &tables[usize::from(isolate_apps)];
        let (answer, left) = tables.from_job.run(&packet.frame()).unwrap();
        let is_fast = packet.job_may_use_fast_path(isolate_apps);
        let wanted = if is_fast { REDIRECTED } else { SLOW_PATH };
        prop_assert_eq!(answer, wanted);
        prop_assert_eq!(left, packet.frame());
    });
}

#[test]
fn packets_from_the_tunnel_take_the_fast_path_only_if_the_whole_flow_may() {
    let tables = [false, true].map(tables);
    for tables in &tables {
        tables.set_tunnel(tunnel_over(LOOPBACK)).unwrap();
    }
    proptest!(ProptestConfig::with_cases(CASES), |(packet in packets(), isolate_apps: bool)| {
        let tables = &tables[usize::from(isolate_apps)];
        let (answer, _) = tables.from_tunnel.run(&packet.frame()).unwrap();
        let is_fast = packet.tunnel_may_use_fast_path(isolate_apps);
        let wanted = if is_fast { REDIRECTED } else { SLOW_PATH };
        prop_assert_eq!(answer, wanted);
    });
}

fn between(from: usize, to: usize) -> Packet {
    let [a, b, c, d] = PLACES[from].1;
    Packet {
        from: PLACES[from],
        to: PLACES[to],
        ports: (40_000, 8080),
        protocol: TCP,
        tos: 17 << 2,
        fragment: 0,
        options: false,
        ethertype: 0x0800,
        mac: [0xfe, 0, a, b, c, d],
    }
}

#[test]
fn removed_jobs_are_not_reachable_by_the_fast_path() {
    let (tables, packet) = (tables(false), between(0, 0));
    assert_eq!(tables.from_job.run(&packet.frame()).unwrap().0, REDIRECTED);
    tables.put(packet.from.1.into(), ELSEWHERE, Partition::User, 0).unwrap();
    assert_eq!(
        tables.from_job.run(&packet.frame()).unwrap().0,
        SLOW_PATH,
        "from the link of another job"
    );
    tables.put(packet.from.1.into(), LOOPBACK, Partition::User, 0).unwrap();
    tables.remove(packet.from.1.into()).unwrap();
    assert_eq!(tables.from_job.run(&packet.frame()).unwrap().0, SLOW_PATH);
}

#[test]
fn only_the_configured_link_is_the_tunnel() {
    let (tables, packet) = (tables(false), between(4, 0));
    for (configured, wanted) in [
        (None, SLOW_PATH),
        (tunnel_over(LOOPBACK), REDIRECTED),
        (tunnel_over(ELSEWHERE), SLOW_PATH),
        (None, SLOW_PATH),
    ] {
        tables.set_tunnel(configured).unwrap();
        assert_eq!(tables.from_tunnel.run(&packet.frame()).unwrap().0, wanted, "{configured:?}");
        assert_eq!(tables.has_tunnel(LOOPBACK), configured == tunnel_over(LOOPBACK));
    }
}
