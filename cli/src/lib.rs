//! The commands of `flynn` and how they render what the controller says.
//!
//! [`run`] is the whole program: words, surroundings and streams in, an exit status out. One file in
//! `commands` is one command. Nothing here keeps state beside the config file. Beside the controller only `image`
//! and `git` talk to others: registries, docker and git.
#![forbid(unsafe_code)]

mod arguments;
mod attached;
mod commands;
mod connection;
mod context;
mod environment;
mod error;
mod git;
mod image;
mod program;
mod prompt;
mod rc;
mod render;
mod similar;
mod target;
mod text;

pub use attached::status_of_signal;
pub use context::Streams;
pub use environment::Environment;
pub use program::run;

/// What `flynn version` prints: set when the program is built for a release.
pub const VERSION: &str = match option_env!("FLYNN_VERSION") {
    Some(version) => version,
    None => "dev",
};

/// Chooses the cryptography of all TLS connections; `main` calls it first.
pub fn install_tls() {
    kit_tls::install_provider();
}
