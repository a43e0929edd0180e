//! Keeps the routes through which clients reach the platform.

use controller_api::{App, MaintenanceUpdate, Route, RouteKind};
use host_api::DASHBOARD_SERVICE;
use kit_pg::GenericClient;

use crate::config::Config;
use crate::error::{Error, Result};
use crate::store::routes::{self, normal};

/// The platform's names below the cluster's domain, with their services.
const SITES: [(&str, &str); 5] = [
    ("controller", "controller"),
    ("dashboard", DASHBOARD_SERVICE),
    ("git", "gitreceive"),
    ("images", "registry"),
    ("status", STATUS),
];
/// The service of `status.DOMAIN`.
const STATUS: &str = "controller-worker";
/// The services whose domains older versions did not use, so that an app may have them.
const ADDED_LATER: [&str; 2] = [DASHBOARD_SERVICE, STATUS];

/// The platform's service that serves the route's domain, if any.
fn service_of(config: &Config, route: &Route) -> Option<&'static str> {
    let cluster =
        config.default_route_domain.as_deref().filter(|_| route.kind == RouteKind::Http)?;
    let domain = normal(&route.domain);
    let site = SITES.iter().find(|(name, _)| domain == normal(&format!("{name}.{cluster}")));
    site.map(|(_, service)| *service)
}

fn is_root(route: &Route) -> bool {
    route.path.is_empty() || route.path == "/"
}

/// Refuses to delete one of the platform's routes (`next` is `None`), or to change where it sends requests.
pub(crate) fn check_change(config: &Config, stored: &Route, next: Option<&Route>) -> Result<()> {
    next.map_or(Ok(()), check_target)?;
    let is_platform = service_of(config, stored) == Some(stored.service.as_str())
        && is_root(stored)
        && !stored.shadowed;
    let keeps_target = |next: &Route| {
        let redirects = next.redirect_to.as_ref().is_some_and(|domain| !domain.is_empty());
        next.service == stored.service && next.port == stored.port && is_root(next) && !redirects
    };
    if !is_platform || next.is_some_and(keeps_target) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "cannot remove or redirect the route {}: it is part of the platform. You can change its certificate, \
         or add a route for another domain",
        stored.domain
    )))
}

/// Refuses a route for a path of one of the platform's domains: it would take over part of the API.
pub(crate) async fn check_new(
    db: &impl GenericClient,
    config: &Config,
    route: &Route,
) -> Result<()> {
    check_target(route)?;
    let Some(service) = service_of(config, route).filter(|_| !is_root(route)) else {
        return Ok(());
    };
    if ADDED_LATER.contains(&service)
        && !routes::points_to(db, &normal(&route.domain), service).await?
    {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "cannot add a route below {}: it is part of the platform. Use another domain",
        route.domain
    )))
}

/// Refuses maintenance mode for system apps: nobody could reach the controller to turn it off.
pub(crate) fn check_maintenance(app: &App, update: &MaintenanceUpdate) -> Result<()> {
    if !app.is_system() || !update.enabled {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "cannot turn on maintenance mode for {}: it is part of the platform. Turn it on for your own apps instead",
        app.name
    )))
}

/// The blob store trusts the addresses of hosts, and cannot tell a router's TCP connection from a host's.
pub fn check_target(route: &Route) -> Result<()> {
    if route.kind != RouteKind::Tcp || !route.service.eq_ignore_ascii_case("blobstore") {
        return Ok(());
    }
    Err(Error::invalid(
        "cannot route TCP to the service blobstore: it would expose all apps' layers without a key. Use an HTTP route",
    ))
}
