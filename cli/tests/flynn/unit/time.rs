//! Tests of `time`.

use chrono::DateTime;
use cli::internals::time::parse_at;

#[test]
fn ages_dates_and_times_are_parsed() {
    let now = "2026-03-02T00:00:00Z".parse().unwrap();
    for text in [
        "86400s",
        "1440m",
        "24h",
        "1d",
        "22h120m",
        "86400 seconds ago",
        "1440 minutes ago",
        "24 hours ago",
        " 1 day ago ",
        "2026-03-01",
        "2026-03-01 00:00",
        "2026-03-01 00:00:00 UTC",
        "2026-03-01T00:00:00.000Z",
        "2026-03-01 00:00:00+00",
        "2026-03-01T01:00:00.000000+01:00",
        "2026-02-28 19:00 -0500",
    ] {
        assert_eq!(parse_at(text, now).ok(), "2026-03-01T00:00:00Z".parse().ok(), "{text}");
    }
    for text in ["4000000000d", "4000000000 days ago"] {
        assert_eq!(parse_at(text, now), Ok(DateTime::UNIX_EPOCH));
    }
    for text in ["", "2", "h", "-2h", "1.5h", "2 h", "today", "14:30", "2026-03-01 14:30 CET"] {
        assert!(parse_at(text, now).is_err(), "{text}");
    }
}
