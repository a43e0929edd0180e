//! The dashboard's configuration. It contains no credential.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use http::Uri;

#[derive(Clone, Debug)]
pub struct Config {
    pub listen: SocketAddr,
    pub controller_url: String,
    /// The public origin as browsers serialize it: lowercase, and without a default port or a trailing slash.
    pub origin: String,
    /// The origins below the cluster's former domains, whose forms keep working.
    pub former_origins: Vec<String>,
    /// The routers' ports, for links to apps.
    pub http_port: u16,
    pub https_port: u16,
    /// The time in which a small form must arrive. Large forms and webhooks get a multiple of it.
    pub form_timeout: Duration,
    /// The directory with the command-line clients and their checksums.
    pub clients: PathBuf,
    /// The directory with the manual's sources.
    pub manual: PathBuf,
}

/// An invalid environment variable.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("invalid {0} {1:?}: expected a number from 0 to 65535")]
    Port(&'static str, String),
    #[error("invalid DASHBOARD_URL {0:?}: expected https://HOST[:PORT]")]
    Url(String),
}

impl Config {
    /// From DASHBOARD_URL, PORT, CONTROLLER_URL, HTTP_PORT, HTTPS_PORT and MANUAL_DIR.
    pub fn from_env(get: impl Fn(&str) -> Option<String>) -> Result<Self, ConfigError> {
        let set = |name: &str| get(name).filter(|value| !value.is_empty());
        let port = |name, default: u16| match set(name) {
            Some(text) => text.parse().map_err(|_| ConfigError::Port(name, text)),
            None => Ok(default),
        };
        let url = set("DASHBOARD_URL").unwrap_or_default();
        Ok(Self {
            listen: SocketAddr::from((Ipv4Addr::UNSPECIFIED, port("PORT", 3000)?)),
            controller_url: set("CONTROLLER_URL")
                .unwrap_or_else(|| "http://controller.discoverd".to_owned()),
            origin: origin(&url).ok_or(ConfigError::Url(url))?,
            former_origins: (1..=controller_api::MAX_FORMER_DOMAINS)
                .filter(|n| set(&format!("FORMER_DOMAIN_{n}")).is_some())
                .filter_map(|n| origin(&set(&format!("FORMER_DASHBOARD_URL_{n}"))?))
                .collect(),
            http_port: port("HTTP_PORT", 80)?,
            https_port: port("HTTPS_PORT", 443)?,
            form_timeout: Duration::from_secs(10),
            clients: PathBuf::from("/usr/share/flynn/clients"),
            manual: set("MANUAL_DIR").as_deref().unwrap_or("/usr/share/flynn/manual").into(),
        })
    }

    /// The only origin that may send forms to this host, so that a former one has no say at the current one.
    pub fn origin_at(&self, host: &str) -> &str {
        let is_at_host = |it: &&String| it.split_once("://").is_some_and(|(_, own)| own == host);
        self.former_origins.iter().find(is_at_host).unwrap_or(&self.origin)
    }
}

pub fn origin(url: &str) -> Option<String> {
    let url: Uri = url.to_ascii_lowercase().parse().ok()?;
    let (scheme, host) = (url.scheme_str()?, url.host()?);
    let default_port = match scheme {
        "https" => 443,
        "http" => 80,
        _ => return None,
    };
    (url.path() == "/").then(|| match url.port_u16().filter(|port| *port != default_port) {
        Some(port) => format!("{scheme}://{host}:{port}"),
        None => format!("{scheme}://{host}"),
    })
}
