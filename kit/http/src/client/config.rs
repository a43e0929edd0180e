//! The configuration of clients, with its defaults.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use http::{HeaderName, HeaderValue, Uri};
use hyper_util::rt::{TokioExecutor, TokioTimer};

use super::connect::{Connector, Dial, FallbackName, Resolve};
use super::error::ClientError;
use super::{Client, Inner, Proxy, basic};
use crate::keepalive::Keepalive;

/// Time limit for a connection to one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for a JSON call, or for the head of another response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// An event stream without data for this time has failed: three keep-alives of the server.
const STREAM_TIMEOUT: Duration = Duration::from_secs(90);
/// Maximum size of a body that is read into memory.
const MAX_BODY: usize = 64 << 20;
/// Servers close idle connections after 30 s. The client closes them earlier, so that no request
/// uses a closed connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of idle connections per server.
const MAX_IDLE: usize = 8;

/// Builds a client. See [`Client::builder`].
#[derive(Debug)]
pub struct ClientBuilder {
    urls: Vec<String>,
    key: Option<String>,
    headers: Vec<(HeaderName, HeaderValue)>,
    tls: Option<Arc<rustls::ClientConfig>>,
    fallback: Option<FallbackName>,
    resolver: Option<Arc<dyn Resolve>>,
    unix: Option<PathBuf>,
    proxy: Proxy,
    keepalive: Keepalive,
    connect_timeout: Duration,
    request_timeout: Duration,
    stream_timeout: Duration,
    retry_for: Duration,
    max_body: usize,
}

impl ClientBuilder {
    pub(super) fn new(urls: Vec<String>) -> Self {
        Self {
            urls,
            key: None,
            headers: Vec::new(),
            tls: None,
            fallback: None,
            resolver: None,
            unix: None,
            proxy: Proxy::default(),
            keepalive: Keepalive::DEFAULT,
            connect_timeout: CONNECT_TIMEOUT,
            request_timeout: REQUEST_TIMEOUT,
            stream_timeout: STREAM_TIMEOUT,
            retry_for: Duration::ZERO,
            max_body: MAX_BODY,
        }
    }

    /// Sends this key as the password of an empty user. Other hosts do not get it.
    #[must_use]
    pub fn key(self, key: impl Into<String>) -> Self {
        Self { key: Some(key.into()), ..self }
    }

    /// Sends a percent-encoded text in a header of every request. `name` must be lowercase.
    #[must_use]
    pub fn text_header(mut self, name: &'static str, text: &str) -> Self {
        let value = HeaderValue::from_str(&crate::encode_component(text));
        self.headers.extend(value.ok().map(|value| (HeaderName::from_static(name), value)));
        self
    }

    /// The TLS configuration, which https URLs need. kit-tls has those for pins, a cluster's CA and
    /// the system's root certificates.
    #[must_use]
    pub fn tls(self, config: Arc<rustls::ClientConfig>) -> Self {
        Self { tls: Some(config), ..self }
    }

    /// If the certificate of `host` is refused, connects to it again with `name` as the TLS server name, and verifies
    /// the certificate for that name. Requests still name `host`. Both names must have the same owner.
    #[must_use]
    pub fn fallback_server_name(self, host: &str, name: &str) -> Self {
        let (host, name, is_used) = (host.to_owned(), name.to_owned(), AtomicBool::new(false));
        Self { fallback: Some(FallbackName { host, name, is_used }), ..self }
    }

    /// Uses this resolver before the system's.
    #[must_use]
    pub fn resolver(self, resolver: Arc<dyn Resolve>) -> Self {
        Self { resolver: Some(resolver), ..self }
    }

    /// Connects to this unix socket instead of the URL's host.
    #[must_use]
    pub fn unix_socket(self, path: impl Into<PathBuf>) -> Self {
        Self { unix: Some(path.into()), ..self }
    }

    /// Uses an outbound proxy. Only clients of servers outside the cluster set one.
    #[must_use]
    pub fn proxy(self, proxy: Proxy) -> Self {
        Self { proxy, ..self }
    }

    /// Gives up a connection 10 s after losing the server's host, instead of 75 s. A server that is only slow or frozen
    /// keeps its connections. For clients that follow events, and can continue with another server.
    #[must_use]
    pub fn fast_keepalive(self) -> Self {
        Self { keepalive: Keepalive::FAST, ..self }
    }

    /// Time limit for a connection to one address (default: 1 s).
    #[must_use]
    pub fn connect_timeout(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, ..self }
    }

    /// Time limit for a JSON call, or for the head of another response (default: 30 s).
    #[must_use]
    pub fn request_timeout(self, request_timeout: Duration) -> Self {
        Self { request_timeout, ..self }
    }

    /// Time limit for the next data of an event stream (default: 90 s).
    #[must_use]
    pub fn stream_timeout(self, stream_timeout: Duration) -> Self {
        Self { stream_timeout, ..self }
    }

    /// Repeats JSON calls for this time after errors that may pass (default: no repetition).
    #[must_use]
    pub fn retry_for(self, retry_for: Duration) -> Self {
        Self { retry_for, ..self }
    }

    /// Maximum size of a body that is read into memory (default: 64 MiB).
    #[must_use]
    pub fn max_body(self, max_body: usize) -> Self {
        Self { max_body, ..self }
    }

    pub fn build(self) -> Result<Client, ClientError> {
        let bases: Vec<Uri> =
            self.urls.iter().map(|url| parse_base(url)).collect::<Result<_, _>>()?;
        if bases.is_empty() {
            return Err(ClientError::NoServer);
        }
        let proxy = Arc::new(if self.unix.is_some() { Proxy::default() } else { self.proxy });
        let dial = match self.unix {
            Some(path) => Dial::Unix(path),
            None => Dial::Tcp {
                resolver: self.resolver,
                proxy: proxy.clone(),
                keepalive: self.keepalive,
            },
        };
        // The pool's executor runs one task for each connection.
        let http = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(MAX_IDLE)
            .build(Connector::new(dial, self.tls, self.fallback, self.connect_timeout));
        let authorization = self.key.as_deref().map(basic).transpose()?;
        Ok(Client {
            inner: Arc::new(Inner {
                bases,
                current: AtomicUsize::new(0),
                http,
                authorization,
                headers: self.headers,
                proxy,
                request_timeout: self.request_timeout,
                stream_timeout: self.stream_timeout,
                retry_for: self.retry_for,
                max_body: self.max_body,
            }),
            keys: None,
            headers: Arc::default(),
            follows_redirects: true,
            server_check: None,
        })
    }
}

/// Parses a base URL. `host:port` means http.
fn parse_base(url: &str) -> Result<Uri, ClientError> {
    let whole = if url.contains("://") { url.to_owned() } else { format!("http://{url}") };
    let bad = || ClientError::BadUrl { url: url.to_owned() };
    let uri: Uri = whole.parse().map_err(|_| bad())?;
    let is_known = matches!(uri.scheme_str(), Some("http" | "https"));
    if is_known && uri.host().is_some_and(|host| !host.is_empty()) { Ok(uri) } else { Err(bad()) }
}
