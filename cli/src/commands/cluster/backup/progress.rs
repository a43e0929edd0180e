//! Shows on a terminal how much was written.

use std::io::{self, IsTerminal as _, Write};
use std::time::{Duration, Instant};

use kit_units::format_size;

/// The minimum time between updates.
const INTERVAL: Duration = Duration::from_millis(250);

/// Counts the bytes written to `output`.
pub(super) struct Progress<'a> {
    output: &'a mut dyn Write,
    bytes: i64,
    started: Instant,
    /// When the line was last written; None if progress is not shown.
    shown: Option<Instant>,
}

impl<'a> Progress<'a> {
    pub(super) fn new(output: &'a mut dyn Write, quiet: bool) -> Self {
        let started = Instant::now();
        let shown = (!quiet && io::stderr().is_terminal()).then_some(started);
        Self { output, bytes: 0, started, shown }
    }

    /// Prints the final line and flushes the output.
    pub(super) fn end(self) -> io::Result<()> {
        if self.shown.is_some() {
            self.show("\n");
        }
        self.output.flush()
    }

    /// Ignores write errors, which must not fail the backup.
    fn show(&self, end: &str) {
        let (size, seconds) = (format_size(self.bytes), self.started.elapsed().as_secs());
        let _ = write!(io::stderr(), "\r\x1b[K{size} in {seconds} s{end}");
    }
}

impl Write for Progress<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.output.write(bytes)?;
        self.bytes += i64::try_from(count).unwrap_or(i64::MAX);
        if self.shown.is_some_and(|shown| shown.elapsed() >= INTERVAL) {
            self.show("");
            self.shown = Some(Instant::now());
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}
