//! Tracks printed log lines, so that output resumes after a reconnect without gaps or duplicates.
//! The lines of one job and stream arrive in timestamp order.

use std::collections::BTreeMap;

use chrono::{DateTime, FixedOffset};

/// Maximum number of tracked streams. The one idle longest is evicted, and lines older than its
/// last one are not printed again.
const MAX_STREAMS: usize = 1024;

type Time = DateTime<FixedOffset>;
/// A job ID and a stream name.
type Source = (String, String);

/// The last printed line of a source.
#[derive(Clone, Copy, Debug)]
struct LastLine {
    at: Time,
    /// Printed lines with exactly this timestamp.
    lines: u32,
}

/// The last printed line of each job and stream.
#[derive(Debug, Default)]
pub(super) struct PrintedLines {
    last: BTreeMap<Source, LastLine>,
    /// Lines that the log repeats after a reconnect.
    repeated: BTreeMap<Source, LastLine>,
    /// Lines before it are not printed.
    since: Option<Time>,
}

impl PrintedLines {
    /// Whether no line was printed yet.
    pub(super) fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    /// Prepares for a replay of the log. Lines before `first`, the first printed one, are skipped.
    pub(super) fn restart(&mut self, first: Option<Time>) {
        self.repeated = self.last.clone();
        self.since = self.since.max(first);
    }

    /// Whether a line was not printed yet; it then counts as printed.
    pub(super) fn is_new(&mut self, job: &str, stream: &str, at: Option<Time>) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Option<Time> {
        DateTime::from_timestamp(second, 0).map(|time| time.fixed_offset())
    }

    /// Which of the lines, each of a job and a second, are new.
    fn new(printed: &mut PrintedLines, lines: &[(&str, i64)]) -> Vec<bool> {
        lines.iter().map(|(job, second)| printed.is_new(job, "stdout", at(*second))).collect()
    }

    #[test]
    fn replay_resumes_after_the_last_printed_line() {
        let mut printed = PrintedLines::default();
        assert_eq!(new(&mut printed, &[("a", 1), ("b", 2), ("a", 2), ("a", 2)]), [true; 4]);
        printed.restart(None);
        // The same again, then a third line of the same time, and a job without earlier lines.
        let lines = [("a", 1), ("b", 2), ("a", 2), ("a", 2), ("a", 2), ("c", 1), ("b", 3)];
        assert_eq!(new(&mut printed, &lines), [false, false, false, false, true, true, true]);
        printed.restart(None);
        assert_eq!(new(&mut printed, &lines), [false; 7]);
        assert!(printed.is_new("a", "stderr", at(1)));
    }

    #[test]
    fn replay_skips_lines_before_the_first_printed_one() {
        let mut printed = PrintedLines::default();
        assert_eq!(new(&mut printed, &[("a", 5)]), [true]);
        printed.restart(at(5));
        assert_eq!(new(&mut printed, &[("a", 4), ("b", 4), ("b", 5)]), [false, false, true]);
    }

    #[test]
    fn tracked_streams_are_bounded() {
        let mut printed = PrintedLines::default();
        for second in 0..=1024_i64 {
            assert!(printed.is_new(&format!("job-{second}"), "stdout", at(second)));
        }
        assert_eq!(printed.last.len(), MAX_STREAMS);
        printed.restart(None);
        assert!(!printed.is_new("job-1", "stdout", at(1)));
    }
}
