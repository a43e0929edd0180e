//! Which routes an app's admins may add. Cluster admins are exempt, so they can share a domain between teams or
//! publish any service. The caller of these checks holds the lock on routes, which orders concurrent claims.

use controller_api::{App, Role, Route, RouteKind};
use kit_http::ApiError;
use kit_ids::AppId;
use kit_pg::GenericClient;
use router_api::{RouteRefusal, TCP_PORTS};

use super::domains::{self, ClusterDomain};
use crate::apps::services;
use crate::error::{Error, Result, optional};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::sharing::Site;

/// The TCP routes that one team may have without a cluster admin.
const MAX_TCP_ROUTES: i64 = 20;

/// Checks what is new in a normalized route, compared with the `stored` one that it replaces.
pub(super) async fn check(
    controller: &Controller,
    change: &Change<'_>,
    caller: &Caller,
    app: &AppId,
    route: &Route,
    stored: Option<&Route>,
) -> Result<()> {
    if caller.is_cluster_admin() {
        return Ok(());
    }
    // The app is locked before service names, as for a new release. It may have moved to another team meanwhile.
    let app = &store::apps::lock(change, app).await?;
    caller.require(app, Role::Admin)?;
    if stored.is_none_or(|stored| stored.service != route.service) {
        claim_service(change, caller, app, &route.service).await?;
    }
    match (route.kind, stored) {
        (RouteKind::Http, Some(stored)) if stored.path == route.path => Ok(()),
        (RouteKind::Http, _) => {
            let cluster = ClusterDomain::load(controller.config(), change.tx()).await?;
            let claim = if route.path == "/" { Claim::Domain } else { Claim::Path };
            check_site(&cluster, change.tx(), caller, app, &route.domain, claim).await
        }
        (RouteKind::Tcp | RouteKind::Udp, Some(stored)) if stored.port == route.port => Ok(()),
        (RouteKind::Tcp | RouteKind::Udp, Some(_)) => check_port(caller, route),
        (RouteKind::Tcp | RouteKind::Udp, None) => {
            check_port(caller, route)?;
            check_tcp_limit(change.tx(), caller, app.team_name(), 1).await
        }
    }
}

/// Checks a route that `target` takes from `source` as if it were added after its removal there.
pub(super) async fn check_move(
    controller: &Controller,
    change: &Change<'_>,
    caller: &Caller,
    source: &AppId,
    target: &App,
    route: &Route,
) -> Result<()> {
    if caller.is_cluster_admin() {
        return Ok(());
    }
    caller.require(target, Role::Admin)?;
    claim_service(change, caller, target, &route.service).await?;
    // The paths move with their domain.
    if route.path != "/" {
        return Ok(());
    }
    let cluster = ClusterDomain::load(controller.config(), change.tx()).await?;
    check_site(&cluster, change.tx(), caller, target, &route.domain, Claim::DomainOf(source)).await
}

/// Refuses a name for an app if its default route would take a domain of the platform or of another app.
pub(crate) async fn check_default_domain(
    controller: &Controller,
    db: &impl GenericClient,
    caller: &Caller,
    app: &App,
) -> Result<()> {
    let cluster = ClusterDomain::load(controller.config(), db).await?;
    match cluster.of_app(&app.name).filter(|_| !caller.is_cluster_admin()) {
        Some(domain) => check_site(&cluster, db, caller, app, &domain, Claim::Domain).await,
        None => Ok(()),
    }
}

/// Refuses to give a team `added` more TCP or UDP routes if that exceeds its limit.
pub(crate) async fn check_tcp_limit(
    db: &impl GenericClient,
    caller: &Caller,
    team: &str,
    added: i64,
) -> Result<()> {
    if added == 0 || store::sharing::count_tcp_routes(db, team).await? + added <= MAX_TCP_ROUTES {
        return Ok(());
    }
    caller.require_cluster_admin(&format!(
        "having more than {MAX_TCP_ROUTES} TCP and UDP routes in team {team:?}"
    ))
}

