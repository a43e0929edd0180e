//! Terminal input and output: window size, raw mode, tables and the filter for users' text.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

#[cfg(any(windows, test))]
mod lossy;
mod report;
mod table;
mod text;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

pub use report::{format_error, hinted, stdout};
pub use table::Table;
pub use text::{printable, printable_line, without_colors};
#[cfg(unix)]
pub use unix::{Raw, is_there, outputs, size};
#[cfg(windows)]
pub use windows::{Raw, is_there, outputs, size};
