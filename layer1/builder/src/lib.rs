//! Builds an app's source into a slug: runs buildpacks on a source tar, uploads the layers and creates the artifact. It
//! runs once per build job and does not create releases.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod access_settings;
mod agent;
mod architecture;
mod build;
mod buildpack;
mod built_files;
mod cache;
mod config;
mod contents;
mod context;
mod dates;
mod delta;
mod dependencies;
mod disk;
mod dockerfile;
mod environment;
mod error;
mod failure;
mod fetch;
mod findings;
mod high_ids;
mod htaccess;
mod image;
mod layout;
mod leftovers;
mod libraries;
mod listing;
mod memory;
mod memory_budget;
mod output;
mod pack;
mod process;
mod publish;
mod repository;
mod requests;
mod runtime;
mod select;
mod slugignore;
mod source;
mod static_site;
mod store;
mod submodules;
mod transcript;
mod volumes;

pub use build::build;
pub use config::{Config, ConfigError, Directories, User};
pub use dockerfile::Dockerfile;
pub use error::BuildError;
pub use output::Output;
