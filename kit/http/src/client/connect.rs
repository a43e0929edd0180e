//! The client's connections: name resolution, sockets and TLS.

use std::fmt;
use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
#[cfg(unix)]
use tokio::net::UnixStream;

use super::proxy::{Proxy, Server};
use crate::keepalive::Keepalive;

/// The result of [`Resolve::resolve`]. After None, the next resolver is used.
pub type Resolved<'a> =
    Pin<Box<dyn Future<Output = io::Result<Option<Vec<SocketAddr>>>> + Send + 'a>>;

/// A resolver other than the system's, such as discoverd.
pub trait Resolve: Send + Sync + fmt::Debug {
    /// Resolves `host`. `port` is the URL's port or the default of its scheme.
    fn resolve<'a>(&'a self, host: &'a str, port: u16) -> Resolved<'a>;
}

/// The target of a client's connections.
#[derive(Clone, Debug)]
pub(super) enum Dial {
    Unix(PathBuf),
    Tcp { resolver: Option<Arc<dyn Resolve>>, proxy: Arc<Proxy>, keepalive: Keepalive },
}

/// Another TLS server name of a host, for when the certificate of its own name is refused.
#[derive(Debug)]
pub(super) struct FallbackName {
    pub(super) host: String,
    pub(super) name: String,
    /// Whether it has worked, so that later connections need only one handshake.
    pub(super) is_used: AtomicBool,
}

/// Opens connections for the pool.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    dial: Arc<Dial>,
    tls: Option<Arc<rustls::ClientConfig>>,
    fallback: Option<Arc<FallbackName>>,
    /// Time limit for a TCP connection to one address, or for a connection to a unix socket.
    timeout: Duration,
}

/// The TLS handshake may take this many times longer than a connection.
const HANDSHAKE_FACTOR: u32 = 10;

impl Connector {
    pub(super) fn new(
        dial: Dial,
        tls: Option<Arc<rustls::ClientConfig>>,
        fallback: Option<FallbackName>,
        timeout: Duration,
    ) -> Self {
        Self { dial: Arc::new(dial), tls, fallback: fallback.map(Arc::new), timeout }
    }

    async fn connect(self, url: Uri) -> io::Result<Socket> {
        let (host, _) = host_and_port(&url);
        let Some(fallback) = self.fallback.as_ref().filter(|fallback| fallback.host == host) else {
            return self.open(&url, host).await;
        };
        if fallback.is_used.load(Ordering::Relaxed) {
            return self.open(&url, &fallback.name).await;
        }
        let refusal = match self.open(&url, host).await {
            Err(error) if is_invalid_certificate(&error) => error,
            result => return result,
        };
        // The first error is about the name that the user knows.
        let socket = self.open(&url, &fallback.name).await.map_err(|_| refusal)?;
        fallback.is_used.store(true, Ordering::Relaxed);
        Ok(socket)
    }

    /// Connects to the URL's server. With https, it must have a certificate for `server_name`.
    async fn open(&self, url: &Uri, server_name: &str) -> io::Result<Socket> {
        let is_tls = url.scheme_str() == Some("https");
        let (host, port) = host_and_port(url);
        let mut is_proxied = false;
        let stream: Box<dyn Io> = match &*self.dial {
            #[cfg(not(unix))]
            Dial::Unix(path) => {
                let message = format!("cannot connect to {}: no Unix sockets", path.display());
                return Err(io::Error::new(io::ErrorKind::Unsupported, message));
            }
            #[cfg(unix)]
            Dial::Unix(path) => {
                Box::new(within(self.timeout, "connect", UnixStream::connect(path)).await?)
            }
            Dial::Tcp { resolver, proxy, keepalive } => match proxy.server_for(url) {
                None => {
                    let addrs = resolve(resolver.as_deref(), host, port, self.timeout).await?;
                    Box::new(dial_first(host, &addrs, self.timeout, *keepalive).await?)
                }
                Some(Ok(server)) => {
                    is_proxied = true;
                    Box::new(self.connect_to_proxy(server, url, is_tls, *keepalive).await?)
                }
                Some(Err(message)) => {
                    return Err(io::Error::new(io::ErrorKind::InvalidInput, message.clone()));
                }
            },
        };
        if is_tls {
            return self.handshake(server_name, stream).await;
        }
        Ok(Socket { is_proxied, ..Socket::new(stream) })
    }

