//! Unit tests of `worker::ages`.

use std::time::{Duration, Instant};

use controller::internals::ages::Ages;

#[test]
fn a_state_that_was_not_seen_once_starts_at_zero() {
    let (mut now, second) = (Instant::now(), Duration::from_secs(1));
    let mut ages = Ages::new(now);
    for (what, age) in [("a", 0), ("a", 1), ("b", 0), ("a", 0)] {
        ages.begin(now);
        assert_eq!(ages.of(what.to_owned()), age * second, "{what}");
        assert_eq!(ages.of(what.to_owned()), age * second, "{what} again");
        now += second;
    }
}
