//! The platform's API and its worker, on PostgreSQL.
//!
//! [`start`] serves the HTTP API. [`worker`] is a separate process that runs deployments and other queued tasks. All
//! state is in the database, and every change is one transaction with its events and its audit entry. The top-level
//! modules are layers, and none imports a higher one.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod apps;
mod config;
mod error;
mod identity;
mod integrations;
mod observability;
mod request;
mod server;
mod state;
mod store;
pub mod worker;

pub use config::{
    CertificateSettings, CertificateSettingsError, Config, ConfigError, Doctor, Routers,
};
pub use integrations::backup::drill::{DrillError, run as run_backup_drill};
pub use kit_envelope::MasterKey;
#[doc(hidden)]
pub use server::internals;
pub use server::start;
pub use state::StartError;
pub use store::MIGRATIONS;

/// For tests: encrypts a database's secrets under `master`, or decrypts them, without waiting for other processes.
pub async fn switch_encryption(
    client: &mut kit_pg::Client,
    master: Option<&MasterKey>,
) -> Result<(), String> {
    let switched = Box::pin(store::encryption::sweep::switch_now(client, master)).await;
    switched.map_err(|error| error.message().to_owned())
}
