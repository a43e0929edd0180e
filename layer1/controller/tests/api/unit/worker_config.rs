//! Unit tests of `worker::config`.

use controller::ConfigError;
use controller::internals::worker_config::{MIN_UPTIME, min_uptime};

#[test]
fn the_minimum_uptime_is_a_bounded_number_of_seconds() {
    let read = |text: &str| min_uptime(Some(text.to_owned())).map(|time| time.as_secs());
    assert_eq!(min_uptime(None).unwrap(), MIN_UPTIME);
    assert_eq!([read(""), read("1"), read("30")].map(Result::unwrap), [5, 1, 30]);
    for text in ["0", "31", "-1", "5s"] {
        assert!(matches!(read(text), Err(ConfigError::MinUptime(given)) if given == text));
    }
}
