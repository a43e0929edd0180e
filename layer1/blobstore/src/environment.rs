//! The environment of a blobstore's job, read into settings.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use kit_auth::Keys;
use kit_pg::{Settings, SettingsError};

use crate::contents::Backend;
use crate::hosts::HostAddresses;
use crate::server::Config;

const PORT: u16 = 3001;
const CONTROLLER: &str = "http://controller.discoverd";
/// The largest file: a slug or layer of a very large app.
const MAX_SIZE: u64 = 16 << 30;

/// What is wrong with the environment.
#[derive(Debug, thiserror::Error)]
pub enum EnvironmentError {
    #[error("invalid PORT {0:?}: expected a number from 0 to 65535")]
    Port(String),
    #[error("invalid DEFAULT_BACKEND {0:?}: expected postgres or fs")]
    Backend(String),
    #[error("invalid database settings")]
    Database(#[from] SettingsError),
}

impl Config {
    /// From PORT, DATABASE_URL or PG*, DEFAULT_BACKEND, BLOBSTORE_DIR, CONTROLLER_KEY, BUILD_KEY and CONTROLLER_URL.
    pub fn from_env(get: impl Fn(&str) -> Option<String>) -> Result<Self, EnvironmentError> {
        let set = |name: &str| get(name).filter(|value| !value.is_empty());
        let port = match set("PORT") {
            Some(port) => port.parse().map_err(|_| EnvironmentError::Port(port))?,
            None => PORT,
        };
        let backend = match set("DEFAULT_BACKEND").as_deref() {
            None | Some("postgres") => Backend::Postgres,
            Some("fs") => Backend::Fs,
            Some(other) => return Err(EnvironmentError::Backend(other.to_owned())),
        };
        let directory = set("BLOBSTORE_DIR").map(PathBuf::from);
        let default = || (backend == Backend::Fs).then(|| PathBuf::from("/data"));
        Ok(Self {
            listen: SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)),
            database: Settings::from_env(&get)?.application("blobstore"),
            backend,
            directory: directory.or_else(default),
            keys: Keys::parse(&set("CONTROLLER_KEY").unwrap_or_default())
                .with_build_keys(&set("BUILD_KEY").unwrap_or_default()),
            controller: Some(set("CONTROLLER_URL").unwrap_or_else(|| CONTROLLER.to_owned())),
            hosts: std::fs::read_to_string("/proc/net/route")
                .ok()
                .and_then(|table| HostAddresses::from_routes(&table)),
            host_api: set(host_api::HOST_API_VARIABLE),
            max_size: MAX_SIZE,
            version: "dev".to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contents_go_where_the_environment_says() {
        for (backend, want) in
            [("", Some(Backend::Postgres)), ("fs", Some(Backend::Fs)), ("s3x", None)]
        {
            let config = Config::from_env(|name| match name {
                "PGHOST" => Some("h".to_owned()),
                "DEFAULT_BACKEND" => Some(backend.to_owned()),
                _ => None,
            });
            assert_eq!(config.ok().map(|config| config.backend), want, "{backend}");
        }
        let error = Config::from_env(|_| None).unwrap_err();
        assert_eq!(error.to_string(), "invalid database settings");
    }
}
