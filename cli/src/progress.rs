//! Shows on a terminal how far a long transfer is.

use std::io::{self, IsTerminal as _, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use kit_units::format_size;

/// The minimum time between updates. Nothing is shown for a transfer that is faster.
const INTERVAL: Duration = Duration::from_millis(250);
/// Moves to the start of the line and erases it.
const ERASE: &str = "\r\x1b[K";

/// One line on standard error. Clones share it, and the default shows nothing.
#[derive(Clone, Debug, Default)]
pub struct Progress(pub Option<Arc<Mutex<Line>>>);

#[derive(Debug)]
pub struct Line {
    bytes: u64,
    total: Option<u64>,
    /// What the server is doing.
    phase: String,
    started: Instant,
    updated: Instant,
    is_visible: bool,
}

impl Progress {
    pub(crate) fn new(quiet: bool) -> Self {
        let is_shown = !quiet && can_overwrite();
        Self(is_shown.then(|| Arc::new(Mutex::new(Line::default()))))
    }

    pub fn line(&self) -> Option<MutexGuard<'_, Line>> {
        Some(self.0.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn update(&self, change: impl FnOnce(&mut Line)) {
        let Some(mut line) = self.line() else { return };
        change(&mut line);
        if line.updated.elapsed() >= INTERVAL {
            (line.updated, line.is_visible) = (Instant::now(), true);
            print(&line.text());
        }
    }

    pub fn set_total(&self, bytes: u64) {
        self.update(|line| line.total = Some(bytes));
    }

    pub(crate) fn add(&self, bytes: usize) {
        self.update(|line| line.bytes += bytes as u64);
    }

    pub fn set_phase(&self, phase: &str) {
        self.update(|line| line.phase = phase.replace(char::is_control, " "));
    }

    /// Erases the line, so that a message can be printed.
    pub(crate) fn hide(&self) {
        if self.line().is_some_and(|mut line| std::mem::take(&mut line.is_visible)) {
            print("");
        }
    }

    /// Leaves the final figures, if any were shown.
    pub(crate) fn end(&self) {
        if let Some(mut line) = self.line().filter(|line| line.is_visible) {
            (line.phase, line.is_visible) = (String::new(), false);
            print(&(line.text() + "\n"));
        }
    }

    /// Counts the bytes that are written to `output`.
    pub fn counting<'a>(&'a self, output: &'a mut dyn Write) -> impl Write + 'a {
        Counting { progress: self, output }
    }
}

impl Default for Line {
    fn default() -> Self {
        let now = Instant::now();
        let phase = String::new();
        Self { bytes: 0, total: None, phase, started: now, updated: now, is_visible: false }
    }
}

impl Line {
    pub fn text(&self) -> String {
        let total =
            self.total.map(|total| format!(" of {}", format_size(total))).unwrap_or_default();
        let colon = if self.phase.is_empty() { "" } else { ": " };
        let seconds = self.started.elapsed().as_secs();
        format!("{}{total} in {seconds} s{colon}{}", format_size(self.bytes), self.phase)
    }
}

/// Whether standard error is a terminal that can erase a line.
pub(crate) fn can_overwrite() -> bool {
    std::env::var_os("TERM").is_none_or(|term| term != "dumb") && io::stderr().is_terminal()
}

/// Replaces the last line. Ignores write errors, which must not fail the command.
pub(crate) fn print(text: &str) {
    let _ = write!(io::stderr(), "{ERASE}{text}");
}

struct Counting<'a> {
    progress: &'a Progress,
    output: &'a mut dyn Write,
}

impl Write for Counting<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.output.write(bytes)?;
        self.progress.add(count);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}
