//! Collects the log lines of all hosts: syslog over TCP in, the newest lines of each app in memory, HTTP out.
//! Nothing is stored on disk: hosts have the files, and a new aggregator loads the lines of another one.
//! It also collects the metrics of hosts and routers.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod answer;
mod buffer;
mod config;
mod filter;
mod http;
mod intake;
mod line;
mod membership;
mod metrics;
mod server;
mod snapshot;
mod store;

pub use config::{Config, ConfigError, DEFAULT_SERVICE, MetricsConfig, Registration};
pub use server::{StartError, start};