/// Removes the name of a hidden app from a refusal.
pub(super) async fn conceal(
    db: &impl GenericClient,
    caller: Option<&Caller>,
    refusal: RouteRefusal,
) -> Result<RouteRefusal> {
    let Some(caller) = caller.filter(|caller| !caller.is_cluster_admin()) else {
        return Ok(refusal);
    };
    let RouteRefusal::Taken { app, .. } = &refusal else { return Ok(refusal) };
    let app = optional(store::apps::find(db, app).await)?;
    let is_visible = app.is_some_and(|app| caller.can(&app, Role::Viewer));
    Ok(if is_visible { refusal } else { RouteRefusal::Duplicate })
}

/// The claim keeps other apps from taking the name while the route exists, even if no release names it yet.
async fn claim_service(
    change: &Change<'_>,
    caller: &Caller,
    app: &App,
    service: &str,
) -> Result<()> {
    let (db, id) = (change.tx(), store::apps::id(app)?);
    let is_valid = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if !service.bytes().all(is_valid) {
        return Err(Error::field(
            "service",
            "must consist of lowercase letters, digits and dashes",
        ));
    }
    store::services::lock_names(change).await?;
    let is_own = !host_api::is_platform_service(service)
        && (store::sharing::owns_service(db, &id, service).await?
            || services::is_available_to(db, app, service).await?
                && store::services::other_owner(change, &id, service).await?.is_none());
    if is_own {
        return Ok(());
    }
    caller.require_cluster_admin(&format!(
        "a route to the service {service:?}, which does not belong to {},",
        app.name
    ))
}

fn check_port(caller: &Caller, route: &Route) -> Result<()> {
    let (port, kind) = (route.port, route.kind.as_str().to_uppercase());
    if port == 0 || u16::try_from(port).is_ok_and(|port| TCP_PORTS.contains(&port)) {
        return Ok(());
    }
    let (first, last) = (TCP_PORTS.start(), TCP_PORTS.end());
    caller.require_cluster_admin(&format!("a {kind} port outside the range {first} to {last}"))
}

/// What an app is about to get.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Claim<'a> {
    Path,
    Domain,
    /// A domain that this app gives up.
    DomainOf(&'a AppId),
}

/// A path needs the consent of the domain's app. A domain needs that of every app that has a route for it, and of the
/// app whose wildcard would otherwise receive its requests.
async fn check_site(
    cluster: &ClusterDomain,
    db: &impl GenericClient,
    caller: &Caller,
    app: &App,
    domain: &str,
    claim: Claim<'_>,
) -> Result<()> {
    let is_root = claim != Claim::Path;
    let mut names = vec![domain.to_owned()];
    if is_root {
        if let Some(what) = cluster.restriction(app, domain) {
            return caller.require_cluster_admin(&what);
        }
        names.extend(domains::wildcards(domain).filter(|name| cluster.is_owned_by(domain, name)));
    }
    let mut sites = store::sharing::sites(db, &names).await?;
    if let Claim::DomainOf(source) = claim {
        sites.retain(|site| site.domain != domain || site.app.as_ref() != Some(source));
    }
    let root_of = |name: &String| sites.iter().find(|site| site.is_root && site.domain == *name);
    let paths = sites.iter().filter(|site| is_root && !site.is_root && site.domain == domain);
    for site in names.iter().find_map(root_of).into_iter().chain(paths) {
        check_holder(db, caller, app, domain, site).await?;
    }
    Ok(())
}

async fn check_holder(
    db: &impl GenericClient,
    caller: &Caller,
    app: &App,
    domain: &str,
    site: &Site,
) -> Result<()> {
    let holder = match &site.app {
        Some(id) => optional(store::apps::find(db, id.as_str()).await)?,
        None => None,
    };
    let whose = match holder.filter(|holder| caller.can(holder, Role::Viewer)) {
        Some(holder) if holder.team_name() == app.team_name() => {
            return caller.require(&holder, Role::Admin);
        }
        Some(holder) => format!("app {} of team {}", holder.name, holder.team_name()),
        None => "another app".to_owned(),
    };
    Err(ApiError::conflict(format!(
        "the domain {domain} belongs to {whose}: choose another name, or ask a cluster admin"
    ))
    .into())
}
