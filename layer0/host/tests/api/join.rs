//! Join tokens and the join port.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use host_api::{
    Architecture, EncryptionMode, JOIN_PATH, JoinRequest, JoinResponse, JoinSetup, JoinToken,
    MemberChange, NewJoinToken, Peer,
};
use kit_http::ClientError;

use crate::encryption::{peer, seed};
use crate::mock_host::{Machine, Running, TIMEOUT};

const ISSUER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// The source address of connections to the issuer.
const NEW: Ipv4Addr = Ipv4Addr::LOCALHOST;

async fn start(machine: &Machine) -> Running {
    let own_address = |config: &mut host::Config| {
        config.external_ip = ISSUER;
        config.listen = vec![(ISSUER, 0).into()];
    };
    machine.start_with(own_address).await
}

async fn issue(host: &Running, valid_seconds: u64, uses: usize) -> Result<JoinToken, ClientError> {
    let setup = JoinSetup { router_ports: Some([80, 443]), ..JoinSetup::default() };
    host.client.create_join_token(&NewJoinToken { valid_seconds, uses, setup }).await
}

fn request() -> JoinRequest {
    let (id, version) = ("host2".parse().unwrap(), "dev".to_owned());
    JoinRequest {
        id,
        address: NEW,
        version,
        architecture: Architecture::NATIVE,
        dry_run: false,
        wireguard: None,
        no_wireguard: None,
    }
}

async fn join(token: &JoinToken, request: &JoinRequest) -> Result<JoinResponse, ClientError> {
    let tls = kit_tls::client_config_pinned(token.pin.parse().unwrap());
    let client = kit_http::Client::builder(&format!("https://{}", token.addr)).tls(tls);
    client.key(token.secret.as_str()).build()?.post_json(JOIN_PATH, request).await
}

