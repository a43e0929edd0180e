//! One client connection: PROXY line, TLS, HTTP/1.1 or HTTP/2. Its phase and age are recorded, so that slow
//! and idle clients are found without a timer for each request.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use ::http::HeaderValue;
use bytes::{Buf as _, Bytes, BytesMut};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Sleep;

use crate::admission::AddressPermit;
use crate::certificates::Acceptor;
use crate::http;
use crate::pool::Tick;
use crate::proxy_protocol::{MAX_LINE, ProxyHeader, parse};
use crate::signal::Signal;
use crate::small_writes::poll_write_slices;
use crate::streams::{ResponseProgress, Streams};
use crate::worker::Worker;

/// Properties that all connections of one port share.
#[derive(Debug)]
pub(crate) struct Listener {
    pub(crate) port: u16,
    pub(crate) port_text: HeaderValue,
    /// `http` or `https`.
    pub(crate) proto: HeaderValue,
    /// Whether this is one of the two default ports. Routes without a port apply to them.
    pub(crate) is_default: bool,
    pub(crate) tls: Option<Acceptor>,
}

impl Listener {
    pub(crate) fn match_port(&self) -> u16 {
        if self.is_default { routes::DEFAULT_PORT } else { self.port }
    }
}

/// The client. It lives as long as the connection, tunnels included.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) listener: Arc<Listener>,
    pub(crate) addr: IpAddr,
    pub(crate) ip: HeaderValue,
    pub(crate) state: Arc<ConnectionState>,
    /// None for trusted proxies: they connect for many clients, and their headers are forwarded.
    pub(crate) address_permit: Option<AddressPermit>,
    _permit: OwnedSemaphorePermit,
}

impl Peer {
    fn new(
        worker: &Worker,
        listener: &Arc<Listener>,
        state: &Arc<ConnectionState>,
        addr: SocketAddr,
        permit: OwnedSemaphorePermit,
    ) -> io::Result<Self> {
        let ip = addr.ip().to_canonical();
        let address_permit = match worker.shared.trusts(ip) {
            true => None,
            false => Some(worker.shared.admission.admit_address(ip).ok_or_else(|| {
                io::Error::other("the client's address has too many connections")
            })?),
        };
        let addr = ip;
        let ip = HeaderValue::from_str(&ip.to_string());
        let ip = ip.unwrap_or_else(|_| HeaderValue::from_static("unknown"));
        Ok(Self {
            listener: listener.clone(),
            addr,
            ip,
            state: state.clone(),
            address_permit,
            _permit: permit,
        })
    }

    pub(crate) fn is_trusted(&self) -> bool {
        self.address_permit.is_none()
    }
}

/// The connection's phase and age, and signals to end it.
#[derive(Debug)]
pub(crate) struct ConnectionState {
    /// Requests whose responses have not ended.
    in_flight: AtomicU32,
    /// Whether the client is in the middle of a handshake or of a request's head.
    reading: AtomicBool,
    /// For HTTP/2, where arriving bytes do not mean that a head has begun.
    multiplexed: AtomicBool,
    /// Whether a request was not read to its end: the client may still be sending.
    unread_request: AtomicBool,
    /// The connection was upgraded: all further bytes belong to the app.
    tunnel: AtomicBool,
    /// When it became idle or began to read a head.
    since: AtomicU64,
    /// Since when the client has not read data that waits for it.
    blocked_since: AtomicU64,
    /// Close after the requests in flight.
    drain: Signal,
    abort: Signal,
}

impl ConnectionState {
    pub(crate) fn new(now: Tick) -> Self {
        Self {
            in_flight: AtomicU32::new(0),
            reading: AtomicBool::new(true),
            multiplexed: AtomicBool::new(false),
            unread_request: AtomicBool::new(false),
            tunnel: AtomicBool::new(false),
            since: AtomicU64::new(now),
            blocked_since: AtomicU64::new(NOT_BLOCKED),
            drain: Signal::default(),
            abort: Signal::default(),
        }
    }

    /// Closes the connection after the requests in flight.
    pub(crate) fn drain(&self) {
        self.drain.raise();
    }

    /// Closes the connection if it has no request in flight, for clients that never send one.
    pub(crate) fn close_unless_busy(&self) {
        if self.in_flight.load(Ordering::Relaxed) == 0 {
            self.abort.raise();
        }
    }

    /// Marks the connection as upgraded.
    pub(crate) fn become_tunnel(&self) {
        self.tunnel.store(true, Ordering::Relaxed);
    }

    /// A request's body was not read to its end.
    pub(crate) fn request_left_unread(&self) {
        self.unread_request.store(true, Ordering::Relaxed);
    }

