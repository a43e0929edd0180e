//! Sends raw bytes to a server and reads until it closes the connection.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

/// A slower response counts as a hang.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Larger than any expected response.
const RESPONSE_MAX: u64 = 4 << 20;

/// A request and its expected result.
pub(super) struct Case {
    pub(super) name: String,
    pub(super) request: Vec<u8>,
    pub(super) want: Want,
    /// The client closes its side after the request.
    pub(super) half_closes: bool,
}

/// The acceptable responses to a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Want {
    /// One response with this status.
    Status(u16),
    /// One response with this status and body.
    Text(u16, &'static str),
    /// One 4xx response, or none.
    Refused,
    /// At most one response, which is not 5xx.
    Harmless,
}

impl Case {
    pub(super) fn new(name: &str, request: impl Into<Vec<u8>>, want: Want) -> Self {
        Self { name: name.to_owned(), request: request.into(), want, half_closes: false }
    }

    /// The client closes its side after the request.
    pub(super) fn truncated(name: &str, request: impl Into<Vec<u8>>) -> Self {
        Self { half_closes: true, ..Self::new(name, request, Want::Harmless) }
    }

    /// Describes the mismatch, if the response is not acceptable.
    pub(super) fn problem(&self, response: std::io::Result<Vec<u8>>) -> Option<String> {
        let response = match response {
            Ok(response) => String::from_utf8_lossy(&response).into_owned(),
            Err(error) => return Some(format!("{}: {error}", self.name)),
        };
        let responses = response.matches("HTTP/1.").count();
        let status: Option<u16> =
            response.strip_prefix("HTTP/1.").and_then(|rest| rest.get(2..5)?.parse().ok());
        let is_fine = match (self.want, status) {
            (Want::Status(want), Some(got)) => responses == 1 && got == want,
            (Want::Text(want, text), Some(got)) => {
                responses == 1 && got == want && response.ends_with(&format!("\r\n\r\n{text}"))
            }
            (Want::Refused, Some(got)) => responses == 1 && (400..500).contains(&got),
            (Want::Harmless, Some(got)) => responses == 1 && (200..500).contains(&got),
            (Want::Refused | Want::Harmless, None) => response.is_empty(),
            (Want::Status(_) | Want::Text(..), None) => false,
        };
        let shown: String = response.chars().take(300).collect();
        (!is_fine).then(|| format!("{}: not {:?}: {shown:?}", self.name, self.want))
    }
}

/// A connection that gives up when the server does nothing.
pub(super) fn connect(addr: SocketAddr) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&addr, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// Sends the request on a new connection and returns everything received.
pub(super) fn send(addr: SocketAddr, case: &Case) -> std::io::Result<Vec<u8>> {
    let mut stream = connect(addr)?;
    // The server may respond and close the connection before it has read the whole request.
    drop(stream.write_all(&case.request));
    if case.half_closes {
        drop(stream.shutdown(Shutdown::Write));
    }
    rest(&mut stream)
}

/// Reads until the server closes or resets the connection.
pub(super) fn rest(stream: &mut impl Read) -> std::io::Result<Vec<u8>> {
    let mut response = Vec::new();
    match stream.take(RESPONSE_MAX).read_to_end(&mut response) {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
            let shown =
                String::from_utf8_lossy(response.get(..200).unwrap_or(&response)).into_owned();
            Err(std::io::Error::other(format!("the response timed out: {shown:?}")))
        }
        Ok(_) | Err(_) => Ok(response),
    }
}
