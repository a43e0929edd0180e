//! The router's configuration from arguments and environment, validated once, with all defaults.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;

use router_api::{Network, PrivateKeyPem};

use crate::limits::Limits;
use crate::sticky::CookieKey;

/// The router's configuration. Port 0 selects a free port.
#[derive(Clone, Debug)]
pub struct Config {
    /// Addresses for plain HTTP; the first has the default port. May be empty.
    pub http: Vec<SocketAddr>,
    /// Addresses for HTTPS; the first has the default port. May be empty.
    pub https: Vec<SocketAddr>,
    /// The router's own API.
    pub api: SocketAddr,
    /// The address that TCP routes listen on.
    pub tcp_ip: IpAddr,
    /// Ports reserved for TCP routes, so that no other program takes them.
    pub reserved_tcp_ports: Option<RangeInclusive<u16>>,
    /// Threads that serve HTTP, each with its own listeners.
    pub workers: usize,
    /// The directory for routes, certificates and the last known backends.
    pub data_dir: PathBuf,
    /// The key of sticky cookies, the same for all routers of the cluster.
    pub cookie_key: CookieKey,
    /// Whether connections may begin with a PROXY line; if there are trusted proxies, only theirs.
    pub proxy_protocol: bool,
    /// Proxies whose headers about their clients are forwarded to apps.
    pub trusted_proxies: Vec<Network>,
    /// The cluster's certificate, for routes without one.
    pub default_certificate: Option<KeyPairPem>,
    /// The cluster's former domains, with the certificates that their clients have pinned.
    pub former_certificates: Vec<(String, KeyPairPem)>,
    /// The URL of a custom page for status 503.
    pub error_page_url: Option<String>,
    /// The version shown on the status page.
    pub version: String,
    pub limits: Limits,
    /// The directory of the control group with the router's memory limit.
    pub cgroup: PathBuf,
}

/// A certificate chain and its key.
#[derive(Clone, Debug)]
pub struct KeyPairPem {
    /// The chain, leaf first.
    pub cert: String,
    pub key: PrivateKeyPem,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("COOKIE_KEY is not set: set it to 32 random bytes in base64, the same on all routers")]
    NoCookieKey,
    /// `COOKIE_KEY` is not base64 of 32 bytes.
    #[error("COOKIE_KEY is not the base64 of exactly 32 bytes")]
    BadCookieKey,
    /// HTTPS cannot be turned off.
    #[error("DEFAULT_HTTPS_PORT cannot be 0")]
    NoHttps,
    /// Certificate or key is missing.
    #[error("TLSCERT and TLSKEY must both be set: {0} is missing")]
    HalfKeyPair(&'static str),
    /// A value that does not parse.
    #[error("{name} is {value:?}, which is not a valid {wanted}")]
    Value {
        /// The flag or variable.
        name: String,
        /// What it was set to.
        value: String,
        /// The expected form of the value.
        wanted: &'static str,
    },
    #[error("CONTROLLER_KEY is not set: routes cannot be read without it")]
    NoControllerKey,
    /// The flag does not exist.
    #[error("unknown flag {0:?}")]
    UnknownFlag(String),
    /// A flag without its value.
    #[error("flag {0:?} needs a value")]
    MissingValue(String),
}