    /// Closes the connection if it takes longer than `max_head` for a head, or is idle for longer than
    /// `max_idle`.
    pub(crate) fn enforce(&self, now: Tick, max_head: u64, max_idle: u64) {
        if self.in_flight.load(Ordering::Relaxed) > 0 {
            return;
        }
        let age = now.saturating_sub(self.since.load(Ordering::Relaxed));
        let reading = self.reading.load(Ordering::Relaxed);
        if reading && age > max_head || age > max_idle + max_head {
            self.abort.raise();
        } else if !reading && age > max_idle {
            self.drain.raise();
        }
    }

    /// Closes the connection if the client has not read for longer than `max`.
    pub(crate) fn close_if_blocked(&self, now: Tick, max: u64) {
        let since = self.blocked_since.load(Ordering::Relaxed);
        if since != NOT_BLOCKED && now.saturating_sub(since) > max {
            self.abort.raise();
        }
    }

    fn wrote(&self, is_blocked: bool, worker: &Worker) {
        if !is_blocked {
            self.blocked_since.store(NOT_BLOCKED, Ordering::Relaxed);
        } else if self.blocked_since.load(Ordering::Relaxed) == NOT_BLOCKED {
            self.blocked_since.store(worker.now(), Ordering::Relaxed);
        }
    }

    fn bytes_came(&self, worker: &Worker) {
        if self.in_flight.load(Ordering::Relaxed) == 0
            && !self.multiplexed.load(Ordering::Relaxed)
            && !self.reading.swap(true, Ordering::Relaxed)
        {
            self.since.store(worker.now(), Ordering::Relaxed);
        }
    }
}

/// The value of `blocked_since` while the client reads.
const NOT_BLOCKED: Tick = Tick::MAX;

/// Marks a connection as busy until its response has ended.
#[derive(Debug)]
pub(crate) struct BusyGuard {
    state: Arc<ConnectionState>,
    worker: Arc<Worker>,
}

