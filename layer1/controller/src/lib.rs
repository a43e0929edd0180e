//! Apps, releases, formations and their events on PostgreSQL.
//!
//! [`start`] serves the HTTP API. All state is in the database: every request reads it there, every change is
//! one transaction that also writes its events. A module per kind of object (`apps`, `releases`, `formations`,
//! `jobs`, `resources`, `routes`, …) holds its handlers. They use `store` (all SQL, transactions and the task
//! queue), `state` (connections and settings), `error`, `check` (request bodies), `hosts` and `hub` (live events).
//! `server` routes requests to them. [`worker`] is a separate process that runs deployments. The scheduler, not
//! this crate, places the jobs of formations.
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

pub use apps::certificate_orders::{CertificateSettings, CertificateSettingsError, Routers};
pub use config::{Config, ConfigError};
pub use integrations::backup::drill::{DrillError, run as run_backup_drill};
pub use observability::doctor::Doctor;
pub use server::start;
pub use state::StartError;
