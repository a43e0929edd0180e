//! The registry of container images: takes what `docker push` sends, gives it back to `docker pull`, and deploys it.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod blobs;
mod collection;
mod config;
mod deploy;
mod images;
mod layer;
mod locks;
mod manifests;
mod names;
mod old_clients;
mod ownership;
mod push;
mod refusal;
mod request;
mod server;
mod store;
mod transfer;
mod uploads;

pub use config::{Config, ConfigError, Limits};
pub use server::{StartError, start};
