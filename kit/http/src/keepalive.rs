//! Detects peers that have disappeared without closing their connections.

use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

const IDLE: Duration = Duration::from_secs(30);
/// Nothing responds at the address of a job whose host has lost power, even after a reboot. So a connection fails only after
/// all probes, of which Linux sends 9.
const INTERVAL: Duration = Duration::from_secs(5);

pub(crate) fn enable(stream: &TcpStream) -> io::Result<()> {
    SockRef::from(stream)
        .set_tcp_keepalive(&TcpKeepalive::new().with_time(IDLE).with_interval(INTERVAL))
}
