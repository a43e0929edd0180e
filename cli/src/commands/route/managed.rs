//! Managed (ACME) certificates: their status in `flynn route`, and the wait after `flynn route
//! add`.

use std::time::Duration;

use chrono::{DateTime, Utc};
use controller_api::Route;

use super::validity;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::Result;

/// Longer than a successful issuance takes.
const TIMEOUT: Duration = Duration::from_secs(100);
const INTERVAL: Duration = Duration::from_secs(1);

/// Waits until the certificate is issued or the first attempt fails, and prints the result.
pub(super) async fn wait(
    controller: &Controller,
    app: &str,
    saved: &Route,
    context: &mut Context<'_>,
) -> Result<()> {
    let Some(id) = saved.id.as_ref().filter(|_| saved.managed_certificate.is_some()) else {
        return Ok(());
    };
    context.stderr(format!("Requesting a certificate for {}…", saved.domain))?;
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while tokio::time::Instant::now() < deadline {
        let route = controller.route(app, saved.kind, id).await?;
        if let Some(line) = result(&route) {
            return context.stderr(line);
        }
        tokio::time::sleep(INTERVAL).await;
    }
    context
        .stderr("The certificate has not been issued yet. Run `flynn route` to check its status.")
}

/// The result of the last attempt; `None` while the first one is in progress.
pub fn result(route: &Route) -> Option<String> {
    let Some(managed) = &route.managed_certificate else {
        return Some(format!("No certificate is being requested for {}", route.domain));
    };
    if managed.issued {
        let until = validity::shown(route.certificate.as_ref(), Utc::now());
        return Some(format!("https://{} has a certificate, valid {until}", route.domain));
    }
    problem(route)
}

/// Why issuance or renewal failed.
pub fn problem(route: &Route) -> Option<String> {
    let managed = route.managed_certificate.as_ref()?;
    let problem = managed.problem.as_ref()?;
    let what = match (managed.issued, &route.certificate) {
        (true, _) => "could not renew its certificate",
        (false, Some(_)) => "keeps its uploaded certificate, because no automatic one was issued",
        (false, None) => "has no certificate",
    };
    let next = managed.next_order.format("%Y-%m-%d %H:%M UTC");
    Some(format!("{} {what}: {problem}. Next attempt: {next}", route.domain))
}

/// The value of the CERTIFICATE column.
pub fn shown(route: &Route, now: DateTime<Utc>) -> String {
    match &route.managed_certificate {
        Some(managed) if !managed.issued && route.certificate.is_some() => {
            format!("{}, replacement ordered", validity::shown(route.certificate.as_ref(), now))
        }
        Some(managed) if !managed.issued && managed.problem.is_some() => "not issued".to_owned(),
        Some(managed) if !managed.issued => "ordered".to_owned(),
        Some(_) | None => validity::shown(route.certificate.as_ref(), now),
    }
}
