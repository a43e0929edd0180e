//! Unit tests of `apps::routes::check`.

use std::time::{Duration, Instant};

use controller::internals::route_check::{CHECKS_PER_MINUTE, Counts};

#[test]
fn each_team_has_its_own_checks_per_minute() {
    let (counts, now) = (Counts::default(), Instant::now());
    assert!((0..CHECKS_PER_MINUTE).all(|_| counts.admit("a", now).is_ok()));
    assert!(counts.admit("a", now).is_err() && counts.admit("b", now).is_ok());
    assert!(counts.admit("a", now + Duration::from_secs(60)).is_ok());
}
