//! Refuses redirects that would close a loop, by matching requests as routers do.

use ::routes::{DEFAULT_PORT, Domain, Matcher, PathPrefix, Redirect, Rule, Table};
use controller_api::{Route, RouteKind};
use router_api::RouteRefusal;

use crate::error::Result;
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;

/// Checks a route that was stored in this transaction. Loops that it is not part of do not count. Only cluster
/// admins are told where the loop was found, because that may be a route of a hidden app.
pub(super) async fn refuse_loop(
    change: &Change<'_>,
    caller: Option<&Caller>,
    changed: &Route,
) -> Result<()> {
    if changed.redirect_to.is_none() {
        return Ok(());
    }
    let all = store::routes::list(change.tx()).await?;
    let Some(site) = looping_site(&all, changed) else { return Ok(()) };
    let site =
        if caller.is_none_or(Caller::is_cluster_admin) { site } else { super::label(changed) };
    Err(super::refuse(&RouteRefusal::RedirectLoop(site), changed))
}

/// A domain and path whose requests would pass `changed` again and again.
fn looping_site(all: &[Route], changed: &Route) -> Option<String> {
    // Routers would ignore this redirect.
    if changed.redirect_to.as_ref() == Some(&changed.domain) && !changed.strips_prefix() {
        return Some(changed.domain.clone());
    }
    let served = || all.iter().filter(|route| route.kind == RouteKind::Http && !route.shadowed);
    let (table, _problems) = Table::build(served().filter_map(entry));
    // Every loop has a route with the longest path, and a request for that path goes around it.
    served().find_map(|route| {
        let host = route.redirect_to.as_deref()?;
        let path = PathPrefix::parse(&route.path).ok()?.to_string();
        let chain = table.redirect_loop((DEFAULT_PORT, host, &path), |(_, to)| to.as_ref())?;
        chain.iter().any(|(route, _)| route.id == changed.id).then(|| format!("{host}{path}"))
    })
}

fn entry(route: &Route) -> Option<(Rule, (&Route, Option<Redirect>))> {
    let domain = Domain::parse(&store::routes::normal(&route.domain)).ok()?;
    let path = PathPrefix::parse(&route.path).ok()?;
    let strip = route.strips_prefix().then(|| path.clone());
    let redirect = route.redirect_to.clone().map(|domain| Redirect { domain, strip });
    let matcher = Matcher::Http { port: DEFAULT_PORT, domain, path };
    Some((Rule { id: route.id.clone()?, matcher }, (route, redirect)))
}
