//! How hosts agree on their WireGuard peers. The tunnel itself is tested in `host-network`.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use host_api::{EncryptionMode, EncryptionSeed, MemberChange, Peer, PeerList};

use crate::mock_host::{Machine, TIMEOUT};

const FIRST: Ipv4Addr = Ipv4Addr::new(127, 0, 2, 1);
const SECOND: Ipv4Addr = Ipv4Addr::new(127, 0, 2, 2);
const FORGOTTEN: Ipv4Addr = Ipv4Addr::new(127, 0, 2, 3);
const JOINED: Ipv4Addr = Ipv4Addr::new(127, 0, 2, 4);

pub(crate) fn peer(address: Ipv4Addr, key: char) -> Peer {
    let public_key = format!("{}A=", key.to_string().repeat(42)).parse().unwrap();
    Peer { address, public_key, endpoint: SocketAddrV4::new(address, 1115), mtu: 1420, version: 1 }
}

pub(crate) fn list(peers: &[Peer]) -> PeerList {
    PeerList { peers: peers.to_vec(), ..PeerList::default() }
}

/// Leaves the file that `flynn-host join` writes.
pub(crate) fn seed(machine: &Machine, peers: &[Peer]) {
    let seed =
        EncryptionSeed { mode: EncryptionMode::Required, peers: list(peers), ..Default::default() };
    let text = serde_json::to_vec(&seed).unwrap();
    std::fs::write(machine.data().join(EncryptionSeed::FILE), text).unwrap();
}

#[tokio::test]
async fn a_host_that_was_down_learns_of_new_and_forgotten_hosts() {
    let (one, other) = (Machine::new(), Machine::new());
    let port = std::net::TcpListener::bind((FIRST, 0)).unwrap().local_addr().unwrap().port();
    let at = |ip: Ipv4Addr| {
        move |config: &mut host::Config| {
            config.external_ip = ip;
            config.listen = vec![(ip, port).into()];
            config.peer_ips = vec![FIRST, SECOND];
        }
    };
    let peers = [peer(FIRST, 'a'), peer(SECOND, 'b'), peer(FORGOTTEN, 'c')];
    seed(&one, &peers);
    seed(&other, &peers);
    let first = one.start_with(at(FIRST)).await;
    assert!(!one.data().join(EncryptionSeed::FILE).exists());
    let forget = MemberChange { add: Vec::new(), remove: vec![FORGOTTEN] };
    first.client.change_members(&forget).await.unwrap();
    let current = first.client.merge_peers(&list(&[peer(JOINED, 'd')])).await.unwrap();
    assert_eq!(current.peers, [peer(FIRST, 'a'), peer(SECOND, 'b'), peer(JOINED, 'd')]);

    let second = other.start_with(at(SECOND)).await;
    let agree = async {
        while other.wireguard_peers() != current {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, agree).await.unwrap();
    assert_eq!(one.wireguard_peers(), current, "the stale list changes nothing");
    first.stop().await;
    second.stop().await;
}
