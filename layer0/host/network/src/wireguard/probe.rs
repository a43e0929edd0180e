//! Finds the largest packet that passes the tunnel to a peer, with ICMP echo requests (RFC 792).

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use host_api::{MIN_WIREGUARD_MTU, PeerProbe};
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto};
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};

use super::Tunnel;

const ROUNDS: usize = 5;
const ROUND_TIMEOUT: Duration = Duration::from_millis(500);
const IP_HEADER: usize = 20;
/// A size that passes any path.
const SMALL: u32 = 84;
/// The device's MTU on Ethernet.
const USUAL_MTU: u32 = 1420;
const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;
/// The identifier and the sequence number of all requests. A reply to another probe is as good as one's own.
const IDENTIFIER: &[u8; 4] = b"flyn";

pub(crate) async fn probe(tunnel: &Tunnel, address: Ipv4Addr) -> PeerProbe {
    let found = largest_packet(tunnel, address).await;
    let found = found.inspect_err(|error| tracing::warn!(%address, %error, "cannot probe a peer"));
    PeerProbe { address, mtu: tunnel.mtu, largest_packet: found.ok().flatten() }
}

async fn largest_packet(tunnel: &Tunnel, address: Ipv4Addr) -> io::Result<Option<u32>> {
    let (socket, mtu) = (connect(tunnel, address).await?, tunnel.mtu);
    let steps = (MIN_WIREGUARD_MTU..mtu.min(USUAL_MTU + 1)).step_by(10);
    let sizes: Vec<u32> = [SMALL].into_iter().chain(steps).chain([mtu]).collect();
    let (mut largest, mut buffer) = (None, vec![0_u8; mtu as usize]);
    for _ in 0..ROUNDS {
        for size in &sizes {
            if Some(*size) > largest {
                // A packet that cannot be sent gets no reply, which is the result.
                let _ = socket.send(&request(*size)).await;
            }
        }
        let deadline = Instant::now() + ROUND_TIMEOUT;
        while largest != Some(mtu) && Instant::now() < deadline {
            if let Ok(Ok(size)) = timeout_at(deadline, socket.recv(&mut buffer)).await
                && is_reply(&buffer[..size])
            {
                largest = largest.max(u32::try_from(size).ok());
            }
        }
    }
    Ok(largest)
}

/// A raw socket, for which the methods of a UDP socket work. It sends and receives only through the device.
async fn connect(tunnel: &Tunnel, address: Ipv4Addr) -> io::Result<UdpSocket> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let raw =
        rustix::net::socket_with(AddressFamily::INET, SocketType::RAW, flags, Some(ipproto::ICMP))?;
    rustix::net::bind(&raw, &SocketAddrV4::new(tunnel.address, 0))?;
    let socket = UdpSocket::from_std(raw.into())?;
    socket.bind_device(Some(tunnel.device.as_bytes()))?;
    socket.connect((address, 0)).await?;
    Ok(socket)
}

/// The ICMP message of an IP packet with `size` bytes. Its data are zeros, which do not change the checksum.
fn request(size: u32) -> Vec<u8> {
    let [a, b, c, d] = *IDENTIFIER;
    let words = [[ECHO_REQUEST, 0], [a, b], [c, d]].map(|word| u32::from(u16::from_be_bytes(word)));
    let sum: u32 = words.iter().sum();
    let [_, _, high, low] = (!((sum & 0xffff) + (sum >> 16))).to_be_bytes();
    let mut message = vec![ECHO_REQUEST, 0, high, low, a, b, c, d];
    message.resize(size as usize - IP_HEADER, 0);
    message
}

fn is_reply(packet: &[u8]) -> bool {
    matches!(packet.get(IP_HEADER..), Some([ECHO_REPLY, _, _, _, rest @ ..]) if rest.starts_with(IDENTIFIER))
}
