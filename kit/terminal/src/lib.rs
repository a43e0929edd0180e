//! Terminal input and output: window size, raw mode, tables and the filter for users' text.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod table;
mod text;

use std::io;

use rustix::termios::{OptionalActions, Termios, isatty, tcgetattr, tcgetwinsize, tcsetattr};

pub use table::Table;
pub use text::{printable, printable_line, without_colors};

/// A terminal in raw mode at standard input. Its old mode is restored when dropped.
#[derive(Debug)]
pub struct Raw {
    before: Termios,
}

impl Raw {
    /// Sets the terminal at standard input to raw mode.
    ///
    /// # Errors If standard input is not a terminal.
    pub fn enter() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        Ok(Self { before })
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        // This fails if the terminal was closed, which needs no handling.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}

/// Whether standard input and output are a terminal.
pub fn is_there() -> bool {
    isatty(io::stdin()) && isatty(io::stdout())
}

/// The terminal's rows and columns.
pub fn size() -> Option<(u16, u16)> {
    tcgetwinsize(io::stdout()).ok().map(|size| (size.ws_row, size.ws_col))
}
