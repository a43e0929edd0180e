//! Forwards queries about other names unchanged, to one recursor after the other.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

use super::answer::Transport;

/// Timeout for one recursor.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Response codes (RFC 1035, 4.1.1) after which the next recursor is asked, because they say
/// nothing about the name.
const SERVER_FAILURE: u8 = 2;
const REFUSED: u8 = 5;

/// Returns the answer of the first recursor that has one, else the first refusal.
pub(super) async fn forward(
    recursors: &[SocketAddr],
    question: &[u8],
    transport: Transport,
) -> Option<Vec<u8>> {
    let mut refusal = None;
    for recursor in recursors {
        let asked = async {
            match transport {
                Transport::Udp => ask_udp(*recursor, question).await,
                Transport::Tcp => ask_tcp(*recursor, question).await,
            }
        };
        match tokio::time::timeout(TIMEOUT, asked).await {
            Ok(Ok(answer)) if !is_refusal(&answer) => return Some(answer),
            Ok(Ok(answer)) => {
                tracing::debug!(%recursor, "recursor failed or refused the query");
                refusal.get_or_insert(answer);
            }
            Ok(Err(error)) => tracing::debug!(%recursor, %error, "recursor failed"),
            Err(_) => tracing::debug!(%recursor, "recursor timed out"),
        }
    }
    refusal
}

fn is_refusal(answer: &[u8]) -> bool {
    answer.get(3).is_some_and(|flags| matches!(flags & 0x0f, SERVER_FAILURE | REFUSED))
}

async fn ask_udp(recursor: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    // A new socket has a random port, which makes forged answers difficult.
    let any: SocketAddr = match recursor {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(recursor).await?;
    socket.send(question).await?;
    let mut buffer = vec![0; usize::from(u16::MAX)];
    loop {
        let length = socket.recv(&mut buffer).await?;
        if buffer[..length].starts_with(&question[..2]) {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

async fn ask_tcp(recursor: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(recursor).await?;
    let length = u16::try_from(question.len()).map_err(io::Error::other)?;
    stream.write_u16(length).await?;
    stream.write_all(question).await?;
    let length = stream.read_u16().await?;
    let mut answer = vec![0; usize::from(length)];
    stream.read_exact(&mut answer).await?;
    if answer.starts_with(&question[..2]) {
        Ok(answer)
    } else {
        Err(io::Error::new(io::ErrorKind::InvalidData, "the response ID does not match the query"))
    }
}
