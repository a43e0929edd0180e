//! Detects peers that have disappeared without closing their connections.

use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

/// When an idle connection is probed. Nothing responds at the address of a job whose host has lost power, even after a
/// reboot. So a connection fails only after all probes, of which Linux sends 9.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Keepalive {
    idle: Duration,
    interval: Duration,
}

impl Keepalive {
    /// Fails a connection after 75 s.
    pub(crate) const DEFAULT: Self =
        Self { idle: Duration::from_secs(30), interval: Duration::from_secs(5) };
    /// Fails a connection after 10 s.
    pub(crate) const FAST: Self =
        Self { idle: Duration::from_secs(1), interval: Duration::from_secs(1) };

    pub(crate) fn enable(self, stream: &TcpStream) -> io::Result<()> {
        let probes = TcpKeepalive::new().with_time(self.idle).with_interval(self.interval);
        SockRef::from(stream).set_tcp_keepalive(&probes)
    }
}
