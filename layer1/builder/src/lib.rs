//! Turns the source of an app into a slug: source tar in, buildpack run, layers and an artifact out. It
//! runs once, inside a build job; it decides nothing about releases.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod agent;
mod archive;
mod build;
mod buildpack;
mod cache;
mod config;
mod disk;
mod dockerfile;
mod environment;
mod error;
mod fetch;
mod image;
mod layout;
mod leftovers;
mod libraries;
mod memory;
mod memory_budget;
mod output;
mod pack;
mod process;
mod runtime;
mod select;
mod slugignore;
mod source;
mod store;
mod submodules;

pub use build::build;
pub use config::{Config, ConfigError, Directories, User};
pub use dockerfile::Dockerfile;
pub use error::BuildError;
pub use output::Output;
