//! The host daemon: runs the jobs of one host and serves their state, images, volumes and logs over
//! HTTP. It decides nothing about the cluster.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod attaches;
mod build_caches;
pub mod commands;
mod config;
mod cpu_weights;
mod credential;
mod daemon;
mod databases;
mod disk_reserve;
mod encryption;
mod floating_ip;
mod from_0_6;
mod host;
mod http;
mod identity;
mod jobs;
mod join;
mod logs;
mod members;
mod memory_pressure;
mod name_servers;
mod network_driver;
#[cfg(test)]
mod old_formats;
mod probe;
mod publish;
mod registration_proxy;
mod remote_owners;
mod removed;
mod resolver;
pub mod retired_images;
mod runner;
mod scratch;
mod settings;
mod short_names;
mod sinks;
mod store;
mod supervisor;
mod uid_ranges;
mod upgrade;
mod usage;
mod volumes;

pub use config::{Config, DEFAULT_PARTITIONS, PartitionsError, parse_partitions};
pub use daemon::{Daemon, Deps, StartError, open_network, start};
pub use identity::{IdentityError, Machine, stored_id};
pub use network_driver::NetworkDriver;
pub use probe::probe;
pub use removed::{Removals, Removed};
pub use store::StoreError;
pub use supervisor::{ExecLauncher, Launcher};
pub use volumes::disk_use;
