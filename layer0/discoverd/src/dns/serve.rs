//! The sockets of the DNS server: a loop for UDP and one for TCP, on the same port.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::Message;
use kit_backoff::Backoff;
use kit_tasks::Tasks;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Semaphore, watch};

use super::answer::{self, Outcome, Transport};
use super::forward::{forward, forward_renamed};
use super::limits::QueryLimits;
use super::zone::Zone;
use crate::callers::{Asker, Callers};
use crate::config::DnsConfig;
use crate::server::StartError;

/// Maximum number of TCP connections.
pub(super) const CONNECTIONS: usize = 256;
/// Timeout of an idle TCP connection.
const SILENCE: Duration = Duration::from_secs(10);
/// Maximum length of a query over UDP.
const QUESTION: usize = 4096;
/// Length of a message's header.
const HEAD: usize = 12;

#[derive(Clone, Debug)]
struct Server {
    zone: Zone,
    callers: Callers,
    /// The address that it listens on, from which the host's own processes send queries.
    own: IpAddr,
    recursors: watch::Receiver<Vec<SocketAddr>>,
    limits: QueryLimits,
}

/// The recursors for other names, which can change at any time.
pub(crate) type Recursors = watch::Sender<Vec<SocketAddr>>;

/// Starts both loops, and returns the address and the recursors, which can be changed.
pub(crate) async fn start(
    tasks: &Tasks,
    config: &DnsConfig,
    zone: Zone,
    callers: Callers,
) -> Result<(SocketAddr, Recursors), StartError> {
    let (udp, tcp) =
        bind(config.listen).map_err(|source| StartError::Listen { addr: config.listen, source })?;
    let addr = udp.local_addr();
    let addr = addr.map_err(|source| StartError::Listen { addr: config.listen, source })?;
    let (recursors, followed) = watch::channel(config.recursors.clone());
    let limits = QueryLimits::default();
    let server = Server { zone, callers, own: addr.ip(), recursors: followed, limits };
    let tasks = tasks.child("dns");
    tasks.spawn_until_stop("udp", serve_udp(tasks.clone(), server.clone(), udp));
    tasks.spawn_until_stop("tcp", serve_tcp(tasks.clone(), server, tcp));
    Ok((addr, recursors))
}

/// How often to try to find a port that is free for both protocols.
const PORT_TRIES: usize = 20;

/// Binds both protocols to the same port. For port 0, one that is free for TCP is tried for UDP.
fn bind(addr: SocketAddr) -> io::Result<(UdpSocket, TcpListener)> {
    let mut last = None;
    for _ in 0..if addr.port() == 0 { PORT_TRIES } else { 1 } {
        let tcp = socket(addr, Type::STREAM, Protocol::TCP)?;
        tcp.listen(128)?;
        let tcp = TcpListener::from_std(tcp.into())?;
        match socket(tcp.local_addr()?, Type::DGRAM, Protocol::UDP) {
            Ok(udp) => return Ok((UdpSocket::from_std(udp.into())?, tcp)),
            Err(error) => last = Some(error),
        }
    }
    Err(last.unwrap_or_else(|| io::ErrorKind::AddrInUse.into()))
}

/// Opens a socket with SO_REUSEPORT, so that a new server can replace an old one without
/// interruption.
fn socket(addr: SocketAddr, kind: Type, protocol: Protocol) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(addr), kind, Some(protocol))?;
    socket.set_reuse_port(addr.port() != 0)?;
    socket.set_reuse_address(kind == Type::STREAM)?;
    socket.set_nonblocking(true)?;
    socket.bind(&addr.into())?;
    Ok(socket)
}

async fn serve_udp(tasks: Tasks, server: Server, socket: UdpSocket) {
    let socket = Arc::new(socket);
    let mut buffer = vec![0; QUESTION];
    loop {
        let (length, peer) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                // An ICMP error for an earlier answer. The socket can still be used.
                tracing::debug!(%error, "cannot receive a DNS query");
                continue;
            }
        };
        match server.parse_and_answer(&buffer[..length], Transport::Udp, peer.ip()) {
            Some(Reply::Answer(answer)) => reply(&socket, &answer, peer).await,
            Some(Reply::Pending(asked, outcome)) => {
                let (server, socket) = (server.clone(), Arc::clone(&socket));
                let question = buffer[..length].to_vec();
                tasks.spawn_until_stop("query", async move {
                    let answer =
                        server.finish(&asked, outcome, &question, Transport::Udp, peer.ip()).await;
                    reply(&socket, &answer, peer).await;
                });
            }
            None => {}
        }
    }
}

