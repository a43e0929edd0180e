//! The controller's settings, read from the environment.

pub(crate) mod certificates;
pub(crate) mod former_domains;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use controller_api::{ClusterHost, Diagnosis};
use discoverd_api::Client as Discoverd;
use futures_util::future::BoxFuture;
use kit_auth::Keys;
use kit_pg::Settings;

pub use self::certificates::{CertificateSettings, CertificateSettingsError, Routers};

/// The port without `PORT`.
const DEFAULT_PORT: u16 = 3000;

/// The default of `HISTORY_DAYS`.
const DEFAULT_HISTORY_DAYS: u32 = 30;
/// The largest `HISTORY_DAYS`: ten years.
const MAX_HISTORY_DAYS: u32 = 3650;
/// The largest `MIN_UPTIME`, in seconds.
pub(crate) const MAX_MIN_UPTIME: u64 = 30;
/// The lock timeout of `pg_dump` covers only table locks, so a dump needs this limit too.
const DUMP_IDLE_TIMEOUT: Duration = Duration::from_secs(600);
const TIDY_INTERVAL: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const RESOLV_CONF: &str = "/etc/resolv.conf";

#[derive(Debug)]
pub struct Config {
    /// Where to listen; port 0 takes a free one.
    pub listen: SocketAddr,
    /// The cluster keys in `AUTH_KEY`. Those that were rotated or disabled give no access.
    pub keys: Keys,
    /// The keys of components and of build tokens. Without any, components use the cluster key.
    pub component_keys: Keys,
    /// The database's address and credentials.
    pub database: Settings,
    /// Each app gets a route below this domain; no route without it.
    pub default_route_domain: Option<String>,
    /// The domains that the cluster had before, whose names stay reserved.
    pub former_domains: Vec<String>,
    /// The certificates of the cluster's CA and of those of its former domains, as PEM.
    pub ca_cert: String,
    /// Where hosts and providers are found. Without it one-off jobs are refused.
    pub discoverd: Option<Discoverd>,
    /// The address to register in discoverd as service `controller`; none if the host registers it.
    pub advertise: Option<SocketAddr>,
    /// How long events, exited jobs and old deployments are kept.
    pub history: Duration,
    /// The time from the start to the first deletion of old rows.
    pub retention_delay: Duration,
    /// The time between the rounds that finish the deletion of database servers and repair their host names.
    pub tidy_interval: Duration,
    /// The ACME settings; `None` disables automatic certificates.
    pub certificates: Option<CertificateSettings>,
    /// The DNS server for route checks. Without it, their lookups fail.
    pub resolver: Option<SocketAddr>,
    /// How long a backup's dump job may write nothing before it is killed.
    pub dump_idle_timeout: Duration,
    /// How long a request waits for a host or provider whose details it can omit.
    pub probe_timeout: Duration,
    /// Without it, `GET /hosts` and `GET /doctor` fail.
    pub doctor: Option<Doctor>,
    /// What `/.well-known/status` shows.
    pub version: String,
}

pub(crate) type Check<T> = fn() -> BoxFuture<'static, T>;

/// The checks of `flynn-host doctor`. The executable supplies them, because they depend on all components.
#[derive(Clone, Copy, Debug)]
pub struct Doctor {
    pub hosts: Check<Vec<ClusterHost>>,
    pub diagnose: Check<Diagnosis>,
}

/// Why the environment is not a valid configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("AUTH_KEY must contain at least one key")]
    NoKey,
    #[error("invalid PORT {0:?}: expected a port number")]
    Port(String),
    #[error("invalid HISTORY_DAYS {0:?}: expected a number from 1 to {MAX_HISTORY_DAYS}")]
    History(String),
    #[error("invalid MIN_UPTIME {0:?}: expected a number of seconds from 1 to {MAX_MIN_UPTIME}")]
    MinUptime(String),
    #[error("invalid {name} {value:?}: expected an IP address")]
    Address { name: &'static str, value: String },
    #[error(transparent)]
    Certificates(#[from] CertificateSettingsError),
    #[error("invalid database settings")]
    Database(#[from] kit_pg::SettingsError),
    #[error("invalid DISCOVERD")]
    Discoverd(#[from] discoverd_api::DiscoverdError),
}

impl Config {
    /// The key for the worker's requests to the controller, and for requests to the blob store.
    pub fn own_key(&self) -> &str {
        self.component_keys.first().or(self.keys.first()).unwrap_or_default()
    }

    /// Reads the environment of the controller's job through `get`.
    pub fn from_env(get: impl Fn(&str) -> Option<String>) -> Result<Self, ConfigError> {
        let given = |name: &str| get(name).filter(|value| !value.is_empty());
        let keys = Keys::parse(&given("AUTH_KEY").unwrap_or_default());
        if keys.is_empty() {
            return Err(ConfigError::NoKey);
        }
        let port = match given("PORT") {
            Some(text) => text.parse().map_err(|_| ConfigError::Port(text))?,
            None => DEFAULT_PORT,
        };
        let address = |name: &'static str| -> Result<Option<IpAddr>, ConfigError> {
            let Some(value) = given(name) else { return Ok(None) };
            value.parse().map(Some).map_err(|_| ConfigError::Address { name, value })
        };
        let listen = address("LISTEN_IP")?.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let discoverd = match given("DISCOVERD").as_deref() {
            Some("none") | None => None,
            Some(servers) => Some(Discoverd::new(&discoverd_api::Servers::parse(servers))?),
        };
        let days = match given("HISTORY_DAYS") {
            Some(text) => text
                .parse()
                .ok()
                .filter(|days| (1..=MAX_HISTORY_DAYS).contains(days))
                .ok_or(ConfigError::History(text))?,
            None => DEFAULT_HISTORY_DAYS,
        };
        let external = address("EXTERNAL_IP")?;
        let registers_itself = given("REGISTER").is_some_and(|value| value == "true");
        let default_route_domain = given("DEFAULT_ROUTE_DOMAIN");
        let certificates = CertificateSettings::from_env(given, default_route_domain.as_deref())?;
        Ok(Self {
            listen: SocketAddr::new(listen, port),
            keys,
            component_keys: Keys::parse(&given("COMPONENT_KEY").unwrap_or_default())
                .with_build_keys(&given("BUILD_KEY").unwrap_or_default()),
            database: Settings::from_env(&get)?,
            default_route_domain,
            certificates,
            former_domains: former_domains::former(given, "DOMAIN"),
            ca_cert: former_domains::ca_bundle(given),
            discoverd,
            advertise: external.filter(|_| registers_itself).map(|ip| SocketAddr::new(ip, port)),
            history: Duration::from_secs(u64::from(days) * 24 * 3600),
            retention_delay: Duration::ZERO,
            tidy_interval: TIDY_INTERVAL,
            resolver: std::fs::read_to_string(RESOLV_CONF).ok().and_then(|it| name_server(&it)),
            dump_idle_timeout: DUMP_IDLE_TIMEOUT,
            probe_timeout: PROBE_TIMEOUT,
            doctor: None,
            version: given("FLYNN_VERSION").unwrap_or_else(|| "dev".to_owned()),
        })
    }
}

/// The first server in the text of a `resolv.conf`.
fn name_server(text: &str) -> Option<SocketAddr> {
    let ip = |line: &str| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok();
    text.lines().find_map(ip).map(|ip| SocketAddr::new(ip, 53))
}
