//! Findings about the modes, keys and tunnels of WireGuard.

use std::net::SocketAddrV4;

use host_api::{EncryptionMode, EncryptionStatus, Peer, PeerProbe, PeerStatus};

use super::{
    ClusterReport, HostResponse, check, diagnose, disconnect, each_host, healthy, ip, lines,
};

fn peer(host: u8) -> Peer {
    let public_key = format!("{}A=", host.to_string().repeat(42)).parse().unwrap();
    let endpoint = SocketAddrV4::new(ip(host), 1115);
    Peer { address: ip(host), public_key, endpoint, mtu: 1420, version: 1 }
}

fn response(report: &mut ClusterReport, host: u8) -> &mut HostResponse {
    report.hosts[usize::from(host) - 1].response.as_mut().unwrap()
}

fn status(report: &mut ClusterReport, host: u8) -> &mut EncryptionStatus {
    response(report, host).encryption.as_mut().unwrap()
}

/// Gives three hosts working tunnels.
fn encrypt(report: &mut ClusterReport) {
    for host in 1..=3 {
        let others = || (1..=3).filter(move |other| *other != host);
        let probe = |other| PeerProbe { address: ip(other), mtu: 1420, largest_packet: Some(1420) };
        response(report, host).probes = others().map(probe).collect();
        response(report, host).encryption = Some(EncryptionStatus {
            mode: EncryptionMode::Required,
            own: Some(peer(host)),
            peers: others()
                .map(|it| PeerStatus { peer: peer(it), handshake_age: Some(9) })
                .collect(),
            ..EncryptionStatus::default()
        });
    }
}

fn check_encrypted(change: impl FnOnce(&mut ClusterReport), expected: &str) {
    let change = |report: &mut ClusterReport| {
        encrypt(report);
        change(report);
    };
    check(3, change, expected);
}

#[test]
fn only_an_incomplete_switch_is_a_problem() {
    let unsupported = Some("no module".to_owned());
    let off = EncryptionStatus { unsupported, ..EncryptionStatus::default() };
    check(3, |report| each_host(report, |host| host.encryption = Some(off.clone())), "");
    check_encrypted(|_| {}, "");
    check_encrypted(
        |report| status(report, 2).mode = EncryptionMode::Sending,
        "warning encryption-incomplete flynn-host encryption enable",
    );
}

#[test]
fn every_host_has_the_keys_of_exactly_the_members() {
    let missing = "critical host1 wireguard-key-missing flynn-host encryption enable";
    check_encrypted(|report| status(report, 1).peers.truncate(1), missing);
    check_encrypted(
        |report| status(report, 1).peers[0].peer.public_key = peer(9).public_key,
        missing,
    );
    check_encrypted(
        |report| status(report, 2).peers.push(PeerStatus { peer: peer(9), handshake_age: None }),
        "warning host2 wireguard-key-stale flynn-host forget 192.0.2.9",
    );
}

#[test]
fn broken_tunnels_are_found() {
    let unreachable = "host1 wireguard-unreachable on host3: tcpdump -ni any udp port 1115";
    check_encrypted(
        |report| response(report, 1).probes[1].largest_packet = None,
        &format!("critical {unreachable}"),
    );
    check_encrypted(
        |report| response(report, 1).probes[1].largest_packet = Some(1300),
        "critical host1 wireguard-mtu on host1: add --wireguard-mtu 1300 to /etc/flynn/host.json, and restart flynn-host",
    );
    check_encrypted(
        |report| status(report, 3).problem = Some("wg failed".to_owned()),
        "critical host3 wireguard-problem on host3: journalctl -u flynn-host",
    );

    // The host may just be off, which has a finding of its own.
    let mut report = healthy(3);
    encrypt(&mut report);
    response(&mut report, 1).probes[1].largest_packet = None;
    disconnect(&mut report, 3);
    let found = lines(&diagnose(&report));
    assert!(found.iter().any(|it| it.starts_with("note host1 wireguard-unreachable")), "{found:?}");
}
