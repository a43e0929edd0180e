//! Forwards queries about other names to one recursor after the other.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hickory_proto::op::Message;
use hickory_proto::rr::Name;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

use super::answer::Transport;

/// Timeout for one recursor: the default of resolv.conf(5), so that a recursor that works for the host works for jobs.
const TIMEOUT: Duration = Duration::from_secs(5);
/// After this time without a response, a UDP query is repeated and the next recursor is queried too.
const RETRY_INTERVAL: Duration = Duration::from_millis(1500);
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
    let ask = |recursor: SocketAddr| async move {
        let asked = async {
            match transport {
                Transport::Udp => ask_udp(recursor, question).await,
                Transport::Tcp => ask_tcp(recursor, question).await,
            }
        };
        let response = tokio::time::timeout(TIMEOUT, asked).await;
        (recursor, response.unwrap_or_else(|elapsed| Err(elapsed.into())))
    };
    let (mut unasked, mut pending) = (recursors.iter().copied(), FuturesUnordered::new());
    let mut refusal = None;
    loop {
        pending.extend(unasked.next().map(ask));
        match tokio::time::timeout(RETRY_INTERVAL, pending.next()).await {
            Ok(Some((_, Ok(answer)))) if !is_refusal(&answer) => return Some(answer),
            Ok(Some((recursor, Ok(answer)))) => {
                tracing::debug!(%recursor, "recursor failed or refused the query");
                refusal.get_or_insert(answer);
            }
            Ok(Some((recursor, Err(error)))) => {
                tracing::debug!(%recursor, %error, "recursor failed")
            }
            Ok(None) => return refusal,
            // A slow recursor may still respond.
            Err(_elapsed) => {}
        }
    }
}

/// Forwards a query with another name, and parses the response.
pub(super) async fn forward_renamed(
    recursors: &[SocketAddr],
    asked: &Message,
    name: Name,
    transport: Transport,
) -> Option<Message> {
    let mut renamed = asked.clone();
    renamed.queries.first_mut()?.name = name;
    Message::from_vec(&forward(recursors, &renamed.to_vec().ok()?, transport).await?).ok()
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
        let Ok(received) = tokio::time::timeout(RETRY_INTERVAL, socket.recv(&mut buffer)).await
        else {
            socket.send(question).await?;
            continue;
        };
        let length = received?;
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