async fn until_closed(addr: SocketAddr) {
    let deadline = Instant::now() + TIMEOUT;
    while tokio::net::TcpStream::connect(addr).await.is_ok() {
        assert!(Instant::now() < deadline, "the join port stays open");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn only_a_valid_request_with_a_valid_token_admits_a_host() {
    let machine = Machine::new();
    let host = start(&machine).await;
    let token = issue(&host, 600, 1).await.unwrap();
    let wrong = JoinToken { secret: "0".repeat(32), ..token.clone() };
    let foreign = match Architecture::NATIVE {
        Architecture::Amd64 => Architecture::Arm64,
        Architecture::Arm64 => Architecture::Amd64,
    };
    for (token, request, expected) in [
        (&token, JoinRequest { architecture: foreign, ..request() }, "the cluster's architecture"),
        (&wrong, request(), "wrong, expired or revoked"),
        (&token, JoinRequest { address: [192, 0, 2, 9].into(), ..request() }, "without NAT"),
        (&token, JoinRequest { version: "0.0.1".to_owned(), ..request() }, "runs version dev"),
        (&token, JoinRequest { id: "host1".parse().unwrap(), ..request() }, "has the ID host1"),
    ] {
        let refused = join(token, &request).await.unwrap_err().to_string();
        assert!(refused.contains(expected), "{refused}");
    }
    let other_cluster = JoinToken { pin: format!("{}=", "A".repeat(43)), ..token.clone() };
    assert!(join(&other_cluster, &request()).await.unwrap_err().is_connect());
    let offer = join(&token, &JoinRequest { dry_run: true, ..request() }).await.unwrap();
    assert_eq!((&offer.peers[..], offer.setup.router_ports), (&[ISSUER][..], Some([80, 443])));
    assert!(machine.known_hosts().is_empty(), "nothing has changed");

    for _ in 0..2 {
        assert_eq!(join(&token, &request()).await.unwrap(), offer, "a host may repeat its request");
        assert_eq!(machine.known_hosts(), [NEW]);
    }
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.3:0".parse().unwrap()).unwrap();
    let refused = join_from(socket, &token).await;
    assert!(refused.starts_with("HTTP/1.1 401") && refused.contains("been used"), "{refused}");

    let forget = MemberChange { add: Vec::new(), remove: vec![NEW] };
    host.client.change_members(&forget).await.unwrap();
    let refused = join(&token, &request()).await.unwrap_err().to_string();
    assert!(refused.contains("already been used"), "{refused}");
    assert!(machine.known_hosts().is_empty());
    host.stop().await;
}

#[tokio::test]
async fn an_encrypted_cluster_exchanges_keys_and_admits_hosts_behind_nat() {
    let machine = Machine::new();
    let (private, taken) = (Ipv4Addr::new(127, 0, 3, 1), Ipv4Addr::new(127, 0, 3, 2));
    seed(&machine, &[peer(ISSUER, 'a'), peer(taken, 'b')]);
    let host = start(&machine).await;
    let token = issue(&host, 600, 1).await.unwrap();
    let behind_nat = |address, key| Peer { address, ..peer(NEW, key) };
    let with =
        |peer: Peer| JoinRequest { address: peer.address, wireguard: Some(peer), ..request() };
    let without = JoinRequest { no_wireguard: Some("install wg".to_owned()), ..request() };
    for (request, expected) in [
        (without, "cannot use WireGuard: install wg"),
        (with(peer(private, 'c')), "--wireguard-endpoint 127.0.0.1"),
        (with(behind_nat(taken, 'c')), "already has the address 127.0.3.2"),
    ] {
        let refused = join(&token, &request).await.unwrap_err().to_string();
        assert!(refused.contains(expected), "{refused}");
    }
    join(&token, &JoinRequest { dry_run: true, ..with(behind_nat(private, 'c')) }).await.unwrap();
    assert_eq!(machine.wireguard_peers().get(private), None);

    // An interrupted join comes back with another key.
    for key in ['d', 'c'] {
        let response = join(&token, &with(behind_nat(private, key))).await.unwrap();
        assert_eq!(response.encryption, EncryptionMode::Required);
        assert_eq!(response.wireguard_peers, machine.wireguard_peers());
        assert_eq!(response.wireguard_peers.get(private), Some(&behind_nat(private, key)));
    }
    assert_eq!(machine.wireguard_peers().revoked, [peer(NEW, 'd').public_key].into());
    host.stop().await;
}

/// The response to another host's request. The typed client cannot choose its source address.
async fn join_from(socket: tokio::net::TcpSocket, token: &JoinToken) -> String {
    use base64::Engine as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let address = socket.local_addr().unwrap().ip().to_string().parse().unwrap();
    let body = JoinRequest { id: "host3".parse().unwrap(), address, ..request() };
    let body = serde_json::to_string(&body).unwrap();
    let key = base64::engine::general_purpose::STANDARD.encode(format!(":{}", token.secret));
    let tls = kit_tls::client_config_pinned(token.pin.parse().unwrap());
    let stream = socket.connect(token.addr.into()).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(tls);
    let mut stream = connector.connect("join.invalid".try_into().unwrap(), stream).await.unwrap();
    let text = format!(
        "POST /join HTTP/1.1\r\nHost: a\r\nConnection: close\r\nAuthorization: Basic {key}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(text.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    let mut response = String::new();
    tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut response)).await.unwrap().unwrap();
    response
}

#[tokio::test]
async fn the_port_closes_when_its_tokens_expire_or_are_revoked() {
    let machine = Machine::new();
    let host = start(&machine).await;
    for (seconds, uses) in [(0, 1), (86_401, 1), (u64::MAX, 1), (60, 0), (60, 101)] {
        let refused = issue(&host, seconds, uses).await.unwrap_err().to_string();
        assert!(refused.contains("must be 1 to"), "{refused}");
    }
    let expiring = issue(&host, 1, 1).await.unwrap();
    until_closed(expiring.addr.into()).await;

    let revoked = issue(&host, 600, 1).await.unwrap();
    host.client.revoke_join_tokens().await.unwrap();
    join(&revoked, &request()).await.unwrap_err();
    until_closed(revoked.addr.into()).await;
    assert!(machine.known_hosts().is_empty());
    host.stop().await;
}
