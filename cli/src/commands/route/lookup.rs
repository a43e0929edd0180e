//! Finds the route that an argument names: by its ID, or by exactly its domain and path.

use controller_api::{DomainName, Route, RouteKind, normal_path};
use kit_ids::RouteId;

use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

/// The type and ID of the app's route `http/UUID`, `tcp/UUID`, `UUID`, `DOMAIN[/PATH]`, or a value of the ROUTE column.
pub(super) async fn find(
    controller: &Controller,
    app: &str,
    name: &str,
    context: &Context<'_>,
) -> Result<(RouteKind, RouteId)> {
    let not_found = || Error::msg(format!("route {name:?} not found"));
    let (first, rest) = name.split_once('/').unwrap_or((name, ""));
    if let Ok(kind) = first.parse() {
        return Ok((kind, rest.parse().map_err(|_| not_found())?));
    }
    let routes = controller.app_routes(app).await?;
    let domain = normal(first);
    let path = normal_path(&format!("/{rest}")).unwrap_or_default();
    let cluster = context.target()?.cluster;
    let is_named = |route: &&Route| {
        let is_site = normal(&route.domain) == domain && route.path == path;
        route.kind == RouteKind::Http && is_site
            || super::shown(route) == name
            || super::url(&cluster, route).is_some_and(|url| url == name.trim_end_matches('/'))
            || route.id.as_ref().is_some_and(|id| id.as_str() == name)
    };
    let found: Vec<&Route> = routes.iter().filter(is_named).collect();
    match found[..] {
        [route] => Ok((route.kind, route.id.clone().ok_or_else(not_found)?)),
        // It looks like an ID.
        [] if !rest.is_empty() && first.chars().all(char::is_alphanumeric) => {
            Err(Error::msg(format!("unsupported route type {first}")))
        }
        [] => {
            Err(Error::msg(format!("app {app} has no route {name:?}")).hint(hint(&routes, &domain)))
        }
        _ => {
            let with_site = |route: &Route| {
                format!("{} ({})", route.full_id().unwrap_or_default(), site(route))
            };
            let ids: Vec<String> = found.into_iter().map(with_site).collect();
            Err(Error::msg(format!("app {app} has several routes {name:?}"))
                .hint(format!("use an ID: {}", ids.join(", "))))
        }
    }
}

fn hint(routes: &[Route], domain: &str) -> String {
    let of_domain =
        |route: &&Route| route.kind == RouteKind::Http && normal(&route.domain) == domain;
    let sites: Vec<String> = routes.iter().filter(of_domain).map(site).collect();
    if sites.is_empty() {
        return "use DOMAIN, DOMAIN/PATH or an ID, as listed by `flynn route`".to_owned();
    }
    format!("its routes for this domain: {}", sites.join(", "))
}

/// `DOMAIN[/PATH]`
pub(super) fn site(route: &Route) -> String {
    format!("{}{}", route.domain, route.path.trim_end_matches('/'))
}

/// A domain's normal form, or the text itself if it has none.
pub(super) fn normal(domain: &str) -> String {
    DomainName::parse(domain).map_or_else(|_| domain.to_owned(), String::from)
}
