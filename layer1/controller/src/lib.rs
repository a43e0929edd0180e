//! Apps, releases, formations and their events on PostgreSQL.
//!
//! [`start`] serves the HTTP API. All state is in the database: every request reads it there, every change is
//! one transaction that also writes its events. A folder per kind of object (`apps`, `releases`, `formations`,
//! `jobs`, `resources`, `routes`, …) holds its handlers and queries. They use what lies beside them: `state`
//! (connections and settings), `change` (the transaction), `failure`, `rows`, `check` (request bodies), `hosts`,
//! `hub` (live events) and `queue` (work for [`worker`], a process of its own, which carries out deployments).
//! `server` uses all of them. Jobs of formations are planned by the scheduler, not here.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod apps;
mod artifacts;
mod backup;
mod certificate_orders;
mod change;
mod check;
mod config;
mod databases;
mod deployments;
mod error;
mod events;
mod formations;
mod hosts;
mod hub;
mod jobs;
mod protection;
mod queue;
mod releases;
mod resources;
mod routes;
mod rows;
mod server;
mod state;
mod volumes;
pub mod worker;

pub use certificate_orders::{CertificateSettings, CertificateSettingsError, Routers};
pub use config::{Config, ConfigError};
pub use server::start;
pub use state::StartError;
