//! Outbound HTTP proxies, configured by the variables that curl and Go read.

use std::io;
use std::net::IpAddr;

use base64::Engine as _;
use http::{HeaderValue, Uri};
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::connect::{host_and_port, is_localhost};

/// The variables that configure a [`Proxy`]. Their lowercase forms are read too.
pub const PROXY_VARIABLES: [&str; 3] = ["HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY"];

/// Maximum size of the head of a proxy's response to CONNECT.
const MAX_HEAD: usize = 16 << 10;

/// Which requests use which proxy. The default is none.
///
/// Loopback addresses, `localhost` and names below `.localhost` and `.discoverd` never use one. An
/// invalid proxy URL fails only the requests that would use it.
#[derive(Clone, Debug, Default)]
pub struct Proxy {
    http: Option<Result<Server, String>>,
    https: Option<Result<Server, String>>,
    /// The entries of `NO_PROXY`, in lowercase.
    exceptions: Vec<String>,
}

#[derive(Clone, Debug)]
pub(super) struct Server {
    pub(super) host: String,
    pub(super) port: u16,
    /// The value of `Proxy-Authorization`. It is marked as sensitive, so `Debug` hides it.
    pub(super) authorization: Option<HeaderValue>,
}

impl Proxy {
    /// Reads the environment of this process.
    pub fn from_env() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// Reads [`PROXY_VARIABLES`] through `get`.
    pub fn from_variables(get: impl Fn(&str) -> Option<String>) -> Self {
        let get = |name: &str| {
            let set = |name: &str| get(name).filter(|value| !value.trim().is_empty());
            set(name).or_else(|| set(&name.to_ascii_lowercase()))
        };
        let server = |name: &str| {
            // The message omits the value, which may contain a password.
            let invalid = || format!("invalid {name}: expected http://[USER:PASSWORD@]HOST:PORT");
            get(name).map(|url| Server::parse(url.trim()).ok_or_else(invalid))
        };
        let exceptions = get("NO_PROXY").unwrap_or_default().to_ascii_lowercase();
        let exceptions = exceptions.split([',', ' ']).filter(|entry| !entry.is_empty());
        Self {
            http: server("HTTP_PROXY"),
            https: server("HTTPS_PROXY"),
            exceptions: exceptions.map(str::to_owned).collect(),
        }
    }

    /// Whether a request for this URL uses a proxy.
    pub fn applies_to(&self, url: &str) -> bool {
        url.parse().is_ok_and(|url| self.server_for(&url).is_some())
    }

    /// The proxy for a URL, or why its setting is invalid. None for a direct connection.
    pub(super) fn server_for(&self, url: &Uri) -> Option<&Result<Server, String>> {
        let server = if url.scheme_str() == Some("https") { &self.https } else { &self.http };
        let server = server.as_ref()?;
        let (host, port) = host_and_port(url);
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let is_direct = is_localhost(&host)
            || host.ends_with(".discoverd")
            || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
            || self.exceptions.iter().any(|entry| is_exception(entry, &host, port));
        (!is_direct).then_some(server)
    }
}

/// Whether an entry of `NO_PROXY` matches: `*`, a CIDR block, or an address or a domain with its
/// subdomains, either with an optional port.
fn is_exception(entry: &str, host: &str, port: u16) -> bool {
    if entry == "*" || entry == host {
        return true;
    }
    if let Ok(network) = entry.parse::<IpNet>() {
        return host.parse::<IpAddr>().is_ok_and(|address| network.contains(&address));
    }
    let name = entry.strip_suffix(&format!(":{port}")).unwrap_or(entry);
    let name = name.trim_start_matches(['*', '.', '[']).trim_end_matches(['.', ']']);
    host.strip_suffix(name).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

impl Server {
    fn parse(url: &str) -> Option<Self> {
        let rest = match url.split_once("://") {
            Some((scheme, rest)) => scheme.eq_ignore_ascii_case("http").then_some(rest)?,
            None => url,
        };
        let (credentials, address) = match rest.rsplit_once('@') {
            Some((credentials, address)) => (Some(credentials), address),
            None => (None, rest),
        };
        let url: Uri = format!("http://{address}").parse().ok()?;
        let (host, port) = host_and_port(&url);
        let has_invalid_port = url.port().is_none() && url.authority()?.as_str() != url.host()?;
        if host.is_empty() || has_invalid_port {
            return None;
        }
        Some(Self { host: host.to_owned(), port, authorization: credentials.and_then(basic) })
    }

    /// Turns a connection to this proxy into a tunnel to the URL's server (RFC 9110, 9.3.6).
    pub(super) async fn tunnel(&self, stream: &mut TcpStream, url: &Uri) -> io::Result<()> {
        let target = format!("{}:{}", url.host().unwrap_or_default(), host_and_port(url).1);
        let agent = super::AGENT;
        let mut request =
            format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\nUser-Agent: {agent}\r\n");
        if let Some(value) = self.authorization.as_ref().and_then(|value| value.to_str().ok()) {
            request += &format!("Proxy-Authorization: {value}\r\n");
        }
        stream.write_all(format!("{request}\r\n").as_bytes()).await?;
        // One byte at a time, because what follows the head belongs to the tunnel.
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            if head.len() == MAX_HEAD {
                return Err(io::Error::other("the response to CONNECT is too long"));
            }
            head.push(stream.read_u8().await?);
        }
        let status = head.split(|byte| *byte == b' ' || *byte == b'\r').nth(1).unwrap_or_default();
        match http::StatusCode::from_bytes(status) {
            Ok(status) if status.is_success() => Ok(()),
            Ok(status) => Err(io::Error::other(format!("CONNECT {target} returned {status}"))),
            Err(_) => Err(io::Error::other("invalid response to CONNECT")),
        }
    }
}

/// The `Basic` credentials for the percent-encoded `USER:PASSWORD` of a URL.
fn basic(credentials: &str) -> Option<HeaderValue> {
    let mut decoded: Vec<u8> = percent_decode_str(credentials).collect();
    if !credentials.contains(':') {
        decoded.push(b':');
    }
    let encoded = base64::engine::general_purpose::STANDARD.encode(decoded);
    let mut value = HeaderValue::try_from(format!("Basic {encoded}")).ok()?;
    value.set_sensitive(true);
    Some(value)
}
