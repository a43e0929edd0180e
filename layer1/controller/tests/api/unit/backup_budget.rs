//! Unit tests of `integrations::backup::budget`.

use std::time::Duration;

use controller::internals::backup_budget::Budget;

#[test]
fn a_dump_that_trickles_or_never_ends_is_stopped() {
    const GIB: usize = 1 << 30;
    for (received, stored, seconds, is_allowed) in [
        (1, 1, 600, true),
        (1, 1, 601, false),
        (8 * GIB, 4 * GIB, 1624, true),
        (8 * GIB, 4 * GIB + 1, 1, false),
        (1000 * GIB, GIB, 1625, false),
    ] {
        let mut budget = Budget::new(2 << 30, Duration::from_secs(600));
        let spent = budget.spend(received, stored, Duration::from_secs(seconds));
        assert_eq!(spent.is_ok(), is_allowed, "{received} {stored} {seconds}: {spent:?}");
    }
}
