//! UDP routes on ports of their own.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use router_api::Route;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::support::*;

async fn socket() -> UdpSocket {
    UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap()
}

/// A socket on a port below the ephemeral ones, so that no other socket takes the port when it is released.
async fn occupy(first: u16) -> UdpSocket {
    for port in first.. {
        if let Ok(socket) = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).await {
            return socket;
        }
    }
    unreachable!("no UDP port is free")
}

/// Sends the datagram until the backend has it, and returns the address that it came from.
async fn deliver(
    client: &UdpSocket,
    to: SocketAddr,
    backend: &UdpSocket,
    data: &[u8],
) -> SocketAddr {
    let repeated = async {
        let mut buffer = vec![0; 1 << 16];
        loop {
            client.send_to(data, to).await.unwrap();
            let wait = Duration::from_millis(200);
            while let Ok(received) = timeout(wait, backend.recv_from(&mut buffer)).await {
                let (length, from) = received.unwrap();
                if buffer[..length] == *data {
                    return from;
                }
            }
        }
    };
    timeout(Duration::from_secs(60), repeated).await.expect("the backend gets the datagram")
}

async fn receive(client: &UdpSocket) -> (Vec<u8>, SocketAddr) {
    let mut buffer = Vec::with_capacity(1 << 16);
    let received = timeout(Duration::from_secs(60), client.recv_buf_from(&mut buffer)).await;
    let (_, from) = received.unwrap().unwrap();
    (buffer, from)
}

#[tokio::test]
async fn each_client_gets_its_own_responses_and_follows_the_service() {
    let router = Router::start().await;
    let (old, new, ann, bob) = (socket().await, socket().await, socket().await, socket().await);
    let addr = occupy(22_000).await.local_addr().unwrap();
    router.sources.set_addrs("game", &[old.local_addr().unwrap()]);
    // TCP and UDP have separate port numbers.
    let routes = [Route::udp(addr.port(), "game"), Route::tcp(addr.port(), "other")];
    let [udp, tcp] = routes;
    router.sources.set_routes(&[stored(1, udp), stored(2, tcp)]);

    let large = vec![7; 60_000];
    let of_ann = deliver(&ann, addr, &old, &large).await;
    let of_bob = deliver(&bob, addr, &old, b"").await;
    assert_ne!(of_ann, of_bob);
    assert_eq!(deliver(&ann, addr, &old, b"again").await, of_ann);
    for (data, to) in [(&b"for bob"[..], of_bob), (&large, of_ann), (b"second", of_ann)] {
        old.send_to(data, to).await.unwrap();
    }
    assert_eq!(receive(&bob).await, (b"for bob".to_vec(), addr));
    assert_eq!(receive(&ann).await, (large, addr));
    assert_eq!(receive(&ann).await, (b"second".to_vec(), addr));

    router.sources.set_addrs("game", &[new.local_addr().unwrap()]);
    deliver(&ann, addr, &new, b"moved").await;

    router.sources.set_routes(&[]);
    eventually("the port to be released", || async { UdpSocket::bind(addr).await.is_ok() }).await;
}

#[tokio::test]
async fn a_port_in_use_is_reported_and_served_once_it_is_free() {
    let router = Router::start().await;
    let (backend, client, other) = (socket().await, socket().await, occupy(23_000).await);
    let addr = other.local_addr().unwrap();
    router.sources.set_addrs("dns", &[backend.local_addr().unwrap()]);
    router.sources.set_routes(&[stored(1, Route::udp(addr.port(), "dns"))]);
    eventually("the report", || async {
        router.detail().await["blocked_udp_ports"].get(addr.port().to_string()).is_some()
    })
    .await;
    drop(other);
    deliver(&client, addr, &backend, b"query").await;
}
