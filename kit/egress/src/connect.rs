//! Resolves a name, filters its addresses and connects to one of those that passed.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::url::UNENCODED;
use crate::{Error, Policy, Refusal, Tls, Url};

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit for one address, and the number of addresses that are tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ADDRESSES: usize = 4;
const KEEPALIVE: Duration = Duration::from_secs(30);

/// The result of [`Resolver::lookup`].
pub type Lookup<'a> = Pin<Box<dyn Future<Output = io::Result<Vec<IpAddr>>> + Send + 'a>>;

/// Name resolution, which tests replace.
pub trait Resolver: Send + Sync + fmt::Debug {
    fn lookup<'a>(&'a self, name: &'a str) -> Lookup<'a>;
}

#[derive(Debug)]
struct SystemResolver;

impl Resolver for SystemResolver {
    fn lookup<'a>(&'a self, name: &'a str) -> Lookup<'a> {
        Box::pin(async move {
            Ok(tokio::net::lookup_host((name, 0)).await?.map(|addr| addr.ip()).collect())
        })
    }
}

/// Opens the connections that a policy permits. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Egress {
    policy: Arc<Policy>,
    resolver: Arc<dyn Resolver>,
}

impl Egress {
    pub fn new(policy: Policy) -> Self {
        Self { policy: Arc::new(policy), resolver: Arc::new(SystemResolver) }
    }

    #[must_use]
    pub fn with_resolver(self, resolver: Arc<dyn Resolver>) -> Self {
        Self { resolver, ..self }
    }

    /// Checks a new URL without connecting, so that its user learns of a mistake at once. A name
    /// that does not resolve is an error too.
    pub async fn check(&self, url: &Url) -> Result<(), Error> {
        // In `https://USER:12/34@HOST`, the credentials are parsed as the host. They must not be resolved or shown.
        let may_be_credentials = url.path_and_query().as_str().contains('@');
        if may_be_credentials && !url.host().contains(['.', ':']) {
            return Err(UNENCODED);
        }
        match self.addresses(url).await {
            Err(Error::Resolve { .. }) if may_be_credentials => Err(Error::Url(
                "its host cannot be resolved, or '/' or '?' in its credentials is not percent-encoded",
            )),
            result => result.map(drop),
        }
    }

    /// Opens a TCP connection to the URL's host and port, within 30 seconds.
    pub async fn connect(&self, url: &Url) -> Result<TcpStream, Error> {
        for addr in self.addresses(url).await?.into_iter().take(MAX_ADDRESSES) {
            match timeout(CONNECT_TIMEOUT, dial(addr)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => tracing::debug!(%addr, %error, "cannot connect"),
                Err(_) => tracing::debug!(%addr, "connection timed out"),
            }
        }
        Err(Error::Connect { host: url.host().to_owned(), port: url.port() })
    }

    /// Like [`Tls::new`]. Without `ca`, the cluster's CA is trusted too for names below its domain.
    pub fn tls(&self, url: &Url, ca: Option<&str>) -> Result<Tls, Error> {
        if ca.is_none() && !self.policy.ca.is_empty() && self.policy.is_below_domain(url.host()) {
            return Tls::system_and(&self.policy.ca);
        }
        Tls::new(ca)
    }

    /// The permitted addresses of the URL: at least one.
    async fn addresses(&self, url: &Url) -> Result<Vec<SocketAddr>, Error> {
        let (host, port) = (url.host(), url.port());
        let refused = |reason| Error::Refused { host: host.to_owned(), port, reason };
        let top_level = host.rsplit('.').next();
        if top_level == Some("discoverd") {
            return Err(refused(Refusal::Cluster));
        }
        let found = if let Ok(ip) = host.parse::<IpAddr>() {
            vec![ip]
        } else if top_level == Some("localhost") {
            vec![Ipv4Addr::LOCALHOST.into()]
        } else {
            let found = timeout(RESOLVE_TIMEOUT, self.resolver.lookup(host)).await;
            found.ok().and_then(Result::ok).unwrap_or_default()
        };
        let check = |addr: SocketAddr| self.policy.check(addr, is_local(addr.ip()));
        let mut permitted = Vec::new();
        let mut error = Error::Resolve { host: host.to_owned() };
        for addr in found.into_iter().map(|ip| SocketAddr::new(ip.to_canonical(), port)) {
            match check(addr) {
                Ok(()) => permitted.push(addr),
                Err(reason) => error = refused(reason),
            }
        }
        if permitted.is_empty() {
            permitted = self.policy.routers(host, port);
            permitted.retain(|addr| check(*addr).is_ok());
        }
        if permitted.is_empty() { Err(error) } else { Ok(permitted) }
    }
}

