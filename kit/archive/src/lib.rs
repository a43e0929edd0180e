//! Files and directories as GNU tar streams, for trees and archives that are not trusted.
#![doc = include_str!("../README.md")]
#![deny(unsafe_code)]

mod backup;
mod content;
mod extended;
mod extract;
mod pack;
mod read;
mod sqlite;
mod walk;
mod write;

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

pub use backup::{Problem, back_up};
pub use extended::Extended;
pub use extract::extract;
pub use pack::{SPARSE_ALLOWANCE, open_source, pack};
pub use read::{Entry, locate, read_entries, write_sparse};
pub use sqlite::Scratch;

/// The longest path and link target, as in Linux.
const MAX_PATH: usize = 4095;
/// The unit of a tar stream.
pub const BLOCK: u64 = 512;

/// The name under which `source` is copied into a directory. As with `cp -r`, it is `.` for `DIR/.`, which
/// copies the directory's contents.
pub fn root_name(source: &Path) -> &OsStr {
    let is_contents = source.as_os_str().as_bytes().ends_with(b"/.");
    source.file_name().filter(|_| !is_contents).unwrap_or(OsStr::new("."))
}

fn as_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

/// Puts a path before an error. It is quoted, because it may contain control characters.
fn naming(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{path:?}: {error}"))
}
