//! ARP announcements and probes on Ethernet (RFC 5227).

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{
    AddressFamily, Protocol, RecvFlags, SendFlags, SocketAddrAny, SocketFlags, SocketType, eth,
};

pub(crate) type Mac = [u8; 6];

const PROBES: usize = 3;
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
const ETHERTYPE_ARP: u16 = 0x0806;
/// Ethernet, IPv4, the lengths of their addresses, and the operation "request".
const REQUEST_HEADER: [u8; 8] = [0, 1, 8, 0, 6, 4, 0, 1];
const SENDER_IP: std::ops::Range<usize> = 14..18;

/// `struct sockaddr_ll` of packet(7).
#[repr(C)]
struct LinkAddress {
    family: u16,
    protocol: u16,
    index: u32,
    hardware_type: u16,
    packet_type: u8,
    length: u8,
    address: [u8; 8],
}

/// Makes the neighbours on the link with this index update their caches.
pub(crate) fn announce(index: u32, mac: Mac, ip: Ipv4Addr) -> io::Result<()> {
    send_request(&socket(None)?, index, mac, [ip, ip])
}

/// Whether a neighbour has the address. Probes have no sender address, so they change no cache.
pub(crate) fn probe(index: u32, mac: Mac, ip: Ipv4Addr) -> io::Result<bool> {
    let socket = socket(Some(eth::ARP))?;
    rustix::net::bind(&socket, &broadcast(index))?;
    set_socket_timeout(&socket, Timeout::Recv, Some(PROBE_INTERVAL))?;
    for _ in 0..PROBES {
        send_request(&socket, index, mac, [Ipv4Addr::UNSPECIFIED, ip])?;
        let sent = Instant::now();
        while sent.elapsed() < PROBE_INTERVAL {
            let mut packet = [0_u8; 28];
            match rustix::net::recv(&socket, &mut packet[..], RecvFlags::empty()) {
                Ok(_) if packet[SENDER_IP] == ip.octets() => return Ok(true),
                Ok(_) | Err(Errno::AGAIN | Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(false)
}

/// Without a protocol, the socket receives nothing.
fn socket(protocol: Option<Protocol>) -> io::Result<OwnedFd> {
    let (family, kind) = (AddressFamily::PACKET, SocketType::DGRAM);
    Ok(rustix::net::socket_with(family, kind, SocketFlags::CLOEXEC, protocol)?)
}

fn send_request(
    socket: &OwnedFd,
    index: u32,
    mac: Mac,
    [sender, target]: [Ipv4Addr; 2],
) -> io::Result<()> {
    let packet = [&REQUEST_HEADER[..], &mac, &sender.octets(), &[0; 6], &target.octets()].concat();
    rustix::net::sendto(socket, &packet, SendFlags::DONTWAIT, &broadcast(index))?;
    Ok(())
}

fn broadcast(index: u32) -> SocketAddrAny {
    let address = LinkAddress {
        family: AddressFamily::PACKET.as_raw(),
        protocol: ETHERTYPE_ARP.to_be(),
        index,
        hardware_type: 0,
        packet_type: 0,
        length: 6,
        address: [0xff; 8],
    };
    // SAFETY: `address` is a complete `sockaddr_ll` without padding, and exactly its bytes are copied.
    unsafe { SocketAddrAny::read((&raw const address).cast(), size_of::<LinkAddress>() as u32) }
}