async fn dial(addr: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(addr).await?;
    stream.set_nodelay(true)?;
    let keepalive = socket2::TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    socket2::SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
    Ok(stream)
}

/// Whether this machine has the address. No packet is sent.
///
/// Only a local address can be bound, unless `ip_nonlocal_bind` is set. With that setting, an
/// address is local if the kernel chooses it as the source for itself.
fn is_local(ip: IpAddr) -> bool {
    let (family, any) = match ip {
        IpAddr::V4(_) => ("ipv4", IpAddr::from(Ipv4Addr::UNSPECIFIED)),
        IpAddr::V6(_) => ("ipv6", IpAddr::from(Ipv6Addr::UNSPECIFIED)),
    };
    if UdpSocket::bind((ip, 0)).is_err() {
        return false;
    }
    let setting = std::fs::read_to_string(format!("/proc/sys/net/{family}/ip_nonlocal_bind"));
    if !setting.is_ok_and(|value| value.trim() == "1") {
        return true;
    }
    let source = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((ip, 9))?;
        socket.local_addr()
    });
    source.is_ok_and(|source| source.ip() == ip)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Fixed(&'static [&'static str]);

    impl Resolver for Fixed {
        fn lookup<'a>(&'a self, _: &'a str) -> Lookup<'a> {
            Box::pin(async { Ok(self.0.iter().map(|ip| ip.parse().unwrap()).collect()) })
        }
    }

    #[tokio::test]
    async fn credentials_that_look_like_a_host_are_not_shown() {
        for (url, found, want) in [
            ("https://secret/x@a.test", &["198.51.100.7"][..], Some("%2F")),
            ("https://u:p@secret?x@a.test", &["198.51.100.7"], Some("%3F")),
            ("https://my.secret:12/34@a.test", &[], Some("not percent-encoded")),
            ("https://a.test/hook/one@two", &["198.51.100.7"], None),
        ] {
            let egress = Egress::new(Policy::default()).with_resolver(Arc::new(Fixed(found)));
            let error = egress.check(&url.parse().unwrap()).await.err().map(|it| it.to_string());
            assert_eq!(error.is_some(), want.is_some(), "{url}: {error:?}");
            let error = error.unwrap_or_default();
            assert!(
                error.contains(want.unwrap_or_default()) && !error.contains("secret"),
                "{error}"
            );
        }
    }

    #[tokio::test]
    async fn only_permitted_addresses_of_a_name_remain() {
        let policy = Policy {
            hosts: ["10.200.0.1".parse().unwrap()].into(),
            router_ports: [443].into(),
            domain: "flynn.test".to_owned(),
            ..Policy::default()
        };
        let private = "is not allowed: it is in a private network";
        let cases: [(&str, &'static [&'static str], Result<&str, &str>); 10] = [
            ("https://a.test", &["127.0.0.1", "198.51.100.7", "10.1.1.1"], Ok("198.51.100.7:443")),
            ("https://a.test", &["::ffff:198.51.100.7"], Ok("198.51.100.7:443")),
            ("https://a.test", &["10.1.1.1"], Err(private)),
            ("https://a.test", &[], Err("cannot resolve a.test")),
            ("https://x.DISCOVERD.", &["198.51.100.7"], Err("inside the cluster")),
            ("https://x.localhost", &["198.51.100.7"], Err("loopback")),
            ("https://app.flynn.test", &["127.0.0.1"], Ok("10.200.0.1:443")),
            ("https://app.flynn.test", &["198.51.100.7"], Ok("198.51.100.7:443")),
            ("https://app.flynn.test:22", &["10.200.0.1"], Err("inside the cluster")),
            ("https://notflynn.test", &["10.1.1.1"], Err(private)),
        ];
        for (url, found, expected) in cases {
            let egress = Egress::new(policy.clone()).with_resolver(Arc::new(Fixed(found)));
            match (egress.addresses(&url.parse().unwrap()).await, expected) {
                (Ok(addrs), Ok(addr)) => assert_eq!(addrs, [addr.parse().unwrap()], "{url}"),
                (Err(error), Err(part)) => {
                    let text = error.to_string();
                    assert!(text.contains(part) && !text.contains("10."), "{url}: {text}");
                }
                (result, _) => panic!("{url}: {result:?}"),
            }
        }
        assert!(is_local(Ipv4Addr::LOCALHOST.into()));
    }
}
