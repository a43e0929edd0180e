//! Keeps what is private private: new routes inherit passwords and allow lists, and a change of them reaches the other
//! routes to the same pages. Every route passes [`inherit`] before it is stored. Callers hold the lock on routes.
//!
//! The platform's apps are exempt, because a restriction on the wrong domain would lock out the platform's own clients.

pub(crate) mod previews;
mod rules;

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{
    App, EventType, META_PREVIEW_OF, OtherRoutes, Role, Route, RouteKind, UnsafeApp,
};
use kit_ids::AppId;
use kit_pg::GenericClient;
use serde_json::Value;

use self::rules::{Access, Origin, Routes, serves};
use super::{ClusterDomain, is_whole_domain, label, limits};
use crate::apps::site_access;
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;
use crate::store::change::{Change, Op};

/// How many routes a refusal names.
const MAX_NAMED: usize = 10;

/// Gives a normalized route that is about to be stored its restrictions. Returns the restricted paths that it needs
/// below it, for [`save`].
pub(super) async fn inherit(
    change: &Change<'_>,
    app: &AppId,
    route: &mut Route,
    is_copy: bool,
) -> Result<Vec<Route>> {
    let origin = if is_copy { Origin::Copy } else { Origin::Request };
    normalize(route);
    if route.kind != RouteKind::Http && route.restricts_access() && !is_copy {
        return Err(Error::invalid("only HTTP routes can have a password or an allow list"));
    }
    let db = change.tx();
    if !store::routes::may_be_restricted(db, app, &route.domain).await?
        || store::apps::find(db, app.as_str()).await?.is_system()
    {
        return Ok(Vec::new());
    }

    let owner = store::routes::parent(app);
    let routes = Routes::new(owner.clone(), store::routes::around(db, app, &route.domain).await?);
    if let Some(bypassed) = routes.bypassed_by(route).filter(|_| !is_copy) {
        return Err(Error::invalid(format!(
            "a TCP port for the service {} would bypass the restrictions of {}. To open it to everybody, add it with \
             `flynn route add tcp --public`",
            route.service,
            label(bypassed)
        )));
    }
    routes.inherit(route, origin);
    if is_copy || !is_whole_domain(route) || routes.reaches(&route.service) {
        return Ok(routes.guards_for(route));
    }

    // The domain replaces the service's last one.
    let removed = store::routes::last_removed(db, app, &route.service).await?;
    let removed =
        Routes::new(owner, removed.into_iter().map(|old| Route { domain: String::new(), ..old }));
    removed.inherit(route, origin);
    Ok(removed.guards_for(route))
}

/// Refuses a route that is still open after [`inherit`] if another app restricts its service. Passwords are not copied
/// from there, because later changes would not reach the copy.
pub(super) async fn refuse_bypass(change: &Change<'_>, app: &AppId, route: &Route) -> Result<()> {
    if !bypasses_other_app(change.tx(), app, route).await? {
        return Ok(());
    }
    let is_port = route.kind == RouteKind::Tcp;
    let restrict =
        if is_port { "" } else { "Restrict this route with `--add-user` or `--allow`. " };
    Err(Error::invalid(format!(
        "an open route to the service {} would bypass the restrictions of another app's route to it. {restrict}To open \
         it to everybody, add `--public`",
        route.service
    )))
}

/// Whether a route of `app` opens a service that another app's route restricts, without being public on purpose.
async fn bypasses_other_app(db: &impl GenericClient, app: &AppId, route: &Route) -> Result<bool> {
    let is_port = route.kind == RouteKind::Tcp;
    if !(is_port || serves(route)) || route.restricts_access() || route.is_public() {
        return Ok(false);
    }
    let others = store::routes::of_others_to(db, app, &route.service).await?;
    if !others.iter().any(|other| serves(other) && other.restricts_access())
        || store::apps::find(db, app.as_str()).await?.is_system()
    {
        return Ok(false);
    }
    if is_port {
        return Ok(true);
    }
    // A path opens nothing that the route above it already serves.
    let around = store::routes::around(db, app, &route.domain).await?;
    Ok(Routes::new(store::routes::parent(app), around).is_entry(route))
}

/// Drops what applies only to one request, and the mark `public` of a restricted route.
pub(super) fn normalize(route: &mut Route) {
    if let Some(settings) = &mut route.settings {
        settings.other_routes = None;
        settings.public &= !settings.restricts_access();
    }
}

pub(super) fn choice(wanted: &Route) -> Option<OtherRoutes> {
    wanted.settings.as_ref()?.other_routes
}

/// Refuses an update whose settings omit a stored list: some clients mean to keep it, and others to empty it. Making the
/// route public removes both lists, and the mark `public` stays unless the body names it.
pub(super) fn resolve_omitted(body: &[u8], wanted: &mut Route, stored: &Route) -> Result<()> {
    let Some(settings) = &mut wanted.settings else { return Ok(()) };
    if settings.public && !stored.is_public() {
        settings.allow.clear();
        settings.users.clear();
        return Ok(());
    }
    let Some(stored) = &stored.settings else { return Ok(()) };
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let omits = |name: &str| {
        body.get("settings").and_then(|named| named.get(name)).is_none_or(Value::is_null)
    };
    settings.public |= stored.public && omits("public");
    for (name, is_empty) in [("users", stored.users.is_empty()), ("allow", stored.allow.is_empty())]
    {
        if !is_empty && omits(name) {
            return Err(Error::invalid(format!(
                "the settings omit the route's list `{name}`: send the list (`\"{name}\": []` empties it), or update the CLI"
            )));
        }
    }
    Ok(())
}

