//! Creates squashfs files and verifies them against their input.
#![doc = include_str!("../README.md")]

mod contents;
mod pack;
mod read_back;
mod sparse;
mod tool;

use std::io;

pub use pack::{Times, from_directory, from_tar};
pub use read_back::{compare_with_directory, read_all};

/// Why a squashfs file could not be created or verified.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot run {tool}: {cause}")]
    Run { tool: &'static str, cause: io::Error },
    /// `message` has the exit status and the start of stderr.
    #[error("{tool} failed: {message}")]
    Tool { tool: &'static str, message: String },
    #[error("cannot read the files of the layer: {0}")]
    Input(io::Error),
    #[error("the layer differs from its files at {path:?}: wrong {what}")]
    Mismatch { path: String, what: &'static str },
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}
