//! Unit tests of `failure`.

use controller_api::internals::{MAX_LINE, MAX_LINES};
use controller_api::{Failure, FailureKind};

#[test]
fn unknown_kinds_and_fields_are_tolerated() {
    let failure: Failure =
        serde_json::from_str(r#"{"kind": "later", "summary": "a", "more": 1}"#).unwrap();
    assert_eq!(failure, Failure::new(FailureKind::Other, "a", ""));
}

#[test]
fn the_last_report_counts_and_is_bounded() {
    let first = Failure::new(FailureKind::Crash, "forged", "");
    let mut last = Failure::new(FailureKind::BuildError, "a\x07\nb", "");
    last.lines = vec!["é".repeat(1000); 100];
    let stderr = format!("{}text{} !  b\n", first.to_report(), last.to_report());
    let read = Failure::from_report(&stderr).unwrap();
    assert_eq!((read.kind, read.summary.as_str()), (FailureKind::BuildError, "a b"));
    assert_eq!(read.lines, vec!["é".repeat(MAX_LINE); MAX_LINES]);
    assert_eq!(Failure::from_report("text"), None);
}
