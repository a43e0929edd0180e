//! Reads the settings of the servers from their environment.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use appliance_api::VERSION_VARIABLE;
use appliance_api::limits::{CONNECTIONS_VARIABLE, FIXED_CONNECTIONS};
use appliance_api::settings::{POSTGRES, SettingError};
use appliance_driver::Tuning;
use appliance_provider::{ConfigError, Env};
use kit_backup::age::{Identity, KeyError};
use kit_storage::{Storage, StorageError};

use crate::provision::{self, Connection, Secret};
use crate::{backup, peer};

const DATABASE_PORT: u16 = 5432;
const API_PORT: u16 = 3000;
const SERVICE: &str = "postgres";
const BACKUP_KEEP_DAYS: (&str, u16) = controller_api::CONTINUOUS_BACKUP_KEEP_DAYS;
const ARCHIVE_INTERVAL: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// What is wrong with the environment.
#[derive(Debug, thiserror::Error)]
pub enum EnvironmentError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Variable(#[from] ConfigError),
    #[error(transparent)]
    Setting(#[from] SettingError),
    #[error("cannot read BACKUP_KEYS")]
    Keys(#[from] KeyError),
    #[error(transparent)]
    Discoverd(#[from] discoverd_api::DiscoverdError),
    #[error("cannot create the controller's client")]
    Controller(#[from] kit_http::ClientError),
}

/// A client that sends the first of the comma-separated keys.
fn controller(keys: &str) -> Result<controller_api::Client, EnvironmentError> {
    let resolver = discoverd_api::DiscoverdResolver::new(discoverd_api::Client::from_env()?);
    let http = kit_http::Client::builder("http://controller.discoverd")
        .key(kit_auth::Keys::parse(keys).first().unwrap_or_default())
        .resolver(std::sync::Arc::new(resolver))
        .retry_for(Duration::from_secs(30))
        .build()?;
    Ok(controller_api::Client::from_http(http))
}

fn connection(
    env: &Env<impl Fn(&str) -> Option<String>>,
    service: &str,
) -> Result<Connection, ConfigError> {
    Ok(Connection {
        host: env.optional("PGHOST").unwrap_or_else(|| format!("leader.{service}.discoverd")),
        port: env.number("PGPORT", DATABASE_PORT)?,
        user: env.optional("PGUSER").unwrap_or_else(|| "flynn".to_owned()),
        password: Secret(env.required("PGPASSWORD")?),
    })
}

fn team_version(env: &Env<impl Fn(&str) -> Option<String>>) -> Result<Option<u32>, ConfigError> {
    Ok(Some(env.number(VERSION_VARIABLE, 0)?.into()).filter(|version| *version > 0))
}

impl peer::Config {
    /// Reads FLYNN_POSTGRES, EXTERNAL_IP, PGPASSWORD, PORT, HTTP_PORT, DATABASE_VERSION, DATABASE_SETTINGS and the job's identity.
    pub fn from_env(get: impl Fn(&str) -> Option<String>) -> Result<Self, EnvironmentError> {
        let env = Env(get);
        let port = env.number("PORT", DATABASE_PORT)?;
        let http = env.number("HTTP_PORT", port.saturating_add(1))?;
        Ok(Self {
            service: env.optional("FLYNN_POSTGRES").unwrap_or_else(|| SERVICE.to_owned()),
            port,
            http: SocketAddr::from((Ipv4Addr::UNSPECIFIED, http)),
            external_ip: env.required("EXTERNAL_IP")?,
            volume: PathBuf::from("/data"),
            socket_dir: PathBuf::from("/run/postgresql"),
            account: None,
            password: Secret(env.required("PGPASSWORD")?),
            trust_extensions: true,
            team_version: team_version(&env)?,
            tuning: Tuning::from_env(&env.0, POSTGRES)?,
            meta: env.job_meta(),
            version: "dev".to_owned(),
        })
    }
}

impl provision::Config {
    /// Reads PORT, FLYNN_POSTGRES, PGHOST, PGPORT, PGUSER, PGPASSWORD, APP_CONNECTIONS, DATABASE_VERSION and KEEP_REMOVED_DAYS.
    pub fn from_env(get: impl Fn(&str) -> Option<String>) -> Result<Self, EnvironmentError> {
        let env = Env(get);
        let service = env.optional("FLYNN_POSTGRES").unwrap_or_else(|| SERVICE.to_owned());
        Ok(Self {
            api: appliance_provider::Config::from_env(&env.0)?,
            connection: connection(&env, &service)?,
            service,
            app_connections: env
                .optional(CONNECTIONS_VARIABLE)
                .and(Some(env.number(CONNECTIONS_VARIABLE, FIXED_CONNECTIONS)?)),
            is_team_server: team_version(&env)?.is_some(),
        })
    }
}

impl backup::Config {
    /// Reads PORT, PGHOST, PGPORT, PGUSER, PGPASSWORD, BACKUP_TO, BACKUP_KEEP_DAYS, BACKUP_KEYS, CONTROLLER_KEY and the
    /// credentials of a bucket.
    pub fn from_env(get: impl Fn(&str) -> Option<String>) -> Result<Self, EnvironmentError> {
        let env = Env(get);
        let keys = env.optional("BACKUP_KEYS").unwrap_or_default();
        Ok(Self {
            listen: SocketAddr::from((Ipv4Addr::UNSPECIFIED, env.number("PORT", API_PORT)?)),
            connection: connection(&env, SERVICE)?,
            controller: env.optional("CONTROLLER_KEY").map(|keys| controller(&keys)).transpose()?,
            keys: keys.split_whitespace().map(str::parse::<Identity>).collect::<Result<_, _>>()?,
            storage: Storage::new(&env.required("BACKUP_TO")?, Path::new("/"), &env.0)?,
            work_dir: PathBuf::from("/data"),
            keep: DAY * u32::from(env.number(BACKUP_KEEP_DAYS.0, BACKUP_KEEP_DAYS.1)?),
            base_interval: DAY,
            archive_interval: ARCHIVE_INTERVAL,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup(pairs: &'static [(&str, &str)]) -> impl Fn(&str) -> Option<String> {
        |name| pairs.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
    }

    #[test]
    fn a_peer_needs_its_address_and_the_password() {
        let config = peer::Config::from_env(lookup(&[
            ("EXTERNAL_IP", "100.100.1.2"),
            ("PGPASSWORD", "secret"),
            ("PORT", "5432"),
            ("FLYNN_JOB_ID", "host1-x"),
        ]));
        let config = config.unwrap();
        assert_eq!(
            (config.port, config.http.port(), config.service.as_str()),
            (5432, 5433, "postgres")
        );
        assert_eq!(config.meta, [("FLYNN_JOB_ID".to_owned(), "host1-x".to_owned())]);
        let error = peer::Config::from_env(lookup(&[("EXTERNAL_IP", "x")])).unwrap_err();
        assert_eq!(error.to_string(), "PGPASSWORD is not set");
        let unsafe_setting = lookup(&[
            ("EXTERNAL_IP", "x"),
            ("PGPASSWORD", "secret"),
            ("DATABASE_SETTINGS", r#"{"fsync": "off"}"#),
        ]);
        assert!(matches!(
            peer::Config::from_env(unsafe_setting),
            Err(EnvironmentError::Setting(_))
        ));
    }

    #[test]
    fn the_provisioner_finds_the_primary_by_name() {
        let config = provision::Config::from_env(lookup(&[("PGPASSWORD", "secret")])).unwrap();
        assert_eq!(config.connection.host, "leader.postgres.discoverd");
        let team = lookup(&[("PGPASSWORD", "secret"), ("DATABASE_VERSION", "15")]);
        assert!(
            provision::Config::from_env(team).unwrap().is_team_server && !config.is_team_server
        );
        let bad = lookup(&[("PGPASSWORD", "secret"), ("PORT", "x")]);
        let error = provision::Config::from_env(bad).unwrap_err();
        assert_eq!(error.to_string(), "PORT=\"x\" is not a number from 0 to 65535");
    }
}
