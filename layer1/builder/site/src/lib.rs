//! Serves a static site over HTTP, for slugs of the static buildpack. TLS is terminated by the router.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod compression;
mod hashed;
mod media;
mod pattern;
mod range;
mod server;
mod settings;

pub use server::{StartError, start};
pub use settings::{Settings, SettingsError};
