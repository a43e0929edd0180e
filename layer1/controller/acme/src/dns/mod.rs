//! TXT records for DNS challenges (dns-01), set through one of the built-in providers.

mod cloudflare;
mod lookup;
mod rfc2136;

use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use tokio::net::TcpStream;

use self::cloudflare::Cloudflare;
use self::lookup::Lookup;
use self::rfc2136::Rfc2136;
use crate::{Cause, OrderError};

type Result<T> = std::result::Result<T, OrderError>;

/// The time to live of a record, in seconds: the shortest that Cloudflare accepts.
const TTL: u32 = 60;
/// The value that [`DnsProvider::check`] writes. It is constant, so that each check removes an earlier one's leftover.
const CHECK_VALUE: &str = "flynn-check";

/// A connection in progress. Its error is a message for the operator.
pub type Connecting<'a> =
    Pin<Box<dyn Future<Output = std::result::Result<TcpStream, String>> + Send + 'a>>;

/// Opens connections to name servers, whose addresses come from users and from DNS.
pub trait Connect: fmt::Debug + Send + Sync {
    /// `address` is `HOST:PORT`.
    fn connect<'a>(&'a self, address: &'a str) -> Connecting<'a>;
}

/// What is the same for all clusters, and differs in tests.
#[derive(Clone, Debug)]
pub struct DnsEndpoints {
    /// The port of a zone's name servers.
    pub name_server_port: u16,
    pub cloudflare_api: String,
}

impl Default for DnsEndpoints {
    fn default() -> Self {
        let cloudflare_api = "https://api.cloudflare.com/client/v4".to_owned();
        Self { name_server_port: 53, cloudflare_api }
    }
}

/// How a provider reaches other servers.
#[derive(Debug)]
pub struct DnsNetwork {
    pub connect: Box<dyn Connect>,
    /// The recursive resolver, for names that the provider's server is not authoritative for.
    pub resolver: Option<SocketAddr>,
    pub proxy: kit_http::Proxy,
    pub endpoints: DnsEndpoints,
}

/// Where the CA looks for a domain's TXT records. Both names are in lowercase, without a final dot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordName {
    pub name: String,
    pub zone: String,
}

/// Write access to the operator's zones.
pub struct DnsProvider {
    api: Api,
    network: DnsNetwork,
}

enum Api {
    Rfc2136(Rfc2136),
    Cloudflare(Cloudflare),
}

impl fmt::Debug for DnsProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DnsProvider").finish_non_exhaustive()
    }
}

impl DnsProvider {
    /// `server` is `HOST[:PORT]`. `key` is the output of `tsig-keygen`, or `ALGORITHM:NAME:SECRET`.
    pub fn rfc2136(server: &str, key: &str, network: DnsNetwork) -> Result<Self> {
        Ok(Self { api: Api::Rfc2136(Rfc2136::new(server, key)?), network })
    }

    pub fn cloudflare(token: &str, network: DnsNetwork) -> Result<Self> {
        Ok(Self { api: Api::Cloudflare(Cloudflare::new(token, &network)?), network })
    }

    /// Follows the CNAME records of `_acme-challenge` below a domain or wildcard, and finds the target's zone.
    pub async fn locate(&self, domain: &str) -> Result<RecordName> {
        self.lookup().locate(&format!("_acme-challenge.{}", domain.trim_start_matches("*."))).await
    }

    /// Adds a TXT value beside those that the name has. It can be repeated.
    pub async fn add(&self, at: &RecordName, value: &str) -> Result<()> {
        match &self.api {
            Api::Rfc2136(server) => server.add(&self.network, at, value).await,
            Api::Cloudflare(api) => api.add(at, value).await,
        }
    }

    /// Removes only this TXT value, if it exists.
    pub async fn remove(&self, at: &RecordName, value: &str) -> Result<()> {
        match &self.api {
            Api::Rfc2136(server) => server.remove(&self.network, at, value).await,
            Api::Cloudflare(api) => api.remove(at, value).await,
        }
    }

    /// Waits until the zone's name servers have the values. Servers that the cluster cannot query are skipped. If that
    /// is all of them, this succeeds after `timeout`, since the CA may still reach them.
    pub async fn wait(&self, at: &RecordName, values: &[&str], timeout: Duration) -> Result<()> {
        self.lookup().wait(at, values, timeout).await
    }

    /// Proves that the credentials can add and remove the domain's challenge records.
    pub async fn check(&self, domain: &str) -> Result<()> {
        let at = self.locate(domain).await?;
        self.add(&at, CHECK_VALUE).await?;
        self.remove(&at, CHECK_VALUE).await
    }

    fn lookup(&self) -> Lookup<'_> {
        let primary = match &self.api {
            Api::Rfc2136(server) => Some(server.address.as_str()),
            Api::Cloudflare(_) => None,
        };
        Lookup { network: &self.network, primary }
    }
}

/// The CA has validated nothing at this point, so the next attempt may follow soon.
fn failed(text: impl Into<String>) -> OrderError {
    OrderError::new(Cause::Unreachable, text)
}
