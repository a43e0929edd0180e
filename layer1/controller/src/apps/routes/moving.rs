//! Moves a domain to another app. Its routes are changed in place, so they keep their certificate, settings and
//! restrictions, and routers never lack a route for it. An open domain inherits the restrictions of its new app.

use axum::extract::Path;
use controller_api::{App, Release, Role, Route, RouteMove};
use kit_http::{ApiError, Json};

use super::inheritance::{self, Cause};
use super::{is_whole_domain, key, label, limits, rights, secrets};
use crate::apps::{services, site_access};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::routes::normal;

/// `POST /apps/A/routes/:type/:id/move`
pub(crate) async fn post(
    controller: Controller,
    caller: Caller,
    Path((app, kind, id)): Path<(String, String, String)>,
    JsonBody(request): JsonBody<RouteMove>,
) -> Result<Json<Route>> {
    let (kind, id) = key(&kind, &id)?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    store::routes::lock(&change).await?;
    let source = caller.app(change.tx(), &app, Role::Admin).await?;
    let source_id = store::apps::id(&source)?;
    let root = store::routes::find_of(change.tx(), &source_id, kind, &id).await?;
    let target = caller.app(change.tx(), &request.app, Role::Admin).await.map_err(|error| {
        error.if_not_found(Error::field("app", format!("{:?} does not exist", request.app)))
    })?;
    let target = store::apps::lock(&change, &store::apps::id(&target)?).await?;
    check_apps(&root, &source, &target)?;

    let domain = normal(&root.domain);
    let mut routes = store::routes::of_app(change.tx(), &source_id).await?;
    routes.retain(|route| route.kind == kind && !route.shadowed && normal(&route.domain) == domain);
    let source_release = current_release(&change, &source).await?;
    let release = current_release(&change, &target).await?;
    for route in &mut routes {
        match &request.service {
            Some(service) if route.service == root.service => route.service.clone_from(service),
            _ if route.service == source_release.web_service(&source.name) => {
                route.service = release.web_service(&target.name);
            }
            Some(_) | None => services::rename(&mut route.service, &source, &target.name),
        }
        services::keep_name(change.tx(), &target, &mut route.service).await?;
        route.check().map_err(|refusal| super::refuse(&refusal, route))?;
        check_can_serve(&change, &target, &release, route).await?;
    }

    let cause = Cause::MovedByUser(request.other_routes);
    Box::pin(transfer(&controller, &mut change, &caller, &source, &target, routes, cause)).await?;
    let moved = store::routes::find(change.tx(), &id).await?;
    super::note_in_audit(&moved);
    audit::note("to", &target.name);
    audit::add_team(target.team_name());
    change.commit().await?;
    Ok(Json(secrets::shown(&caller, moved.without_page())))
}

/// Gives stored routes of one domain, which name their new services, to `target`. The lock on routes must be held.
/// `cause` applies to the routes that bring restrictions with them.
pub(super) async fn transfer(
    controller: &Controller,
    change: &mut Change<'_>,
    caller: &Caller,
    source: &App,
    target: &App,
    mut routes: Vec<Route>,
    cause: Cause<'_>,
) -> Result<()> {
    let source_id = store::apps::id(source)?;
    let target_id = store::apps::id(target)?;
    for route in &routes {
        let normalized = Route { domain: normal(&route.domain), ..route.clone() };
        rights::check_move(controller, change, caller, &source_id, target, &normalized).await?;
    }

    routes.sort_by_key(|route| route.path.len());
    let were_restricted = Vec::from_iter(routes.iter().map(Route::restricts_access));
    for route in &mut routes {
        route.restricted = !caller.is_cluster_admin();
        let usage = limits::check(change, Some(caller), &target_id, route, Some(route)).await?;
        route.parent_ref = store::routes::parent(&target_id);
        let own = route.settings.clone();
        let guards = inheritance::inherit(change, &target_id, route, true).await?;
        Box::pin(site_access::check_route(change.tx(), &target_id, route)).await?;
        if route.settings != own {
            store::routes::set_restrictions(change, route).await?;
        }
        store::routes::transfer(change, route, &target_id).await?;
        inheritance::save(change, guards).await?;
        usage.check_growth(change).await?;
        // An export of the former team's app may contain the key.
        if is_whole_domain(route) && source.team_name() != target.team_name() {
            store::certificate_orders::renew(change, &route.domain).await?;
        }
    }
    for (route, was_restricted) in routes.iter().zip(were_restricted) {
        if route.restricts_access() {
            let cause = if was_restricted { cause } else { Cause::Moved };
            Box::pin(inheritance::spread(controller, change, caller, route, cause)).await?;
        }
    }
    Ok(())
}

fn check_apps(route: &Route, source: &App, target: &App) -> Result<()> {
    let reason = if !is_whole_domain(route) {
        "only the route of a whole domain can be moved, and its paths move with it"
    } else if route.shadowed {
        "it is not served, because another route has the same domain"
    } else if source.id == target.id {
        "it belongs to that app already"
    } else if source.is_system() || target.is_system() {
        "the platform's apps neither give nor take domains"
    } else if target.is_preview() {
        "a preview is deleted with its pull request"
    } else {
        return Ok(());
    };
    Err(Error::invalid(format!("cannot move {} to {}: {reason}", label(route), target.name)))
}

/// An empty release if the app has none.
async fn current_release(change: &Change<'_>, app: &App) -> Result<Release> {
    match &app.release {
        Some(id) => store::releases::find_any(change.tx(), id.as_str()).await,
        None => Ok(Release::default()),
    }
}

/// Refuses an app at which the route's requests would fail.
async fn check_can_serve(
    change: &Change<'_>,
    app: &App,
    release: &Release,
    route: &Route,
) -> Result<()> {
    let id = store::apps::id(app)?;
    let service = &route.service;
    let known = services::named_by(release);
    let reason = match known.get(service.as_str()) {
        _ if store::maintenance::of_app(change.tx(), &id).await?.enabled => {
            "it is in maintenance mode. Turn that off first".to_owned()
        }
        // A redirect needs no job, because routers respond to its requests.
        _ if route.redirect_to.is_some() => return Ok(()),
        Some(kind) if store::jobs::can_serve(change.tx(), &id, kind, service).await? => {
            return Ok(());
        }
        Some(kind) => format!("no healthy {kind} job is running. Start one first"),
        None if known.is_empty() => "it has no service. Deploy it first".to_owned(),
        None => {
            let names = Vec::from_iter(known.keys().copied()).join(", ");
            format!(
                "it has no service {service:?}. Add that, or choose one of these with --service: {names}"
            )
        }
    };
    Err(ApiError::conflict(format!("cannot move {} to {}: {reason}", label(route), app.name))
        .into())
}
