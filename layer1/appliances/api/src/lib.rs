//! Wire types of database drivers and providers.
#![forbid(unsafe_code)]

mod backup;
mod cluster;
pub mod disk;
pub mod driver;
pub mod limits;
pub mod provider;
pub mod redis;
pub mod settings;
pub mod transfer;

pub use backup::{
    BaseBackup, DatabaseBackups, DatabaseRestore, DatabaseRestoreRequest, RestoreDrill,
    ServerBackups,
};
pub use cluster::{DatabaseChange, DatabaseCluster, DatabaseServer};
pub use host_api::Timestamp;
use serde::{Deserialize, Deserializer};

/// The variable with the major version of a team's server. Shared servers lack it: their data pins them.
pub const VERSION_VARIABLE: &str = "DATABASE_VERSION";

/// Reads `null` as the type's default value.
fn nullable<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