async fn reply(socket: &UdpSocket, answer: &[u8], peer: SocketAddr) {
    if let Err(error) = socket.send_to(answer, peer).await {
        tracing::debug!(%peer, %error, "cannot send a DNS response");
    }
}

async fn serve_tcp(tasks: Tasks, server: Server, listener: TcpListener) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS));
    let mut pauses = Backoff::new(Duration::from_millis(5), Duration::from_secs(1), rand::random());
    // The semaphore is never closed, so this cannot fail.
    while let Ok(permit) = Arc::clone(&slots).acquire_owned().await {
        match listener.accept().await {
            Ok((stream, peer)) => {
                pauses.reset();
                let server = server.clone();
                tasks.spawn_until_stop("connection", async move {
                    if let Err(error) = server.serve_connection(stream, peer.ip()).await {
                        tracing::debug!(%peer, %error, "DNS connection ended early");
                    }
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a DNS connection");
                tokio::time::sleep(pauses.next_delay()).await;
            }
        }
    }
}

/// How to answer a query.
enum Reply {
    Answer(Vec<u8>),
    /// The answer needs the host or a recursor.
    Pending(Box<Message>, Outcome),
}

impl Server {
    /// Answers the queries of one TCP connection one after the other.
    async fn serve_connection(&self, mut stream: TcpStream, peer: IpAddr) -> io::Result<()> {
        loop {
            let length = match tokio::time::timeout(SILENCE, stream.read_u16()).await? {
                Ok(length) => usize::from(length),
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
                Err(error) => return Err(error),
            };
            let mut question = vec![0; length];
            tokio::time::timeout(SILENCE, stream.read_exact(&mut question)).await??;
            let answer = match self.parse_and_answer(&question, Transport::Tcp, peer) {
                Some(Reply::Answer(answer)) => answer,
                Some(Reply::Pending(asked, outcome)) => {
                    self.finish(&asked, outcome, &question, Transport::Tcp, peer).await
                }
                None => return Ok(()),
            };
            let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
            let mut framed = length.to_be_bytes().to_vec();
            framed.extend(answer);
            tokio::time::timeout(SILENCE, stream.write_all(&framed)).await??;
        }
    }

    /// Parses and answers a query; `None` for invalid ones, which get no answer.
    fn parse_and_answer(&self, question: &[u8], transport: Transport, ip: IpAddr) -> Option<Reply> {
        if question.len() < HEAD {
            return None;
        }
        let asked = Message::from_vec(question)
            .inspect_err(|error| tracing::debug!(%error, "invalid DNS query"))
            .ok()?;
        let is_own = ip == self.own || ip == Ipv4Addr::LOCALHOST;
        let asker = if is_own { Some(Asker::Platform) } else { self.callers.asker(ip) };
        match answer::answer(&self.zone, &asked, asker.as_ref(), transport, self.has_recursors()) {
            Outcome::Answer(answer) => Some(Reply::Answer(encode(&answer, &asked))),
            pending @ (Outcome::Forward | Outcome::ForwardAlias(_) | Outcome::Identify) => {
                Some(Reply::Pending(Box::new(asked), pending))
            }
        }
    }

    fn has_recursors(&self) -> bool {
        !self.recursors.borrow().is_empty()
    }

    /// Answers a query that needs a recursor, or that comes from a job that started after the host was queried last.
    async fn finish(
        &self,
        asked: &Message,
        mut outcome: Outcome,
        question: &[u8],
        transport: Transport,
        ip: IpAddr,
    ) -> Vec<u8> {
        let recursors = self.recursors.borrow().clone();
        let recursion = !recursors.is_empty();
        let failure = || encode(&answer::server_failure(asked, recursion), asked);
        let Some(_permit) = self.limits.take(ip) else { return failure() };
        if matches!(outcome, Outcome::Identify) {
            let asker = self.callers.identify(ip).await;
            outcome = answer::answer(&self.zone, asked, Some(&asker), transport, recursion);
        }
        let answer = match outcome {
            Outcome::Answer(answer) => Some(encode(&answer, asked)),
            Outcome::Forward => forward(&recursors, question, transport).await,
            Outcome::ForwardAlias(target) => {
                let response = forward_renamed(&recursors, asked, *target, transport).await;
                response.map(|response| {
                    encode(&answer::alias_answer(&self.zone, asked, &response, transport), asked)
                })
            }
            Outcome::Identify => None,
        };
        answer.unwrap_or_else(failure)
    }
}

/// Encodes an answer, or a server failure if that is not possible.
fn encode(answer: &Message, asked: &Message) -> Vec<u8> {
    answer.to_vec().unwrap_or_else(|error| {
        tracing::error!(%error, "cannot encode a DNS response");
        answer::server_failure(asked, false).to_vec().unwrap_or_default()
    })
}
