//! The certificate that the cluster orders for a route's domain: what `flynn route` says about it, and the wait for
//! it after `flynn route add`.

use std::time::Duration;

use chrono::{DateTime, Utc};
use controller_api::Route;

use super::{path_of, validity};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::Result;

/// Longer than an order takes that succeeds.
const TIMEOUT: Duration = Duration::from_secs(100);
const INTERVAL: Duration = Duration::from_secs(1);

/// Waits until the certificate has come or its first order has failed, and says so.
pub(super) async fn wait(
    controller: &Controller,
    app: &str,
    made: &Route,
    context: &mut Context<'_>,
) -> Result<()> {
    let Some(id) = made.full_id().filter(|_| made.managed_certificate.is_some()) else {
        return Ok(());
    };
    context.stderr(format!("Ordering a certificate for {}…", made.domain))?;
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while tokio::time::Instant::now() < deadline {
        let route: Route = controller.get(path_of(app, &id)?).await?;
        if let Some(line) = result(&route) {
            return context.stderr(line);
        }
        tokio::time::sleep(INTERVAL).await;
    }
    context.stderr("The certificate has not come yet: flynn route shows when it has")
}

/// What came of the last order; none while the first one is in progress.
fn result(route: &Route) -> Option<String> {
    let Some(managed) = &route.managed_certificate else {
        return Some(format!("No certificate is ordered for {}", route.domain));
    };
    if managed.issued {
        let until = validity::shown(route.certificate.as_ref(), Utc::now());
        return Some(format!("https://{} has its certificate, valid {until}", route.domain));
    }
    problem(route)
}

/// Why a domain has no certificate, or one that is not renewed.
pub(super) fn problem(route: &Route) -> Option<String> {
    let managed = route.managed_certificate.as_ref()?;
    let problem = managed.problem.as_ref()?;
    let what = if managed.issued { "is not renewed" } else { "has no certificate" };
    let next = time(managed.next_order);
    Some(format!("{} {what}: {problem}. Next attempt: {next}", route.domain))
}

/// The state in a cell of the list.
pub(super) fn shown(route: &Route, now: DateTime<Utc>) -> String {
    match &route.managed_certificate {
        Some(managed) if !managed.issued && managed.problem.is_some() => "not issued".to_owned(),
        Some(managed) if !managed.issued => "ordered".to_owned(),
        Some(_) | None => validity::shown(route.certificate.as_ref(), now),
    }
}

fn time(time: DateTime<Utc>) -> String {
    time.format("%Y-%m-%d %H:%M UTC").to_string()
}

#[cfg(test)]
mod tests {
    use controller_api::ManagedCertificate;

    use super::*;

    fn route(issued: bool, problem: Option<&str>) -> Route {
        let next_order = "2026-12-21T09:15:30Z".parse().unwrap();
        let problem = problem.map(str::to_owned);
        let managed = ManagedCertificate { issued, problem, next_order, challenge: None };
        Route { managed_certificate: Some(managed), ..Route::http("shop.flynn.io", "web") }
    }

    #[test]
    fn a_failed_order_says_why_and_when_the_next_one_is() {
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
                    "shop.flynn.io is not renewed: too many orders. Next attempt: 2026-12-21 09:15 UTC",
                ),
            ),
        ] {
            let route = route(issued, given);
            assert_eq!((shown(&route, now).as_str(), problem(&route).as_deref()), (cell, line));
        }
        assert_eq!(result(&route(false, None)), None, "the order is in progress");
    }
}
