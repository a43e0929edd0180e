//! A UDP socket that responds from the address to which the client has sent.
//!
//! On a host with several addresses, such as a floating IP, the kernel would choose the source by its routing table,
//! and the client would discard the response.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt,
};
use socket2::{Domain, Socket, Type};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// The two ends of a flow on the client's side.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Client {
    pub(super) peer: SocketAddr,
    local: IpAddr,
}

pub(super) struct Listener(UdpSocket);

impl Listener {
    /// The port is shared with a router that is being replaced.
    pub(super) fn bind(addr: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, None)?;
        socket.set_reuse_port(true)?;
        socket.set_nonblocking(true)?;
        if addr.is_ipv6() {
            socket.set_only_v6(true)?;
            setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
        } else {
            setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?;
        }
        socket.bind(&addr.into())?;
        UdpSocket::from_std(socket.into()).map(Self)
    }

    pub(super) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Client)> {
        let receive = || {
            let mut control = nix::cmsg_space!(libc::in6_pktinfo);
            let (mut parts, flags) = ([IoSliceMut::new(buffer)], MsgFlags::empty());
            let message = recvmsg::<SockaddrStorage>(
                self.0.as_raw_fd(),
                &mut parts,
                Some(&mut control),
                flags,
            )?;
            let local = message.cmsgs()?.find_map(|control| local_address(&control));
            let peer = message.address.and_then(|peer| {
                let ipv4 = peer.as_sockaddr_in().map(|peer| SocketAddr::from(*peer));
                ipv4.or_else(|| peer.as_sockaddr_in6().map(|peer| SocketAddr::from(*peer)))
            });
            let (peer, local) =
                peer.zip(local).ok_or_else(|| io::Error::other("a datagram has no address"))?;
            Ok((message.bytes, Client { peer, local }))
        };
        self.0.async_io(Interest::READABLE, receive).await
    }

    pub(super) async fn send(&self, datagram: &[u8], client: Client) -> io::Result<()> {
        let send = |source: ControlMessage<'_>| {
            let (parts, peer) = ([IoSlice::new(datagram)], SockaddrStorage::from(client.peer));
            sendmsg(self.0.as_raw_fd(), &parts, &[source], MsgFlags::empty(), Some(&peer))?;
            Ok(())
        };
        let send = || match client.local {
            IpAddr::V4(local) => send(ControlMessage::Ipv4PacketInfo(&libc::in_pktinfo {
                ipi_ifindex: 0,
                ipi_spec_dst: libc::in_addr { s_addr: u32::from_ne_bytes(local.octets()) },
                ipi_addr: libc::in_addr { s_addr: 0 },
            })),
            IpAddr::V6(local) => send(ControlMessage::Ipv6PacketInfo(&libc::in6_pktinfo {
                ipi6_ifindex: 0,
                ipi6_addr: libc::in6_addr { s6_addr: local.octets() },
            })),
        };
        self.0.async_io(Interest::WRITABLE, send).await
    }
}

fn local_address(control: &ControlMessageOwned) -> Option<IpAddr> {
    if let ControlMessageOwned::Ipv4PacketInfo(info) = control {
        return Some(Ipv4Addr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()).into());
    }
    let ControlMessageOwned::Ipv6PacketInfo(info) = control else { return None };
    Some(Ipv6Addr::from(info.ipi6_addr.s6_addr).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The kernel's own choice of a source would be 127.0.0.1, and the connected client would receive nothing.
    #[tokio::test]
    async fn a_response_comes_from_the_address_that_was_called() {
        let listener = Listener::bind((Ipv4Addr::UNSPECIFIED, 0).into()).unwrap();
        let called = SocketAddr::from(([127, 0, 0, 7], listener.0.local_addr().unwrap().port()));
        let caller = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        caller.send_to(b"ping", called).await.unwrap();
        let mut buffer = [0; 8];
        let (length, client) = listener.receive(&mut buffer).await.unwrap();
        listener.send(&buffer[..length], client).await.unwrap();
        assert_eq!(caller.recv_from(&mut buffer).await.unwrap(), (4, called));
    }
}
