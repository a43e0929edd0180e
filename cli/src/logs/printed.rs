//! Tracks printed log lines, so that output resumes after a reconnect without gaps or duplicates.
//! The lines of one job and stream arrive in timestamp order.

use std::collections::BTreeMap;

use chrono::{DateTime, FixedOffset};

/// Maximum number of tracked streams. The one idle longest is evicted, and lines older than its
/// last one are not printed again.
pub const MAX_STREAMS: usize = 1024;

pub type Time = DateTime<FixedOffset>;
/// A job ID and a stream name.
type Source = (String, String);

/// The last printed line of a source.
#[derive(Clone, Copy, Debug)]
pub struct LastLine {
    at: Time,
    /// Printed lines with exactly this timestamp.
    lines: u32,
}

/// The last printed line of each job and stream.
#[derive(Debug, Default)]
pub struct PrintedLines {
    pub last: BTreeMap<Source, LastLine>,
    /// Lines that the log repeats after a reconnect.
    repeated: BTreeMap<Source, LastLine>,
    /// Lines before it are not printed.
    since: Option<Time>,
}

impl PrintedLines {
    /// Whether no line was printed yet.
    pub(crate) fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    /// Prepares for a replay of the log. Lines before `first`, the first printed one, are skipped.
    pub fn restart(&mut self, first: Option<Time>) {
        self.repeated = self.last.clone();
        self.since = self.since.max(first);
    }

    /// Whether a line was not printed yet; it then counts as printed.
    pub fn is_new(&mut self, job: &str, stream: &str, at: Option<Time>) -> bool {
        // A line without a time cannot be compared with others.
        let Some(at) = at else { return true };
        let source = (job.to_owned(), stream.to_owned());
        match self.repeated.get_mut(&source) {
            Some(last) if at < last.at => return false,
            Some(last) if at == last.at && last.lines > 0 => {
                last.lines -= 1;
                return false;
            }
            Some(_) => {}
            None if self.since.is_some_and(|since| at < since) => return false,
            None => {}
        }
        self.note(source, at);
        true
    }

    fn note(&mut self, source: Source, at: Time) {
        let last = self.last.entry(source).or_insert(LastLine { at, lines: 0 });
        if at > last.at {
            *last = LastLine { at, lines: 1 };
        } else if at == last.at {
            last.lines += 1;
        }
        if self.last.len() > MAX_STREAMS {
            let oldest = self.last.iter().min_by_key(|(_, last)| last.at);
            if let Some((source, at)) = oldest.map(|(source, last)| (source.clone(), last.at)) {
                self.last.remove(&source);
                self.repeated.remove(&source);
                self.since = self.since.max(Some(at));
            }
        }
    }
}
