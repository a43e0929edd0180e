//! The address of an etcd cluster, and the credentials for it.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use http::uri::Authority;
use kit_tls::{Identity, TlsError};
use rustls::ClientConfig;
use rustls::sign::SingleCertAndKey;

const DEFAULT_PORT: u16 = 2379;

/// A password and PEM texts. With a CA, connections use TLS.
#[derive(Clone, Default)]
pub struct Credentials {
    pub password: Option<String>,
    pub ca: Option<String>,
    pub cert: Option<String>,
    pub key: Option<String>,
}

/// Validated settings. They are displayed as their URL, which contains no secret.
#[derive(Clone)]
pub struct Settings {
    url: String,
    /// Host and port of each member. Never empty.
    pub(crate) endpoints: Vec<(String, u16)>,
    /// Without the final slash.
    pub(crate) prefix: String,
    /// The name and the password of the etcd user.
    pub(crate) user: Option<(String, String)>,
    pub(crate) tls: Option<Arc<ClientConfig>>,
}

/// Why settings are invalid. No message repeats the URL, which may contain a password.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("invalid store URL: {0}; expected etcd://[USER@]HOST[:PORT][,HOST[:PORT]…]/PREFIX")]
    Url(&'static str),
    #[error(
        "the store URL must not contain a password, because other users can read command lines"
    )]
    PasswordInUrl,
    #[error("{given} was given without {missing}")]
    Incomplete { given: &'static str, missing: &'static str },
    #[error("cannot use the store's {what}")]
    Tls { what: &'static str, source: TlsError },
}

impl Credentials {
    /// Reads the variables `NAME_PASSWORD`, `NAME_CA`, `NAME_CERT` and `NAME_KEY`.
    pub fn from_env(name: &str, env: impl Fn(&str) -> Option<String>) -> Self {
        let get = |suffix: &str| env(&format!("{name}_{suffix}")).filter(|text| !text.is_empty());
        Self { password: get("PASSWORD"), ca: get("CA"), cert: get("CERT"), key: get("KEY") }
    }

    /// The variables that [`from_env`](Self::from_env) reads.
    pub fn into_env(self, name: &str) -> impl Iterator<Item = (String, String)> {
        let Self { password, ca, cert, key } = self;
        let all = [("PASSWORD", password), ("CA", ca), ("CERT", cert), ("KEY", key)];
        all.into_iter().filter_map(move |(suffix, text)| Some((format!("{name}_{suffix}"), text?)))
    }

    fn tls(&self) -> Result<Option<Arc<ClientConfig>>, SettingsError> {
        const CERT: &str = "a client certificate";
        let invalid = |what| move |source| SettingsError::Tls { what, source };
        let identity = match (&self.cert, &self.key) {
            (Some(cert), Some(key)) => {
                Some(Identity::from_pem(cert, key).map_err(invalid("client certificate"))?)
            }
            (Some(_), None) => return Err(incomplete(CERT, "its key")),
            (None, Some(_)) => return Err(incomplete("a key", CERT)),
            (None, None) => None,
        };
        let Some(ca) = &self.ca else {
            return identity.map_or(Ok(None), |_| Err(incomplete(CERT, "the CA of etcd")));
        };
        let mut config = kit_tls::client_config(kit_tls::roots(ca).map_err(invalid("CA"))?);
        if let Some(identity) = identity {
            let resolver = SingleCertAndKey::from(identity.certified_key());
            Arc::make_mut(&mut config).client_auth_cert_resolver = Arc::new(resolver);
        }
        Ok(Some(config))
    }
}

impl Settings {
    /// Parses `etcd://[USER@]HOST[:PORT][,HOST[:PORT]…]/PREFIX`.
    pub fn new(url: &str, credentials: &Credentials) -> Result<Self, SettingsError> {
        let rest = url.strip_prefix("etcd://").ok_or(SettingsError::Url("unknown scheme"))?;
        let (user, rest) = match rest.rsplit_once('@') {
            Some((user, _)) if user.contains(':') => return Err(SettingsError::PasswordInUrl),
            Some(("", _)) => return Err(SettingsError::Url("the user is empty")),
            Some((user, rest)) => (Some(user), rest),
            None => (None, rest),
        };
        let (hosts, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let prefix = prefix.trim_end_matches('/');
        if prefix.is_empty() {
            return Err(SettingsError::Url("the key prefix is missing"));
        }
        if !prefix.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte)) {
            return Err(SettingsError::Url("a prefix consists of letters, digits and / - _ ."));
        }
        let endpoints = hosts.split(',').map(endpoint).collect::<Option<_>>();
        let endpoints = endpoints.ok_or(SettingsError::Url("an endpoint is not HOST[:PORT]"))?;
        let user = match (user, &credentials.password) {
            (Some(name), Some(password)) => Some((name.to_owned(), password.clone())),
            (Some(_), None) => return Err(incomplete("a user", "a password")),
            (None, Some(_)) => return Err(incomplete("a password", "a user in the store URL")),
            (None, None) => None,
        };
        let (url, prefix) = (url.to_owned(), format!("/{prefix}"));
        Ok(Self { url, endpoints, prefix, user, tls: credentials.tls()? })
    }

    /// The beginning of all keys, such as `/flynn/`.
    pub fn prefix(&self) -> String {
        format!("{}/", self.prefix)
    }

    /// Whether connections need DNS.
    pub fn has_host_names(&self) -> bool {
        self.endpoints.iter().any(|(host, _)| ip(host).is_none())
    }
}

fn ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

fn endpoint(text: &str) -> Option<(String, u16)> {
    let authority: Authority = text.parse().ok()?;
    let host = authority.host();
    let port = if host == text { DEFAULT_PORT } else { authority.port_u16()? };
    (!host.is_empty() && port != 0).then(|| (host.to_owned(), port))
}

fn incomplete(given: &'static str, missing: &'static str) -> SettingsError {
    SettingsError::Incomplete { given, missing }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings").field("url", &self.url).finish_non_exhaustive()
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}