    /// Connects to a proxy, and for https through it to the URL's server.
    async fn connect_to_proxy(
        &self,
        proxy: &Server,
        url: &Uri,
        is_tls: bool,
        keepalive: Keepalive,
    ) -> io::Result<TcpStream> {
        let Server { host, port, .. } = proxy;
        let connect = async {
            let addrs = resolve(None, host, *port, self.timeout).await?;
            let mut stream = dial_first(host, &addrs, self.timeout, keepalive).await?;
            if is_tls {
                let tunnel = proxy.tunnel(&mut stream, url);
                within(self.timeout * HANDSHAKE_FACTOR, "CONNECT", tunnel).await?;
            }
            Ok(stream)
        };
        connect.await.map_err(|error: io::Error| {
            io::Error::new(error.kind(), format!("proxy {host}:{port}: {error}"))
        })
    }

    async fn handshake(&self, host: &str, stream: Box<dyn Io>) -> io::Result<Socket> {
        let config = self.tls.clone().ok_or_else(|| {
            io::Error::new(io::ErrorKind::Unsupported, "the client has no TLS configuration")
        })?;
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let handshake = tokio_rustls::TlsConnector::from(config).connect(name, stream);
        let stream = within(self.timeout * HANDSHAKE_FACTOR, "TLS handshake", handshake).await?;
        Ok(Socket::new(Box::new(stream)))
    }
}

impl tower_service::Service<Uri> for Connector {
    type Response = Socket;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Socket>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), io::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        Box::pin(self.clone().connect(url))
    }
}

fn is_invalid_certificate(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    matches!(cause, Some(rustls::Error::InvalidCertificate(_)))
}

/// A URL's host without brackets, and its port or the default of its scheme.
pub(super) fn host_and_port(url: &Uri) -> (&str, u16) {
    let host = url.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
    let default = if url.scheme_str() == Some("https") { 443 } else { 80 };
    (host, url.port_u16().unwrap_or(default))
}

/// Resolves a host: IP addresses and `localhost` (RFC 6761) directly, others by the given resolver,
/// then by the system's.
async fn resolve(
    resolver: Option<&dyn Resolve>,
    host: &str,
    port: u16,
    timeout: Duration,
) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    if is_localhost(host) {
        return Ok(vec![SocketAddr::from((Ipv4Addr::LOCALHOST, port))]);
    }
    // Resolvers may ask several servers, each with its own timeout.
    let resolve_timeout = timeout * 10;
    if let Some(resolver) = resolver
        && let Some(addrs) =
            within(resolve_timeout, "name resolution", resolver.resolve(host, port)).await?
    {
        return Ok(addrs);
    }
    let found =
        within(resolve_timeout, "name resolution", tokio::net::lookup_host((host, port))).await?;
    Ok(found.collect())
}

pub(super) fn is_localhost(host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    host == "localhost" || host.ends_with(".localhost")
}

async fn dial_first(
    host: &str,
    addrs: &[SocketAddr],
    timeout: Duration,
    keepalive: Keepalive,
) -> io::Result<TcpStream> {
    let none = || io::Error::new(io::ErrorKind::NotFound, format!("no address found for {host}"));
    let mut last = None;
    for addr in addrs {
        match within(timeout, "connect", TcpStream::connect(addr)).await {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                keepalive.enable(&stream)?;
                return Ok(stream);
            }
            Err(error) => last = Some(io::Error::new(error.kind(), format!("{addr}: {error}"))),
        }
    }
    Err(last.unwrap_or_else(none))
}

async fn within<T>(
    timeout: Duration,
    what: &str,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::time::timeout(timeout, work).await.unwrap_or_else(|_| {
        let text = format!("{what} timed out after {timeout:?}");
        Err(io::Error::new(io::ErrorKind::TimedOut, text))
    })
}

trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// A connection of any kind.
pub(super) struct Socket {
    io: TokioIo<Box<dyn Io>>,
    /// Whether the peer is a proxy, to which requests name the whole URL.
    is_proxied: bool,
}

impl Socket {
    fn new(stream: Box<dyn Io>) -> Self {
        Self { io: TokioIo::new(stream), is_proxied: false }
    }
}

impl Connection for Socket {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_proxied)
    }
}

impl hyper::rt::Read for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: hyper::rt::ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl hyper::rt::Write for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
