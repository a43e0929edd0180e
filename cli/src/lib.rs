//! The commands of `flynn`.
//!
//! [`run`] takes arguments, environment and streams, and returns the exit status. Each file in
//! `commands` is one command. The only persistent state is the config file. Apart from the
//! controller, only `image` and `git` contact anything: registries, docker and git. A CI job's
//! `login` also requests its token from GitHub Actions.
#![forbid(unsafe_code)]

mod account;
mod app;
mod archive;
mod arguments;
mod attached;
mod browser;
mod commands;
mod compose;
mod connection;
mod context;
mod database;
mod deploy;
mod environment;
mod error;
mod git;
mod heroku;
mod heroku_import;
mod image;
#[doc(hidden)]
pub mod internals;
mod job;
mod limits;
mod logs;
mod lossless;
mod operation;
mod pem_file;
mod program;
mod progress;
mod prompt;
mod rc;
mod receiver;
mod render;
mod restore;
mod role;
mod signals;
mod similar;
mod target;
mod terminal;
mod time;
mod variables;
mod words;
mod wrong_app;

pub use attached::status_of_signal;
pub use commands::cluster::backup::job::run_scheduled_backup;
pub use commands::install::domain::{
    TRIAL_SUFFIX, domain_of_response, trial_domain, trial_domain_offer,
};
pub use connection::{accept_older_cluster, ignore_proxy};
pub use context::Streams;
pub use environment::Environment;
pub use image::{ContainerImage, PullError};
pub use program::run;
pub use signals::StopSignals;

/// Installs the TLS crypto provider. Call it before anything else.
pub fn install_tls() {
    kit_tls::install_provider();
}