/// Stores and announces routes that are new, or whose restrictions have changed.
pub(super) async fn save(change: &mut Change<'_>, routes: Vec<Route>) -> Result<()> {
    for route in routes {
        let app = app_of(&route)?;
        if let Some(id) = &route.id {
            Box::pin(site_access::check_route(change.tx(), &app, &route)).await?;
            store::routes::set_restrictions(change, &route).await?;
            store::routes::announce_route(change, id).await?;
            continue;
        }
        let id = store::routes::insert(change, route, false).await?.id.ok_or(Error::NotFound)?;
        let added = store::routes::find(change.tx(), &id).await?;
        change.announce(Some(&app), EventType::Route, &id, Op::Create, &added)?;
    }
    Ok(())
}

/// What has happened to a route whose restrictions other routes may follow.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cause<'a> {
    Added(Option<OtherRoutes>),
    /// With the route as it was.
    Updated(&'a Route, Option<OtherRoutes>),
    /// A user has moved it from another app. The default domain may be in use there, so it needs the choice too.
    MovedByUser(Option<OtherRoutes>),
    /// It came from another app, and there is nothing to choose. Only the routes that follow without a choice do.
    Moved,
}

/// Applies the restrictions of a route that was just stored to the other routes that they concern.
pub(super) async fn spread(
    controller: &Controller,
    change: &mut Change<'_>,
    caller: &Caller,
    route: &Route,
    cause: Cause<'_>,
) -> Result<()> {
    let (before, choice) = match cause {
        Cause::Added(choice) | Cause::MovedByUser(choice) => (None, choice),
        Cause::Updated(before, choice) => (Some(before), choice),
        Cause::Moved => (None, None),
    };
    let is_unchanged = before.map(Access::of).unwrap_or_default() == Access::of(route);
    if route.kind != RouteKind::Http || route.shadowed || (is_unchanged && choice.is_none()) {
        return Ok(());
    }
    let id = app_of(route)?;
    let app = store::apps::find(change.tx(), id.as_str()).await?;
    if app.is_system() {
        return Ok(());
    }

    let previews = store::apps::with_meta(change.tx(), META_PREVIEW_OF, id.as_str()).await?;
    let previews = Vec::from_iter(previews.into_iter().filter_map(|preview| preview.id));
    let mut original = load(controller, change, &app, &previews).await?;
    if matches!(cause, Cause::MovedByUser(_)) {
        original.default_domains.clear();
    }
    let mut routes = original.clone();
    let undecided = routes.spread(before, route, choice);
    if !undecided.is_empty() && !matches!(cause, Cause::Moved) {
        return Err(undecided_error(route, &undecided));
    }
    let open_port = routes.open_ports().into_iter().find(|port| port.service == route.service);
    if let Some(port) = open_port.filter(|_| choice == Some(OtherRoutes::Follow)) {
        return Err(Error::invalid(format!(
            "{} cannot follow, because a TCP port has no restrictions. {}",
            label(port),
            bypass_fix(&app.name, port)
        )));
    }

    let mut changes = Vec::new();
    for other in routes.changes(&original) {
        let owner = app_of(&other)?;
        let may_change = owner == id
            || previews.contains(&owner)
            || caller.can(&store::apps::find(change.tx(), owner.as_str()).await?, Role::Admin);
        if may_change {
            changes.push(other);
        } else if choice != Some(OtherRoutes::Keep) && !matches!(cause, Cause::Moved) {
            return Err(Error::invalid(format!(
                "the change also concerns {}, which requires the role admin on its app. To leave that route as it is, \
                 add `--other-routes keep`",
                label(&other)
            )));
        }
    }
    if !changes.is_empty() {
        audit::note("other_routes", Vec::from_iter(changes.iter().map(label)));
        let usage = limits::check(change, Some(caller), &id, route, Some(route)).await?;
        save(change, changes).await?;
        usage.check_growth(change).await?;
    }
    for preview in &previews {
        Box::pin(previews::restrict(controller, change, &id, preview)).await?;
    }
    Ok(())
}

async fn load(
    controller: &Controller,
    change: &Change<'_>,
    app: &App,
    previews: &[AppId],
) -> Result<Routes> {
    let db = change.tx();
    let id = store::apps::id(app)?;
    let mut stored = store::routes::around(db, &id, "").await?;
    if !previews.is_empty() {
        let ids = Vec::from_iter(previews.iter().map(ToString::to_string));
        stored.extend(store::routes::of_apps(db, &ids).await?);
    }
    let cluster = ClusterDomain::load(controller.config(), db).await?;
    let mut routes = Routes::new(store::routes::parent(&id), stored);
    routes.default_domains = cluster.default_domains(app);
    routes.previews = previews.iter().map(store::routes::parent).collect();
    Ok(routes)
}

