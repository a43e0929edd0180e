//! The settings in `flynn.json` that an installation needs before it starts a host.

use serde_json::Value;

use crate::{Backup, BackupError};

const APPS: &str = "flynn.json";

/// Where the backed-up cluster was reachable, and its job network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses {
    pub domain: String,
    pub http_port: u16,
    pub https_port: u16,
    /// None if the overlay used its own default.
    pub network: Option<String>,
}

impl Backup {
    pub fn addresses(&self) -> Result<Addresses, BackupError> {
        let damaged = || BackupError::Damaged(APPS.to_owned());
        let apps: Value = serde_json::from_slice(&self.read(APPS)?).map_err(|_| damaged())?;
        let variable = |app: &str, name: &str| {
            apps[app]["release"]["env"][name].as_str().filter(|value| !value.is_empty())
        };
        let port = |name, default| {
            variable("router", name).map_or(Ok(default), |port| port.parse().map_err(|_| damaged()))
        };
        let domain = variable("controller", "DEFAULT_ROUTE_DOMAIN");
        let domain =
            domain.ok_or_else(|| BackupError::Missing("the cluster's domain".to_owned()))?;
        Ok(Addresses {
            domain: domain.to_owned(),
            http_port: port("DEFAULT_HTTP_PORT", 80)?,
            https_port: port("DEFAULT_HTTPS_PORT", 443)?,
            network: variable("flannel", "NETWORK").map(str::to_owned),
        })
    }
}