impl BusyGuard {
    fn new(state: &Arc<ConnectionState>, worker: &Arc<Worker>) -> Self {
        state.in_flight.fetch_add(1, Ordering::Relaxed);
        state.reading.store(false, Ordering::Relaxed);
        Self { state: state.clone(), worker: worker.clone() }
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.state.since.store(self.worker.now(), Ordering::Relaxed);
        self.state.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Serves a connection until it ends.
pub(crate) async fn serve(
    worker: Arc<Worker>,
    listener: Arc<Listener>,
    state: Arc<ConnectionState>,
    (stream, permit): (TcpStream, OwnedSemaphorePermit),
    addr: SocketAddr,
) {
    let ended = tokio::select! {
        ended = run(&worker, &listener, &state, (stream, permit), addr) => ended,
        () = state.abort.wait() => Ok(()),
    };
    if let Err(error) = ended {
        tracing::debug!(%addr, %error, "client connection closed early");
    }
}

async fn run(
    worker: &Arc<Worker>,
    listener: &Arc<Listener>,
    state: &Arc<ConnectionState>,
    (mut stream, permit): (TcpStream, OwnedSemaphorePermit),
    addr: SocketAddr,
) -> io::Result<()> {
    let shared = &worker.shared;
    let may_be_proxied = shared.trusted_proxies.is_empty() || shared.trusts(addr.ip());
    let (addr, rest) = match shared.proxy_protocol && may_be_proxied {
        true => proxied(&mut stream, addr).await?,
        false => (addr, Bytes::new()),
    };
    let peer = Arc::new(Peer::new(worker, listener, state, addr, permit)?);
    let stream =
        ClientStream { stream, rest, state: state.clone(), worker: worker.clone(), linger: None };
    let session = Session { worker, state, peer };
    let Some(tls) = &listener.tls else { return session.http1(stream).await };
    let stream = tls.accept(stream).await?;
    match stream.get_ref().1.alpn_protocol() {
        Some(b"h2") => session.http2(stream).await,
        // A certificate authority has seen what it came for.
        Some(kit_tls::ACME_TLS) => Ok(()),
        Some(_) | None => session.http1(stream).await,
    }
}

/// Reads the PROXY header, if there is one. Returns the client's address and the bytes after the header.
async fn proxied(stream: &mut TcpStream, addr: SocketAddr) -> io::Result<(SocketAddr, Bytes)> {
    let mut bytes = BytesMut::with_capacity(MAX_LINE);
    loop {
        match parse(&bytes) {
            ProxyHeader::Absent => return Ok((addr, bytes.freeze())),
            ProxyHeader::Malformed => return Err(io::Error::other("malformed PROXY header")),
            ProxyHeader::Complete { source, length } => {
                bytes.advance(length);
                return Ok((source.unwrap_or(addr), bytes.freeze()));
            }
            ProxyHeader::Partial => {}
        }
        if stream.read_buf(&mut bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

/// A connection after its protocol was negotiated.
struct Session<'a> {
    worker: &'a Arc<Worker>,
    state: &'a Arc<ConnectionState>,
    peer: Arc<Peer>,
}

impl Session<'_> {
    async fn http1<S>(&self, stream: S) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let limits = &self.worker.shared.limits;
        let connection = hyper::server::conn::http1::Builder::new()
            .title_case_headers(true)
            .header_read_timeout(None)
            .max_header_size(limits.head_bytes)
            .max_headers(limits.head_lines)
            .max_buf_size(limits.head_bytes)
            .serve_connection(
                TokioIo::new(stream),
                service_fn(|request| self.answer(Box::new(request))),
            );
        let mut connection = pin!(connection.with_upgrades());
        loop {
            tokio::select! {
                ended = connection.as_mut() => return ended.map_err(io::Error::other),
                () = self.state.drain.wait() => connection.as_mut().graceful_shutdown(),
            }
        }
    }

    async fn http2<S>(&self, stream: S) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        self.state.multiplexed.store(true, Ordering::Relaxed);
        self.state.reading.store(false, Ordering::Relaxed);
        let (worker, state, peer) = (self.worker.clone(), self.state.clone(), self.peer.clone());
        let service = service_fn(move |request| {
            let (worker, state, peer) = (worker.clone(), state.clone(), peer.clone());
            let request = Box::new(request);
            // Boxed, because it is moved many times before its task runs.
            Box::pin(async move {
                Session { worker: &worker, state: &state, peer }.answer(request).await
            })
        });
        let limits = &self.worker.shared.limits;
        let head = u32::try_from(limits.head_bytes).unwrap_or(u32::MAX);
        let connection = hyper::server::conn::http2::Builder::new(Streams::new(self.worker))
            .max_header_list_size(head)
            .max_concurrent_streams(limits.streams)
            .max_send_buf_size(limits.head_bytes)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = pin!(connection);
        loop {
            tokio::select! {
                ended = connection.as_mut() => return ended.map_err(io::Error::other),
                () = self.state.drain.wait() => connection.as_mut().graceful_shutdown(),
            }
        }
    }

    /// The request is boxed because each nested future would otherwise hold a copy of it.
    async fn answer(
        &self,
        request: Box<::http::Request<Incoming>>,
    ) -> Result<::http::Response<http::ReplyBody>, Infallible> {
        let busy = BusyGuard::new(self.state, self.worker);
        let response = http::serve(self.worker, &self.peer, request).await;
        Ok(response
            .map(|body| body.busy(busy).with_progress(ResponseProgress::of_current_stream())))
    }
}

/// The client's socket. Reads return first what arrived with the PROXY line. On shutdown the remaining input
/// is read for a while: otherwise the kernel would reset the connection and the client could lose the
/// response (RFC 9112, 9.6).
struct ClientStream {
    stream: TcpStream,
    rest: Bytes,
    state: Arc<ConnectionState>,
    worker: Arc<Worker>,
    linger: Option<Pin<Box<Sleep>>>,
}

impl ClientStream {
    /// Reads and discards input until the client closes or the time limit is over.
    fn discard_input(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let limit = self.worker.shared.limits.linger_timeout;
        let over = self.linger.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
        if over.as_mut().poll(cx).is_ready() {
            return Poll::Ready(());
        }
        let mut bytes = [0; 8192];
        loop {
            let mut buffer = ReadBuf::new(&mut bytes);
            match Pin::new(&mut self.stream).poll_read(cx, &mut buffer) {
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => {
                    self.state.unread_request.store(true, Ordering::Relaxed);
                }
                Poll::Pending if self.state.unread_request.load(Ordering::Relaxed) => {
                    return Poll::Pending;
                }
                Poll::Pending | Poll::Ready(_) => return Poll::Ready(()),
            }
        }
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.rest.is_empty() {
            let length = this.rest.len().min(buffer.remaining());
            buffer.put_slice(&this.rest.split_to(length));
            return Poll::Ready(Ok(()));
        }
        let read = Pin::new(&mut this.stream).poll_read(cx, buffer);
        if read.is_ready() {
            this.state.bytes_came(&this.worker);
        }
        read
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write(cx, bytes);
        this.state.wrote(written.is_pending(), &this.worker);
        written
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = poll_write_slices(Pin::new(&mut this.stream), cx, slices);
        this.state.wrote(written.is_pending(), &this.worker);
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.linger.is_none() {
            ready!(Pin::new(&mut this.stream).poll_shutdown(cx))?;
        }
        if this.state.tunnel.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(()));
        }
        this.discard_input(cx).map(Ok)
    }
}
