//! Connection settings and time limits. Debug output does not contain the password.

use std::time::Duration;

use tokio_postgres::NoTls;
use tokio_postgres::config::TargetSessionAttrs;

use crate::error::PgError;

/// Time limit for a connection to one address. After a failover the name has another one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for the acknowledgement of sent data, which detects a primary that has lost its
/// power.
const SILENCE: Duration = Duration::from_secs(6);
/// The server's time limit for the acknowledgement of a response. TCP sends no keepalives while it retransmits, so a
/// client that loses power in a transaction would otherwise keep its locks for 100 s or longer.
const CLIENT_SILENCE: Duration = Duration::from_secs(30);
/// Time limit for a statement, which the server enforces.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The address of a database, with user and password.
#[derive(Clone)]
pub struct Settings {
    config: tokio_postgres::Config,
}

/// Why settings cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The URL or connection string is invalid.
    #[error("the database URL is invalid")]
    Url(#[source] tokio_postgres::Error),
    /// Neither a URL nor a host is given.
    #[error("no database is configured: set DATABASE_URL or PGHOST")]
    Missing,
    /// `PGPORT` is not a port.
    #[error("invalid PGPORT {0:?}: expected a port number")]
    Port(String),
}

impl Settings {
    /// From `postgres://user:password@host:port/database` or a `key=value` string.
    ///
    /// # Errors If the text is invalid.
    pub fn from_url(url: &str) -> Result<Self, SettingsError> {
        url.parse().map(Self::new).map_err(SettingsError::Url)
    }

    /// From `DATABASE_URL`, else from `PGHOST`, `PGPORT`, `PGUSER`, `PGPASSWORD` and `PGDATABASE`, read
    /// through `get`.
    ///
    /// # Errors If no variable is set or one is invalid.
    pub fn from_env(get: impl Fn(&str) -> Option<String>) -> Result<Self, SettingsError> {
        let given = |key: &str| get(key).filter(|value| !value.is_empty());
        if let Some(url) = given("DATABASE_URL") {
            return Self::from_url(&url);
        }
        let mut config = tokio_postgres::Config::new();
        config.host(given("PGHOST").ok_or(SettingsError::Missing)?);
        if let Some(port) = given("PGPORT") {
            config.port(port.parse().map_err(|_| SettingsError::Port(port))?);
        }
        if let Some(user) = given("PGUSER") {
            config.user(user);
        }
        if let Some(password) = given("PGPASSWORD") {
            config.password(password);
        }
        if let Some(database) = given("PGDATABASE") {
            config.dbname(database);
        }
        Ok(Self::new(config))
    }

    fn new(mut config: tokio_postgres::Config) -> Self {
        // Compiling a query with many subqueries takes seconds, where running it takes milliseconds.
        let ours = format!(
            "-c jit=off -c statement_timeout={} -c tcp_user_timeout={}",
            STATEMENT_TIMEOUT.as_millis(),
            CLIENT_SILENCE.as_millis()
        );
        let options = match config.get_options() {
            Some(own) => format!("{own} {ours}"),
            None => ours,
        };
        config
            .options(options)
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_user_timeout(SILENCE)
            .keepalives_idle(SILENCE)
            // A standby accepts connections but refuses writes.
            .target_session_attrs(TargetSessionAttrs::ReadWrite);
        Self { config }
    }

    /// Selects another database on the same server.
    #[must_use]
    pub fn database(&self, name: &str) -> Self {
        let mut config = self.config.clone();
        config.dbname(name);
        Self { config }
    }

    /// Sets the name in `pg_stat_activity`.
    #[must_use]
    pub fn application(&self, name: &str) -> Self {
        let mut config = self.config.clone();
        config.application_name(name);
        Self { config }
    }

    /// A listener sends nothing, so only keepalives tell it that its server has lost power.
    pub(crate) fn for_listener(&self) -> Self {
        let mut settings = self.application("listener");
        settings.config.keepalives_idle(SILENCE / 2).keepalives_interval(SILENCE / 6);
        settings
    }

    pub(crate) fn config(&self) -> &tokio_postgres::Config {
        &self.config
    }

    /// Opens a connection outside of a pool. Returns it with its driver.
    pub(crate) async fn connect(&self) -> Result<(tokio_postgres::Client, Connection), PgError> {
        let connecting = self.config.connect(NoTls);
        match tokio::time::timeout(CONNECT_TIMEOUT * 3, connecting).await {
            Ok(connected) => Ok(connected?),
            Err(_) => Err(PgError::Timeout { what: "a connection" }),
        }
    }
}

pub(crate) type Connection =
    tokio_postgres::Connection<tokio_postgres::Socket, tokio_postgres::tls::NoTlsStream>;

impl std::fmt::Debug for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Settings")
            .field("hosts", &self.config.get_hosts())
            .field("database", &self.config.get_dbname())
            .field("user", &self.config.get_user())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_come_from_a_url_or_single_variables() {
        let read = |pairs: &[(&str, &str)]| {
            let pairs: Vec<_> = pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
            Settings::from_env(move |key| {
                pairs.iter().find(|(k, _)| k == key).map(|(_, value)| value.clone())
            })
        };
        let url = read(&[("DATABASE_URL", "postgres://u:secret@h:1/d"), ("PGHOST", "x")]).unwrap();
        let single = read(&[
            ("PGHOST", "h"),
            ("PGUSER", "u"),
            ("PGPASSWORD", "secret"),
            ("PGDATABASE", "d"),
        ]);
        for settings in [url, single.unwrap()] {
            let shown = format!("{settings:?}");
            assert!(shown.contains("\"h\"") && shown.contains("\"d\""), "{shown}");
            assert!(!shown.contains("secret"), "{shown}");
        }
        assert!(matches!(read(&[("PGHOST", "")]), Err(SettingsError::Missing)));
        assert!(matches!(
            read(&[("PGHOST", "h"), ("PGPORT", "x")]),
            Err(SettingsError::Port(port)) if port == "x"
        ));
        assert!(Settings::from_url("postgres://h:port/").is_err());
    }
}