impl Config {
    /// Reads flags such as `-http-port 80` (one or two dashes, `=` or a blank) and environment variables. The
    /// default key pair is read from `TLSCERT` and `TLSKEY`.
    pub fn read(
        args: &[String],
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        let env = |name: &str| env(name).filter(|value| !value.is_empty());
        let flags = Flags::read(args)?;
        let ip: IpAddr = env("LISTEN_IP").map_or(Ok(Ipv4Addr::UNSPECIFIED.into()), |text| {
            value("LISTEN_IP", &text, "IP address")
        })?;
        let default_port = |name: &'static str, flag| {
            env(name).map_or(Ok(flag), |text| value(name, &text, "port"))
        };
        let http = default_port("DEFAULT_HTTP_PORT", flags.http_port)?;
        let https = default_port("DEFAULT_HTTPS_PORT", flags.https_port)?;
        if https == 0 {
            return Err(ConfigError::NoHttps);
        }
        let more = |name: &'static str| ports(name, env(name).as_deref().unwrap_or_default());
        let listen = |port| SocketAddr::new(ip, port);
        let http = (http != 0).then_some(http).into_iter().chain(more("ADDITIONAL_HTTP_PORTS")?);
        let https = std::iter::once(https).chain(more("ADDITIONAL_HTTPS_PORTS")?);
        let api_port = match (flags.api_port, env("PORT")) {
            (Some(port), _) => port,
            (None, Some(text)) => value("PORT", &text, "port")?,
            (None, None) => 5000,
        };
        let workers = env("ROUTER_WORKERS").map(|text| value("ROUTER_WORKERS", &text, "number"));
        Ok(Self {
            http: http.map(listen).collect(),
            https: https.map(listen).collect(),
            api: listen(api_port),
            tcp_ip: flags.tcp_ip.unwrap_or(ip),
            reserved_tcp_ports: Some(flags.tcp_range),
            workers: workers.transpose()?.unwrap_or_else(cores).max(1),
            data_dir: env("DATA_DIR").map_or_else(|| PathBuf::from("/data"), PathBuf::from),
            cookie_key: cookie_key(env("COOKIE_KEY").as_deref())?,
            proxy_protocol: env("PROXY_PROTOCOL").is_some_and(|text| text == "true"),
            trusted_proxies: networks(env("TRUSTED_PROXIES").as_deref().unwrap_or_default())?,
            default_certificate: key_pair(env("TLSCERT"), env("TLSKEY"))?,
            former_certificates: (1..=router_api::MAX_FORMER_DOMAINS)
                .filter_map(|n| {
                    let former = |name: &str| env(&format!("FORMER_{name}_{n}"));
                    let (cert, key) = (former("TLSCERT")?, PrivateKeyPem::new(&former("TLSKEY")?));
                    Some((former("DOMAIN")?, KeyPairPem { cert, key }))
                })
                .collect(),
            error_page_url: env("ERROR_503_PAGE_URL"),
            version: env("FLYNN_VERSION").unwrap_or_else(|| "dev".to_owned()),
            limits: Limits::for_this_process(),
            cgroup: "/sys/fs/cgroup".into(),
        })
    }
}

/// All flags, except those that name files.
struct Flags {
    http_port: u16,
    https_port: u16,
    api_port: Option<u16>,
    tcp_ip: Option<IpAddr>,
    tcp_range: RangeInclusive<u16>,
}

impl Flags {
    fn read(args: &[String]) -> Result<Self, ConfigError> {
        let mut flags = Self {
            http_port: 8080,
            https_port: 4433,
            api_port: None,
            tcp_ip: None,
            tcp_range: router_api::TCP_PORTS,
        };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let (name, inline) = match arg.split_once('=') {
                Some((name, text)) => (name, Some(text.to_owned())),
                None => (arg.as_str(), None),
            };
            let text = inline.or_else(|| args.next().cloned());
            let text = text.ok_or_else(|| ConfigError::MissingValue(arg.clone()))?;
            flags.set(name, &text)?;
        }
        Ok(flags)
    }

    fn set(&mut self, name: &str, text: &str) -> Result<(), ConfigError> {
        let port = || value(name, text, "port");
        match name.trim_start_matches('-') {
            "http-port" => self.http_port = port()?,
            "https-port" => self.https_port = port()?,
            "api-port" => self.api_port = Some(port()?),
            "tcp-ip" => self.tcp_ip = Some(value(name, text, "IP address")?),
            "tcp-range-start" => self.tcp_range = port()?..=*self.tcp_range.end(),
            "tcp-range-end" => self.tcp_range = *self.tcp_range.start()..=port()?,
            _ => return Err(ConfigError::UnknownFlag(name.to_owned())),
        }
        Ok(())
    }
}

fn value<T: FromStr>(name: &str, text: &str, wanted: &'static str) -> Result<T, ConfigError> {
    let wrong = |_| ConfigError::Value { name: name.to_owned(), value: text.to_owned(), wanted };
    text.trim().parse().map_err(wrong)
}

fn ports(name: &str, list: &str) -> Result<Vec<u16>, ConfigError> {
    let items = list.split(',').map(str::trim).filter(|item| !item.is_empty());
    items.map(|item| value(name, item, "port")).collect()
}

