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

mod accounts;
mod activity;
mod alerts;
mod apps;
mod artifacts;
mod audit;
mod auth;
mod authorize;
mod backup;
mod blob_storage;
mod body_limit;
mod builds;
mod certificate_orders;
mod check;
mod cluster_key;
mod config;
mod databases;
mod deployments;
mod doctor;
mod domain;
mod drains;
mod egress;
mod error;
mod events;
mod forges;
mod formations;
mod hold;
mod hosts;
mod hub;
mod jobs;
mod log_search;
mod metrics;
mod moving;
mod pages;
mod plain_http;
mod previews;
mod processes;
mod protection;
mod quotas;
mod redact;
mod releases;
mod resources;
mod rounds;
mod routes;
mod schedules;
mod server;
mod ssh_keys;
mod state;
mod store;
mod team_slots;
mod transfer;
mod volumes;
pub mod worker;

pub use backup::drill::{DrillError, run as run_backup_drill};
pub use certificate_orders::{CertificateSettings, CertificateSettingsError, Routers};
pub use config::{Config, ConfigError};
pub use doctor::Doctor;
pub use server::start;
pub use state::StartError;
