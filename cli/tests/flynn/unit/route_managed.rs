//! Tests of `commands::route::managed`.

use chrono::Utc;
use cli::internals::route_managed::{problem, result, shown};
use controller_api::{ManagedCertificate, Route};

fn route(issued: bool, problem: Option<&str>) -> Route {
    let next_order = "2026-12-21T09:15:30Z".parse().unwrap();
    let problem = problem.map(str::to_owned);
    let managed = ManagedCertificate { issued, problem, next_order, challenge: None };
    Route { managed_certificate: Some(managed), ..Route::http("shop.flynn.io", "web") }
}

#[test]
fn failed_issuance_shows_reason_and_next_attempt() {
    let now = Utc::now();
    for (issued, given, cell, line) in [
        (false, None, "ordered", None),
        (
            false,
            Some("DNS has no address"),
            "not issued",
            Some(
                "shop.flynn.io has no certificate: DNS has no address. Next attempt: 2026-12-21 09:15 UTC",
            ),
        ),
        (
            true,
            Some("too many orders"),
            "",
            Some(
                "shop.flynn.io could not renew its certificate: too many orders. Next attempt: 2026-12-21 09:15 UTC",
            ),
        ),
    ] {
        let route = route(issued, given);
        assert_eq!((shown(&route, now).as_str(), problem(&route).as_deref()), (cell, line));
    }
    assert_eq!(result(&route(false, None)), None, "issuance is in progress");
}
