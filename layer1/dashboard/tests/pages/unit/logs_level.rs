//! Tests of `pages::logs::level`.

use dashboard::internals::logs_level::Level;
use dashboard::internals::logs_level::Level::{Error, Info, Warning};

#[test]
fn levels_of_common_formats() {
    for (line, want) in [
        ("ERROR payment failed", Error),
        ("Error: stack trace", Error),
        ("Uncaught TypeError: x is not a function", Error),
        ("Traceback (most recent call last):", Error),
        ("ERROR:root:no database", Error),
        ("[2026-03-01 10:00:00] production.ERROR: no database", Error),
        ("2026/03/01 10:00:00 [warn] 7#7: slow upstream", Warning),
        ("W, [2026-03-01T10:00:00 #1]  WARN -- : deprecated", Warning),
        ("time=10:00 level=warning msg=slow", Warning),
        (r#"at=error desc="no job is up""#, Error),
        (r#"{"level":50,"msg":"failed"}"#, Error),
        (r#"{"severity":"WARNING"}"#, Warning),
        (r#"{"level":"info","msg":"ERROR"}"#, Info),
        ("INFO retrying after ERROR", Info),
        ("finished without error", Info),
        ("GET /ERROR 200", Info),
    ] {
        assert_eq!(Level::of_line(line), want, "{line}");
    }
}
