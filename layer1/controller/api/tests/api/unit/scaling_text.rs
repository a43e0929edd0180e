//! Unit tests of `scaling_text`.

use std::time::Duration;

use controller_api::{format_duration, parse_duration};

#[test]
fn durations_are_parsed_as_they_are_formatted() {
    for (text, seconds) in [("10s", 10), ("1m30s", 90), ("2h30m", 9000), ("30d", 2_592_000)] {
        assert_eq!(parse_duration(text), Some(seconds));
        assert_eq!(format_duration(Duration::from_secs(seconds.into())), text);
    }
    assert_eq!(parse_duration("90"), Some(90));
    for text in ["", "0", "m", "-5m", "1.5h", "5 m", "5ms", "1w", "50000d"] {
        assert_eq!(parse_duration(text), None, "{text}");
    }
}
