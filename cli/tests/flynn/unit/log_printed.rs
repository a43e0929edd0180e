//! Tests of `commands::log::printed`.

use chrono::DateTime;
use cli::internals::log_printed::{MAX_STREAMS, PrintedLines, Time};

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
