//! What a team has chosen for its server: the memory that its limits follow, and its settings.

use appliance_api::VERSION_VARIABLE;
use appliance_api::settings::{self, AllowList, Checked, SettingError};

use crate::memory;

/// The default is that of a shared server.
#[derive(Clone, Debug, Default)]
pub struct Tuning {
    /// The memory of a team's server in bytes. A shared server has none, and keeps fixed limits.
    pub memory: Option<u64>,
    pub settings: Checked,
}

impl Tuning {
    /// A job must exit after an error, before it joins the cluster, so that its deployment is rolled back.
    pub fn from_env(
        get: impl Fn(&str) -> Option<String>,
        allowed: AllowList,
    ) -> Result<Self, SettingError> {
        let variable = |name| get(name).filter(|value| !value.is_empty());
        Ok(Self {
            memory: variable(VERSION_VARIABLE).map(|_| memory::capacity().0),
            settings: allowed.parse(variable(settings::VARIABLE).as_deref())?,
        })
    }
}
