//! The container registry: serves `docker push` and `docker pull`, and deploys pushed images.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod background;
mod blobs;
mod caller;
mod collection;
mod config;
mod deploy;
mod error;
mod from_0_6;
mod images;
mod layer;
mod locks;
mod manifests;
mod names;
mod ownership;
mod push;
mod quota;
mod request;
mod server;
mod store;
mod transfer;
mod uploads;

pub use config::{Config, ConfigError, Limits};
pub use layer::{ConversionError, convert_layer};
pub use server::{StartError, start};
