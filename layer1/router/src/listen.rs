//! Listening sockets: one for each worker and port, shared by SO_REUSEPORT, and sockets that only reserve a
//! port.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::time::Duration;

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};

use crate::limits::Limits;
use crate::steering::take_new_connections;

/// Connections that wait to be accepted.
const BACKLOG: i32 = 4096;

const KEEPALIVE: Duration = Duration::from_secs(30);

/// A port that could not be listened on.
#[derive(Debug, thiserror::Error)]
#[error("error binding to port (check if another service is listening on {addr})")]
pub(crate) struct BindError {
    pub(crate) addr: SocketAddr,
    #[source]
    pub(crate) source: io::Error,
}

/// Creates `count` listeners on one address. Port 0 becomes the same free port for all.
pub(crate) fn listeners(addr: SocketAddr, workers: usize) -> Result<Vec<TcpListener>, BindError> {
    let first = listener(addr)?;
    let bound = first.local_addr().map_err(|source| BindError { addr, source })?;
    let mut all = vec![first];
    for _ in 1..workers {
        all.push(listener(bound)?);
    }
    take_new_connections(&all);
    Ok(all)
}

/// One listener, not blocking.
pub(crate) fn listener(addr: SocketAddr) -> Result<TcpListener, BindError> {
    let listen = || -> io::Result<TcpListener> {
        let socket = unbound(addr)?;
        socket.set_reuse_address(true)?;
        socket.bind(&addr.into())?;
        socket.listen(BACKLOG)?;
        Ok(socket.into())
    };
    listen().map_err(|source| BindError { addr, source })
}

/// Creates listeners for the same port on IPv6 if the IPv4 ones listen on all addresses. None if the machine
/// has no IPv6 or another program uses the port: IPv4 is served all the same.
pub(crate) fn on_ipv6(addr: SocketAddr, workers: usize) -> Option<Vec<TcpListener>> {
    if addr.ip() != Ipv4Addr::UNSPECIFIED {
        return None;
    }
    let addr = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), addr.port());
    let listen = || -> io::Result<TcpListener> {
        let socket = unbound(addr)?;
        socket.set_only_v6(true)?;
        socket.set_reuse_address(true)?;
        socket.bind(&addr.into())?;
        socket.listen(BACKLOG)?;
        Ok(socket.into())
    };
    let all: io::Result<Vec<_>> = (0..workers).map(|_| listen()).collect();
    all.inspect_err(|error| tracing::warn!(%addr, %error, "cannot listen; serving IPv4 only"))
        .ok()
        .inspect(|all| take_new_connections(all))
}

/// Reserves a port without listening on it: clients are refused at once. SO_REUSEADDR is not set, since it
/// would let other programs bind the port.
pub(crate) fn reserve(addr: SocketAddr) -> Result<Socket, BindError> {
    let bind = || -> io::Result<Socket> {
        let socket = unbound(addr)?;
        socket.bind(&addr.into())?;
        Ok(socket)
    };
    bind().map_err(|source| BindError { addr, source })
}

fn unbound(addr: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Unsent data that the kernel keeps for a client that does not read.
const UNSENT_BYTES: u32 = 128 * 1024;

/// Data of a backend that the kernel keeps while the router does not read, because its client does not. By
/// default it may grow to many megabytes.
const UNREAD_BYTES: usize = 128 * 1024;

/// Sets the options of a client's connection.
pub(crate) fn tune_client(stream: &tokio::net::TcpStream, limits: &Limits) {
    tune(stream);
    set_write_timeout(limits.client_write_timeout, stream);
    drop(SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES));
}

/// Sets the options of a backend's connection.
pub(crate) fn tune_backend(stream: &tokio::net::TcpStream) {
    tune(stream);
    drop(SockRef::from(stream).set_recv_buffer_size(UNREAD_BYTES));
}

/// Ends a connection whose peer acknowledges no data for this long. The kernel's default is about a quarter
/// of an hour (tcp(7)).
pub(crate) fn set_write_timeout(silence: Duration, stream: &tokio::net::TcpStream) {
    drop(SockRef::from(stream).set_tcp_user_timeout(Some(silence)));
}

/// Sets TCP_NODELAY, and keep-alive probes that detect a dead peer.
fn tune(stream: &tokio::net::TcpStream) {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    // Both fail only on a closed connection, which the first read reports.
    drop(stream.set_nodelay(true));
    drop(SockRef::from(stream).set_tcp_keepalive(&keepalive));
}
