//! Tests of `render::time`.

use std::time::Duration;

use chrono::{DateTime, Utc};
use cli::internals::render_time::{ago, go_duration, go_time};

#[test]
fn relative_times_get_coarser_with_age() {
    let now = Utc::now();
    for (seconds, want) in [
        (0, "Less than a second ago"),
        (1, "1 second ago"),
        (59, "59 seconds ago"),
        (60, "About a minute ago"),
        (119, "About a minute ago"),
        (120, "2 minutes ago"),
        (3600, "About an hour ago"),
        (7200, "2 hours ago"),
        (47 * 3600, "47 hours ago"),
        (48 * 3600, "2 days ago"),
        (14 * 86_400, "2 weeks ago"),
        (90 * 86_400, "3 months ago"),
        (730 * 86_400, "2 years ago"),
    ] {
        assert_eq!(ago(Some(now - chrono::TimeDelta::seconds(seconds)), now), want);
    }
    assert_eq!(ago(None, now), "");
    let zero: DateTime<Utc> = "0001-01-01T00:00:00Z".parse().unwrap();
    assert_eq!(ago(Some(zero), now), "");
}

#[test]
fn durations_print_as_go_does() {
    for (nanos, want) in [
        (0, "0s"),
        (7, "7ns"),
        (1_500, "1.5µs"),
        (69_621_597, "69.621597ms"),
        (4_000_000, "4ms"),
        (1_000_000_000, "1s"),
        (90_500_000_000, "1m30.5s"),
        (7_200_000_000_000, "2h0m0s"),
    ] {
        assert_eq!(go_duration(Duration::from_nanos(nanos)), want);
    }
}

#[test]
fn times_print_as_go_does() {
    let at = |text: &str| go_time(text.parse().unwrap());
    assert_eq!(at("2026-11-21T04:27:14.074354Z"), "2026-11-21 04:27:14.074354 +0000 UTC");
    assert_eq!(at("2026-11-21T04:27:10Z"), "2026-11-21 04:27:10 +0000 UTC");
}