fn undecided_error(route: &Route, others: &BTreeSet<String>) -> Error {
    let mut names = Vec::from_iter(others.iter().take(MAX_NAMED).cloned()).join(", ");
    if others.len() > MAX_NAMED {
        names = format!("{names} and {} more", others.len() - MAX_NAMED);
    }
    Error::invalid(format!(
        "changing the access to {} also concerns {names}. Add `--other-routes follow` to apply the change there too, \
         or `--other-routes keep` to leave that access as it is",
        label(route)
    ))
}

fn bypass_fix(app: &str, route: &Route) -> String {
    let id = route.full_id().unwrap_or_default();
    format!(
        "Remove it with `flynn -a {app} route remove {id}`, or keep it open with `flynn -a {app} route update {id} --public`"
    )
}

/// Whether removing the route, one of an app's `routes`, would open its path.
pub(crate) fn is_guard(routes: &[Route], route: &Route) -> bool {
    let of_domain = routes.iter().filter(|other| other.domain == route.domain);
    route.restricts_access()
        && Routes::new(route.parent_ref.clone(), of_domain.cloned()).is_guard(route)
}

/// The paths of a domain that only restrict its own service. They are deleted with it.
pub(super) async fn guards_of(change: &Change<'_>, root: &Route) -> Result<Vec<Route>> {
    if !is_whole_domain(root) || root.shadowed {
        return Ok(Vec::new());
    }
    let mut paths = store::routes::of_domain(change.tx(), &root.domain).await?;
    let routes = Routes::new(root.parent_ref.clone(), paths.clone());
    paths.retain(|path| path.parent_ref == root.parent_ref && routes.is_guard(path));
    Ok(paths)
}

/// The apps whose restricted pages are open at another address, which earlier versions allowed.
pub(crate) async fn unsafe_apps(db: &impl GenericClient) -> Result<Vec<UnsafeApp>> {
    let stored = store::routes::around_restricted(db).await?;
    let mut by_domain: BTreeMap<&str, Vec<&Route>> = BTreeMap::new();
    let mut by_owner: BTreeMap<&str, Vec<&Route>> = BTreeMap::new();
    for route in &stored {
        by_owner.entry(&route.parent_ref).or_default().push(route);
        if route.kind == RouteKind::Http {
            by_domain.entry(&route.domain).or_default().push(route);
        }
    }

    let ids =
        Vec::from_iter(stored.iter().filter_map(|route| Some(app_of(route).ok()?.to_string())));
    let apps = store::apps::with_ids(db, &ids).await?;
    let mut found: Vec<UnsafeApp> = Vec::new();
    for app in apps.iter().filter(|app| !app.is_system()) {
        let name = &app.name;
        let owner = store::routes::parent(&store::apps::id(app)?);
        let Some(own) = by_owner.get(owner.as_str()) else { continue };
        let domains = BTreeSet::from_iter(own.iter().map(|route| route.domain.as_str()));
        let http = domains.into_iter().filter_map(|domain| by_domain.get(domain)).flatten();
        let ports = own.iter().filter(|route| route.kind != RouteKind::Http);
        let routes = Routes::new(owner.clone(), http.chain(ports).copied().cloned());
        if let Some((route, open)) = routes.gap() {
            let site = label(route);
            found.push(UnsafeApp {
                app: name.clone(),
                problem: format!("{site} is restricted, but {open} serves its pages to everybody"),
                fix: format!(
                    "Restrict it with `flynn -a {name} route update {site} --other-routes follow`, or keep it open with \
                     `flynn -a {name} route update {open} --public`"
                ),
            });
        }
        found.extend(routes.open_ports().into_iter().map(|port| UnsafeApp {
            app: name.clone(),
            problem: format!("{} bypasses the restrictions of its service's domains", label(port)),
            fix: bypass_fix(name, port),
        }));
    }
    // A port can bypass a route of its own app and one of another app.
    for app in bypassing_apps(db).await? {
        if found.iter().all(|listed| listed.fix != app.fix) {
            found.push(app);
        }
    }
    Ok(found)
}

/// The apps with an open route to a service that another app restricts.
async fn bypassing_apps(db: &impl GenericClient) -> Result<Vec<UnsafeApp>> {
    let mut found = Vec::new();
    for route in store::routes::to_services_restricted_by_others(db).await? {
        let Ok(id) = app_of(&route) else { continue };
        let Some(app) = optional(store::apps::find(db, id.as_str()).await)? else { continue };
        if !bypasses_other_app(db, &id, &route).await? {
            continue;
        }
        let problem = format!(
            "{} bypasses the restrictions of another app's route to the service {}",
            label(&route),
            route.service
        );
        found.push(UnsafeApp { fix: bypass_fix(&app.name, &route), app: app.name, problem });
    }
    Ok(found)
}

fn app_of(route: &Route) -> Result<AppId> {
    route.parent_ref.rsplit('/').next().and_then(|id| id.parse().ok()).ok_or(Error::NotFound)
}