fn networks(list: &str) -> Result<Vec<Network>, ConfigError> {
    let items = list.split([',', ' ']).filter(|item| !item.is_empty());
    let wanted = "IP address or network such as 10.0.0.0/8";
    items.map(|item| value("TRUSTED_PROXIES", item, wanted)).collect()
}

fn cookie_key(text: Option<&str>) -> Result<CookieKey, ConfigError> {
    let text = text.ok_or(ConfigError::NoCookieKey)?;
    CookieKey::from_base64(text).ok_or(ConfigError::BadCookieKey)
}

fn key_pair(cert: Option<String>, key: Option<String>) -> Result<Option<KeyPairPem>, ConfigError> {
    match (cert, key) {
        (None, None) => Ok(None),
        (Some(cert), Some(key)) => Ok(Some(KeyPairPem { cert, key: PrivateKeyPem::new(&key) })),
        (None, Some(_)) => Err(ConfigError::HalfKeyPair("TLSCERT")),
        (Some(_), None) => Err(ConfigError::HalfKeyPair("TLSKEY")),
    }
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { http, https, api, workers, .. } = self;
        write!(f, "http {http:?}, https {https:?}, api {api}, {workers} workers")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";

    fn read(args: &[&str], vars: &[(&str, &str)]) -> Result<Config, ConfigError> {
        let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        Config::read(&args, &|name| {
            vars.iter().find(|(var, _)| *var == name).map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn the_documented_flags_and_variables_count() {
        let config = read(
            &[
                "-http-port",
                "80",
                "--https-port=443",
                "-tcp-range-start",
                "4000",
                "-tcp-range-end",
                "4010",
            ],
            &[
                ("COOKIE_KEY", KEY),
                ("LISTEN_IP", "10.0.0.7"),
                ("PORT", "5001"),
                ("PROXY_PROTOCOL", "true"),
                ("TRUSTED_PROXIES", "10.0.0.0/8, 192.0.2.7"),
                ("ADDITIONAL_HTTP_PORTS", "8080, 8081"),
                ("TLSCERT", ""),
            ],
        )
        .unwrap();
        let addrs = |ports: &[u16]| -> Vec<SocketAddr> {
            ports.iter().map(|port| SocketAddr::new("10.0.0.7".parse().unwrap(), *port)).collect()
        };
        assert_eq!(config.http, addrs(&[80, 8080, 8081]));
        assert_eq!(config.https, addrs(&[443]));
        assert_eq!(config.api, addrs(&[5001])[0]);
        assert_eq!(config.reserved_tcp_ports, Some(4000..=4010));
        assert_eq!(config.trusted_proxies.len(), 2);
        assert!(config.proxy_protocol && config.default_certificate.is_none());
        let plain_off = read(&[], &[("COOKIE_KEY", KEY), ("DEFAULT_HTTP_PORT", "0")]).unwrap();
        assert!(plain_off.http.is_empty());
    }

    #[test]
    fn invalid_settings_are_named() {
        for (args, vars, want) in [
            (&[][..], &[][..], "COOKIE_KEY is not set"),
            (&[], &[("COOKIE_KEY", "AAAA")], "exactly 32 bytes"),
            (&[], &[("COOKIE_KEY", KEY), ("DEFAULT_HTTPS_PORT", "0")], "DEFAULT_HTTPS_PORT"),
            (&[], &[("COOKIE_KEY", KEY), ("TLSCERT", "x")], "TLSKEY is missing"),
            (&["-http-port", "x"], &[("COOKIE_KEY", KEY)], "not a valid port"),
            (&["-http-port"], &[("COOKIE_KEY", KEY)], "needs a value"),
            (&["-x", "1"], &[("COOKIE_KEY", KEY)], "unknown flag"),
            (&[], &[("COOKIE_KEY", KEY), ("TRUSTED_PROXIES", "lb")], "such as 10.0.0.0/8"),
            (&[], &[("COOKIE_KEY", KEY), ("ADDITIONAL_HTTP_PORTS", "1,b")], "\"b\""),
        ] {
            let error = read(args, vars).unwrap_err().to_string();
            assert!(error.contains(want), "{error}");
        }
    }
}
