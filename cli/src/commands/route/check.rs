//! `flynn route check`: the DNS records and the certificate of a route's domain.

use controller_api::{DnsState, Route, RouteCheck, RouteKind};
use kit_terminal::Table;

use super::{lookup, managed, validity};
use crate::context::Context;
use crate::error::{Error, Result};

pub(super) async fn run(name: Option<&str>, json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let mut routes = controller.app_routes(&app).await?;
    if let Some(name) = name {
        let (kind, id) = lookup::find(&controller, &app, name, context).await?;
        routes.retain(|route| route.kind == kind && route.id.as_ref() == Some(&id));
    }
    routes.retain(|route| route.kind == RouteKind::Http);
    // The route without a path has the domain's certificate.
    routes.sort_by(|a, b| (&a.domain, &a.path).cmp(&(&b.domain, &b.path)));
    routes.dedup_by(|a, b| a.domain == b.domain);
    if routes.is_empty() {
        let name = name.map(|name| format!(" {name:?}")).unwrap_or_default();
        return Err(Error::msg(format!("app {app} has no HTTP route{name}"))
            .hint("`flynn route` lists the app's routes"));
    }
    let (mut checks, mut wrong) = (std::collections::BTreeMap::new(), Vec::new());
    for route in &routes {
        let Some(id) = &route.id else { continue };
        let check = controller.check_route(&app, id).await?;
        if !json {
            let gap = if checks.is_empty() { "" } else { "\n" };
            context.print(&format!("{gap}{}", report(route, &check)))?;
        }
        if !matches!(check.dns, DnsState::Correct | DnsState::Proxied) {
            wrong.push(route.domain.as_str());
        }
        checks.insert(&route.domain, check);
    }
    if json {
        context.json(&checks)?;
    }
    match wrong.is_empty() {
        true => Ok(()),
        false => Err(Error::msg(format!("the DNS check failed for {}", wrong.join(", ")))),
    }
}

fn report(route: &Route, check: &RouteCheck) -> String {
    let mut table = Table::new();
    let mut row = |name: &str, value: String| table.row([name.to_owned(), value]);
    row("Domain:", route.domain.clone());
    row("DNS:", format!("{}. {}", check.dns, check.message));
    for record in check.records.iter().filter(|_| check.dns != DnsState::Correct) {
        row("Record:", format!("{} {} {}", record.name, record.kind, record.value));
    }
    row("Certificate:", certificate(route, check));
    table.render()
}

fn certificate(route: &Route, check: &RouteCheck) -> String {
    if let Some(problem) = managed::problem(route) {
        problem
    } else if route.certificate.is_some() {
        validity::shown(route.certificate.as_ref(), chrono::Utc::now())
    } else if route.managed_certificate.is_some() {
        "requested".to_owned()
    } else {
        format!("none of its own. {}", check.certificate_refusal).trim_end().to_owned()
    }
}
