//! The settings of an aggregator, and the environment variables that they come from.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

/// The service in which aggregators register, unless SERVICE_NAME is set.
pub const DEFAULT_SERVICE: &str = logaggregator_api::SERVICE;

/// Most memory for buffered lines. When it is used up, the app with the most lines loses its oldest ones.
const MAX_BYTES: usize = 256 << 20;

const HTTP_PORT: u16 = 5000;
const SYSLOG_PORT: u16 = 3000;

/// The validated settings of an aggregator.
#[derive(Clone, Debug)]
pub struct Config {
    /// The address of the HTTP API.
    pub http: SocketAddr,
    /// The address to which hosts send lines.
    pub syslog: SocketAddr,
    /// Most memory for buffered lines, in bytes.
    pub max_bytes: usize,
    /// The version shown on the status page.
    pub version: String,
    /// How hosts and other aggregators find this one; `None` for one that is not registered.
    pub registration: Option<Registration>,
    /// Used only with a registration, since hosts and routers are found in discoverd.
    pub metrics: MetricsConfig,
}

/// The settings of the metrics collection.
#[derive(Clone)]
pub struct MetricsConfig {
    /// The time between two samples of the history.
    pub interval: Duration,
    /// The component key. Without it, metrics are not saved.
    pub key: Option<String>,
    pub blobstore_url: String,
    pub controller_url: String,
}

impl Default for MetricsConfig {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(15),
            key: None,
            blobstore_url: "http://blobstore.discoverd".to_owned(),
            controller_url: "http://controller.discoverd".to_owned(),
        }
    }
}

/// Leaves out the key.
impl std::fmt::Debug for MetricsConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MetricsConfig").field("interval", &self.interval).finish_non_exhaustive()
    }
}

/// The registration of an aggregator in discoverd.
#[derive(Clone, Debug)]
pub struct Registration {
    /// The client of the discoverd that it registers in.
    pub discoverd: discoverd_api::Client,
    pub service: String,
    /// The address at which hosts and other aggregators reach this one.
    pub address: IpAddr,
}

/// What is wrong with the environment.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A port is not a number from 0 to 65535.
    #[error("invalid {name} {value:?}: expected a port from 0 to 65535")]
    Port { name: &'static str, value: String },
    /// EXTERNAL_IP is missing or not an address.
    #[error(
        "EXTERNAL_IP={0:?} is not an IP address: set it, or set DISCOVERD=none to run standalone"
    )]
    Address(String),
    /// DISCOVERD contains no valid server.
    #[error("invalid DISCOVERD")]
    Discoverd(#[from] discoverd_api::DiscoverdError),
}

impl Config {
    /// Reads the settings from the variables PORT_0 (HTTP, 5000), PORT_1 (syslog, 3000), SERVICE_NAME,
    /// EXTERNAL_IP, DISCOVERD and CONTROLLER_KEY (the first key of the list).
    pub fn from_env(env: impl Fn(&str) -> Option<String>) -> Result<Self, ConfigError> {
        let set = |name: &str| env(name).filter(|value| !value.is_empty());
        let listen = |name: &'static str, default: u16| {
            let value = set(name).unwrap_or_else(|| default.to_string());
            let port: u16 = value.parse().map_err(|_| ConfigError::Port { name, value })?;
            Ok::<_, ConfigError>(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)))
        };
        let discoverd = set("DISCOVERD").unwrap_or_default();
        let registration = if discoverd == "none" {
            None
        } else {
            let address = set("EXTERNAL_IP").unwrap_or_default();
            let address = address.parse().map_err(|_| ConfigError::Address(address))?;
            let discoverd = discoverd_api::Client::new(&discoverd_api::Servers::parse(&discoverd))?;
            let service = set("SERVICE_NAME").unwrap_or_else(|| DEFAULT_SERVICE.to_owned());
            Some(Registration { discoverd, service, address })
        };
        let keys = set("CONTROLLER_KEY");
        let key = keys.and_then(|keys| Some(keys.split(',').next()?.trim().to_owned()));
        Ok(Self {
            http: listen("PORT_0", HTTP_PORT)?,
            syslog: listen("PORT_1", SYSLOG_PORT)?,
            max_bytes: MAX_BYTES,
            version: "dev".to_owned(),
            registration,
            metrics: MetricsConfig { key, ..MetricsConfig::default() },
        })
    }

    /// The settings of an aggregator on loopback, with free ports and without a registration.
    pub fn alone() -> Self {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let version = "dev".to_owned();
        Self {
            http: any,
            syslog: any,
            max_bytes: MAX_BYTES,
            version,
            registration: None,
            metrics: MetricsConfig::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(env: &[(&str, &str)]) -> Result<Config, String> {
        let find =
            |name: &str| env.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).into());
        Config::from_env(find).map_err(|error| error.to_string())
    }

    #[test]
    fn the_environment_is_read_with_its_defaults() {
        let one = config(&[("DISCOVERD", "none")]).unwrap();
        assert_eq!((one.http.port(), one.syslog.port()), (5000, 3000));
        assert!(one.registration.is_none());
        let two =
            config(&[("PORT_0", "80"), ("PORT_1", "514"), ("EXTERNAL_IP", "192.0.2.1")]).unwrap();
        assert_eq!((two.http.port(), two.syslog.port()), (80, 514));
        let registration = two.registration.unwrap();
        assert_eq!(
            (registration.service.as_str(), registration.address.to_string().as_str()),
            ("logaggregator", "192.0.2.1")
        );
    }

    #[test]
    fn invalid_values_are_explained() {
        let error = config(&[("PORT_0", "x"), ("DISCOVERD", "none")]).unwrap_err();
        assert_eq!(error, "invalid PORT_0 \"x\": expected a port from 0 to 65535");
        let error = config(&[]).unwrap_err();
        assert_eq!(
            error,
            "EXTERNAL_IP=\"\" is not an IP address: set it, or set DISCOVERD=none to run standalone"
        );
    }
}
