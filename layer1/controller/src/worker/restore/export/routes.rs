//! The routes of an export, as the switch expects them. The copy has the original's data, so it must never be more
//! public than the original.

use std::collections::BTreeSet;

use chrono::TimeDelta;
use controller_api::{App, BasicUser, Route, RouteKind, RouteSummary, export};

use crate::apps::routes::maintenance;
use crate::error::Result;
use crate::store;
use crate::store::restores::plan::SavedApp;

/// How soon after an app the controller creates its default route.
const DEFAULT_ROUTE_DELAY: TimeDelta = TimeDelta::seconds(5);

pub(super) struct Options<'a> {
    /// The name of the new app.
    pub(super) target: &'a str,
    /// The domain of this cluster.
    pub(super) cluster: Option<&'a str>,
    pub(super) keeps_domains: bool,
}

/// Gives the app its routes and its maintenance mode, which they show. Returns warnings.
pub(super) fn add(
    saved: &mut SavedApp,
    mut routes: Vec<Route>,
    how: &Options<'_>,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    routes.retain(|route| !route.shadowed);
    saved.is_in_maintenance = routes.iter().any(|route| route.maintenance.is_some());
    saved.router_log = routes.iter().any(|route| route.router_log);
    if let Some(page) = saved.maintenance_page.as_ref().filter(|_| saved.is_in_maintenance) {
        maintenance::check_copies(page, routes.len())?;
    }
    for route in &mut routes {
        route.id = None;
        route.maintenance = None;
        route.domain = store::routes::normal(&route.domain);
        if route.kind == RouteKind::Http && !route.path.ends_with('/') {
            route.path.push('/');
        }
        route.certificate = route.wanted_certificate();
        let keyless = route.certificate.take_if(|it| it.key.is_empty());
        // A certificate that the cluster requests again by itself is no loss.
        if keyless.is_some() && route.managed_certificate.is_none() && how.keeps_domains {
            let site = RouteSummary::from(&*route);
            warnings.push(format!(
                "the archive lacks the TLS key of route {site}: add it with `flynn route update`"
            ));
        }
    }
    if saved.service.is_some() {
        warnings.extend(routes.iter_mut().filter_map(|route| lock(route, how.target)));
        saved.routes = routes;
        return Ok(warnings);
    }
    if let Some(cluster) = how.cluster {
        let is_found = move_default_domain(&saved.app, &mut routes, cluster, how.keeps_domains);
        if !is_found && !saved.app.private {
            warnings.push(format!(
                "{0} has no default route, because the archive has none. To publish it, run `flynn -a {0} route add \
                 {0}.{cluster}`",
                how.target
            ));
        }
    }
    // Without the route of a protected path, that of its domain would serve the path to everybody. The domains of all
    // names of the app become its default domain.
    let new_domain = |route: &Route| {
        let (label, rest) = route.domain.split_once('.').unwrap_or_default();
        match how.cluster == Some(rest) && saved.app.names().any(|name| name == label) {
            true => format!("{}.{rest}", how.target),
            false => route.domain.clone(),
        }
    };
    let skipped = routes.iter().filter(|route| export::lacks_passwords(route));
    let skipped = BTreeSet::from_iter(skipped.map(new_domain));
    routes.retain(|route| {
        let domain = new_domain(route);
        if !skipped.contains(&domain) {
            return true;
        }
        let route = Route { domain, ..route.clone() };
        let site = RouteSummary::from(&route);
        warnings.push(format!(
            "route {site} was not added: the archive lacks the passwords for its domain"
        ));
        false
    });
    saved.routes = routes;
    Ok(warnings)
}

/// Locks a service's route with passwords that nobody knows, if the archive lacks its own. If it were left out, the next
/// `up` would add it without any.
fn lock(route: &mut Route, app: &str) -> Option<String> {
    if !export::lacks_passwords(route) {
        return None;
    }
    for user in route.settings.iter_mut().flat_map(|settings| &mut settings.users) {
        *user =
            BasicUser::new(&user.name, &hex::encode(rand::random::<[u8; 32]>()), rand::random());
    }
    Some(format!(
        "the archive lacks the passwords of route {}, so nobody can log in to its copy. Create new ones with `flynn -a \
         {app} route update DOMAIN --add-user NAME`",
        RouteSummary::from(&*route)
    ))
}

/// Gives the routes of the app's default domain the one that the app would have in this cluster. Returns whether it had
/// any.
///
/// The archive does not name its cluster's domain. It is this one, or that of the route that was created together with
/// the app, possibly under a former name.
fn move_default_domain(app: &App, routes: &mut Vec<Route>, cluster: &str, keeps_old: bool) -> bool {
    let roots = routes.iter().filter(|route| route.kind == RouteKind::Http && route.path == "/");
    let new = format!("{}.{cluster}", app.name);
    if roots.clone().any(|route| route.domain == new) {
        return true;
    }
    let is_first = |route: &&Route| {
        app.created_at.is_some_and(|it| (route.created_at - it.0).abs() < DEFAULT_ROUTE_DELAY)
    };
    let first = roots.clone().filter(is_first).min_by_key(|route| route.created_at);
    let former = first.and_then(|route| route.domain.split_once('.'));
    let former = former.filter(|(label, _)| app.names().any(|name| name == *label));
    let old = former.map(|(_, rest)| format!("{}.{rest}", app.name));
    let Some(old) = old.filter(|old| roots.clone().any(|route| route.domain == *old)) else {
        return false;
    };
    let moved = routes.iter().filter(|route| route.domain == old);
    let moved = Vec::from_iter(moved.map(|route| Route { domain: new.clone(), ..route.clone() }));
    routes.retain(|route| keeps_old || route.domain != old);
    routes.extend(moved);
    true
}
