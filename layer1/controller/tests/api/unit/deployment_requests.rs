//! Unit tests of `worker::requests`.

use controller::internals::deployment_requests::{Reading, difference};
use controller_api::DeploymentRequests;
use router_api::RouteCounters;

/// Each entry is a router, a route, and its requests with status 2xx and 5xx.
fn reading(entries: &[(&str, &str, u64, u64)]) -> Reading {
    let mut reading = Reading::new();
    for &(router, route, ok, failed) in entries {
        let mut counts = RouteCounters::default();
        counts.requests.by_class = [0, ok, 0, 0, failed];
        reading.entry(router.to_owned()).or_default().insert(route.to_owned(), counts);
    }
    reading
}

#[test]
fn the_count_is_exact_or_absent() {
    let first = reading(&[("a", "r", 10, 1), ("b", "r", 20, 0)]);
    let last = [("a", "r", 15, 3), ("b", "r", 21, 0), ("b", "new", 4, 0)];
    let counted = difference(&first, &reading(&last));
    assert_eq!(counted, Some(DeploymentRequests { total: 12, failed: 2, incomplete: 0 }));
    let mut hung = reading(&last);
    let route = hung.get_mut("a").unwrap().get_mut("r").unwrap();
    (route.incomplete, route.hanging) = (1, 3);
    let counted = difference(&first, &hung);
    assert_eq!(counted, Some(DeploymentRequests { total: 15, failed: 2, incomplete: 4 }));
    for (what, last) in [
        ("lost router", &last[..1]),
        ("restarted router", &[last[0], ("c", "r", 50, 0)]),
        ("added router", &[last[0], last[1], ("c", "r", 1, 0)]),
        ("deleted route", &[last[0], last[2]]),
    ] {
        assert_eq!(difference(&first, &reading(last)), None, "{what}");
    }
}
