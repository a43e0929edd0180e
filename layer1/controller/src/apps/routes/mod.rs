//! Routes of apps: the domains, paths and ports that point to services. `router_api` checks a route by itself;
//! this module checks it against other routes and the caller's rights, and stores it.

pub(crate) mod app_json;
pub(crate) mod certificates;
pub(crate) mod chain;
pub(crate) mod check;
mod domains;
pub(crate) mod inheritance;
mod limits;
pub(crate) mod maintenance;
mod managed;
pub(crate) mod managing;
pub(crate) mod migration;
pub(crate) mod moving;
mod redirects;
mod rights;
pub(crate) mod router_log;
pub(crate) mod routers;
mod secrets;

use axum::extract::Path;
use axum::response::Response;
use bytes::Bytes;
use controller_api::{EventType, Route, RouteKind};
use futures_util::TryStreamExt as _;
use http::{HeaderMap, HeaderName, HeaderValue};
use kit_http::{ApiError, ErrorCode, Json};
use kit_ids::{AppId, RouteId};
use kit_pg::PgError;
use router_api::{RouteBodyError, RouteRefusal, WARNING_HEADER};

pub(crate) use self::domains::ClusterDomain;
use self::inheritance::Cause;
use self::managed::Order;
pub(crate) use self::rights::{check_default_domain, check_tcp_limit};
use crate::apps::{protection, site_access};
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::{pages, removed_fields};
use crate::state::Controller;
use crate::store::change::{Change, Op};
use crate::store::{self, rows};

/// A stored route with warnings about it.
type Stored = (HeaderMap, Json<Route>);

/// `GET /routes`
pub(crate) async fn list(controller: Controller, caller: Caller) -> Result<Response> {
    let client = controller.client().await?;
    let apps = caller.visible(&client).await?.ids();
    let keys = store::routes::keys(&client, apps.as_deref()).await?;
    drop(client);
    let show = move |page: Vec<Route>| {
        Vec::from_iter(page.into_iter().map(|route| secrets::shown(&caller, route)))
    };
    pages::respond(pages::read(&controller, keys, store::routes::page).map_ok(show)).await
}

/// `GET /apps/A/routes`
pub(crate) async fn list_of_app(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
) -> Result<Json<Vec<Route>>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let routes = store::routes::of_app(&client, &app).await?;
    let shown = |route: Route| secrets::shown(&caller, route.without_page());
    Ok(Json(routes.into_iter().map(shown).collect()))
}

/// `POST /apps/A/routes`
pub(crate) async fn create(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Stored> {
    is_json(&headers)?;
    let app = store::apps::find_id(&controller.client().await?, &app).await?;
    removed_fields::route(&body)?;
    let route = Route::from_create_body(&body).map_err(|error| body_error(&error))?;
    let route = Route { restricted: !caller.is_cluster_admin(), ..route };
    let stored = commit_new(&controller, Some(&caller), &app, route).await?;
    Ok((warnings(&stored), Json(secrets::shown(&caller, stored))))
}

/// `GET /apps/A/routes/:type/:id`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path((app, kind, id)): Path<(String, String, String)>,
) -> Result<Json<Route>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let (kind, id) = key(&kind, &id)?;
    let route = store::routes::find_of(&client, &app, kind, &id).await?;
    Ok(Json(secrets::shown(&caller, route.without_page())))
}

/// `PUT /apps/A/routes/:type/:id`
pub(crate) async fn update(
    controller: Controller,
    caller: Caller,
    Path((app, kind, id)): Path<(String, String, String)>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Stored> {
    is_json(&headers)?;
    let mut client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let (kind, id) = key(&kind, &id)?;
    removed_fields::route(&body)?;
    let mut wanted =
        Route::from_update_body(&body, kind, id.clone()).map_err(|error| body_error(&error))?;
    let mut change = Change::begin(&mut client).await?;
    store::routes::lock(&change).await?;
    let stored = store::routes::find_of(change.tx(), &app, kind, &id).await?;
    protection::routes::check_change(controller.config(), &stored, Some(&wanted))?;
    secrets::restore(&caller, &mut wanted, &stored);
    inheritance::resolve_omitted(&body, &mut wanted, &stored)?;
    let choice = inheritance::choice(&wanted);
    let is_requested = wanted.restricts_access() || stored.restricts_access();
    let is_new_pair = wanted.wanted_certificate().is_some();
    let is_removal = certificates::is_removed(&wanted);
    let route = replace(&controller, &mut change, &caller, &app, &stored, wanted).await?;
    redirects::refuse_loop(&change, Some(&caller), &route).await?;
    note_in_audit(&route);
    if is_new_pair {
        audit::note("new_certificate", true);
    }
    if is_removal {
        audit::note("remove_certificate", true);
    }
    change.announce(Some(&app), EventType::Route, &id, Op::Update, &route)?;
    let is_opened = stored.restricts_access() && !route.restricts_access();
    if is_requested {
        let cause = Cause::Updated(&stored, choice);
        Box::pin(inheritance::spread(&controller, &mut change, &caller, &route, cause)).await?;
    }
    // It may have become public.
    let route = if is_opened { store::routes::find(change.tx(), &id).await? } else { route };
    change.commit().await?;
    let warnings = if is_new_pair { warnings(&route) } else { HeaderMap::new() };
    Ok((warnings, Json(secrets::shown(&caller, route.without_page()))))
}

/// `DELETE /apps/A/routes/:type/:id`
pub(crate) async fn delete(
    controller: Controller,
    Path((app, kind, id)): Path<(String, String, String)>,
) -> Result<()> {
    let mut client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let (kind, id) = key(&kind, &id)?;
    let mut change = Change::begin(&mut client).await?;
    store::routes::lock(&change).await?;
    let route = store::routes::find_of(change.tx(), &app, kind, &id).await?;
    protection::routes::check_change(controller.config(), &route, None)?;
    remove(&mut change, &app, &route).await?;
    note_in_audit(&route);
    change.commit().await?;
    Ok(())
}

/// Deletes a route, and with a domain the paths that only restrict it. The caller holds the lock on routes.
async fn remove(change: &mut Change<'_>, app: &AppId, route: &Route) -> Result<()> {
    let guards = inheritance::guards_of(change, route).await?;
    // The domain comes first, so that routers never serve it without its restricted paths.
    for removed in std::iter::once(route).chain(&guards) {
        let id = removed.id.as_ref().ok_or(Error::NotFound)?;
        store::routes::delete(change, id).await?;
        change.announce(Some(app), EventType::RouteDeletion, id, Op::Other, removed)?;
    }
    refuse_orphans(change, route).await
}

/// Stores a route that the controller has chosen, without checking the caller's rights.
pub(crate) async fn create_for(
    controller: &Controller,
    app: &AppId,
    route: Route,
) -> Result<Route> {
    commit_new(controller, None, app, route).await
}

/// Like [`create_for`], in the caller's transaction.
pub(crate) async fn create_in(
    controller: &Controller,
    change: &mut Change<'_>,
    app: &AppId,
    route: Route,
) -> Result<Route> {
    insert(controller, change, None, app, route).await
}

async fn commit_new(
    controller: &Controller,
    caller: Option<&Caller>,
    app: &AppId,
    route: Route,
) -> Result<Route> {
    let requested = route.clone();
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let stored = insert(controller, &mut change, caller, app, route).await?;
    if let Some(caller) = caller {
        if requested.restricts_access() {
            let cause = Cause::Added(inheritance::choice(&requested));
            Box::pin(inheritance::spread(controller, &mut change, caller, &stored, cause)).await?;
        }
        note_in_audit(&stored);
    }
    change.commit().await.map_err(|error| duplicate(error, &requested))?;
    Ok(stored)
}

/// Checks and stores a route. `caller` is `None` for one that the controller has chosen.
async fn insert(
    controller: &Controller,
    change: &mut Change<'_>,
    caller: Option<&Caller>,
    app: &AppId,
    mut route: Route,
) -> Result<Route> {
    route.parent_ref = store::routes::parent(app);
    route.maintenance = None;
    let requested = route.clone();
    let refused = |refusal: RouteRefusal| refuse(&refusal, &requested);
    let orders = controller.config().certificates.as_ref();
    // Copies and imports have a creation time, and keep the setting of their original.
    let has_original = route.created_at != router_api::zero_time();
    if route.kind == RouteKind::Http && route.compress.is_none() && !has_original {
        route.compress = Some(!store::apps::find(change.tx(), app.as_str()).await?.is_system());
    }
    route.normalize().map_err(refused)?;
    // Earlier versions stored such paths. The controller copies them, and an import sends them with their creation time.
    let is_new = caller.is_some() && !has_original;
    if is_new && route.kind == RouteKind::Http && route.path.contains(['?', '#']) {
        return Err(refused(RouteRefusal::Invalid(
            "a path with ? or # matches no request: remove the query or fragment from it",
        )));
    }
    protection::routes::check_new(change.tx(), controller.config(), &route).await?;
    store::routes::lock(change).await?;
    let usage = limits::check(change, caller, app, &route, None).await?;
    keep_service(change, app, &mut route).await?;
    if let Some(caller) = caller {
        rights::check(controller, change, caller, app, &route, None).await?;
    }
    if let Err(refusal) = store::routes::check_conflicts(change, &mut route, None).await? {
        return Err(refused(rights::conceal(change.tx(), caller, refusal).await?));
    }
    if is_whole_domain(&route) {
        store::certificate_orders::discard_foreign(change, app, &route.domain).await?;
    }
    // An empty certificate counts as none and is returned as sent.
    if let Some(pair) = route.wanted_certificate() {
        route.certificate = store::certificates::store(change, &pair).await?;
    }
    if is_new {
        route.certificate.as_ref().map_or(Ok(()), certificates::check_chain)?;
        if redirects_by_default(change, &route).await? {
            route.settings.get_or_insert_default().https_redirect.get_or_insert(true);
        }
    }
    let order = managed::expect(change, orders, app, &mut route).await?;
    let guards = Box::pin(inheritance::inherit(change, app, &mut route, has_original)).await?;
    if is_new {
        Box::pin(inheritance::refuse_bypass(change, app, &route)).await?;
        Box::pin(site_access::check_route(change.tx(), app, &route)).await?;
    }
    let mut stored = store::routes::insert(change, route, order == Order::ReplacesUpload).await?;
    // The controller copies a domain together with its paths.
    if caller.is_some() {
        Box::pin(inheritance::save(change, guards)).await?;
    }
    usage.check_growth(change).await?;
    let id = stored.id.clone().ok_or(Error::NotFound)?;
    let announced = store::routes::find(change.tx(), &id).await?;
    redirects::refuse_loop(change, caller, &announced).await?;
    stored.managed_certificate.clone_from(&announced.managed_certificate);
    stored.router_log = announced.router_log;
    stored.sleeps = announced.sleeps;
    stored.maintenance.clone_from(&announced.maintenance);
    change.announce(Some(app), EventType::Route, &id, Op::Create, &announced)?;
    Ok(stored.without_page())
}

/// Whether a new route redirects HTTP to HTTPS because of its upload, or because the route of its domain does.
async fn redirects_by_default(change: &Change<'_>, route: &Route) -> Result<bool> {
    if route.kind != RouteKind::Http || route.path == "/" {
        return Ok(certificates::has_valid(route) && !host_api::is_platform_service(&route.service));
    }
    let routes = store::routes::of_domain(change.tx(), &route.domain).await?;
    let settings = routes.into_iter().find(is_whole_domain).and_then(|root| root.settings);
    Ok(settings.is_some_and(|settings| settings.https_redirect == Some(true)))
}

/// A renamed app's services keep their names, but clients derive them from the current name.
async fn keep_service(change: &Change<'_>, app: &AppId, route: &mut Route) -> Result<()> {
    let app = store::apps::find(change.tx(), app.as_str()).await?;
    crate::apps::services::keep_name(change.tx(), &app, &mut route.service).await
}

/// Deletes all routes of an app and its maintenance page, and returns the routes.
pub(crate) async fn delete_all_of(controller: &Controller, app: &AppId) -> Result<Vec<Route>> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let found = delete_all_in(&mut change, app).await?;
    change.commit().await?;
    Ok(found)
}

/// Like [`delete_all_of`], in the caller's transaction.
pub(crate) async fn delete_all_in(change: &mut Change<'_>, app: &AppId) -> Result<Vec<Route>> {
    store::routes::lock(change).await?;
    store::maintenance::delete(change, app).await?;
    let found = store::routes::of_app(change.tx(), app).await?;
    store::routes::delete_all_of(change, app).await?;
    for route in &found {
        let id = rows::text_of(route.id.as_ref()).unwrap_or_default();
        change.announce(Some(app), EventType::RouteDeletion, id, Op::Other, route)?;
    }
    Ok(found)
}

fn is_whole_domain(route: &Route) -> bool {
    route.kind == RouteKind::Http && route.path == "/"
}

/// The domain and path, or the port.
fn label(route: &Route) -> String {
    match route.kind {
        RouteKind::Http => format!("{}{}", route.domain, route.path.trim_end_matches('/')),
        RouteKind::Tcp | RouteKind::Udp => format!("{}:{}", route.kind, route.port),
    }
}

fn note_in_audit(route: &Route) {
    audit::note("route", label(route));
    audit::note("service", &route.service);
    if let Some(domain) = &route.redirect_to {
        audit::note("redirect_to", domain);
    }
    if let Some(limit) = &route.rate_limit {
        audit::note("rate_limit", limit);
    }
    if route.is_public() {
        audit::note("public", true);
    }
    if let Some(settings) = route.settings.as_ref().filter(|settings| !settings.users.is_empty()) {
        audit::note("users", Vec::from_iter(settings.users.iter().map(|user| &user.name)));
    }
}

async fn refuse_orphans(change: &Change<'_>, route: &Route) -> Result<()> {
    if !is_whole_domain(route) {
        return Ok(());
    }
    let has_paths = store::routes::has_paths(change, route).await?;
    if has_paths { Err(refuse(&RouteRefusal::Dependents, route)) } else { Ok(()) }
}

/// Domain and draining cannot change; a body without a certificate keeps the stored one.
async fn replace(
    controller: &Controller,
    change: &mut Change<'_>,
    caller: &Caller,
    app: &AppId,
    stored: &Route,
    wanted: Route,
) -> Result<Route> {
    let (requested, orders) = (wanted.clone(), controller.config().certificates.as_ref());
    if wanted.kind == RouteKind::Http
        && store::routes::normal(&wanted.domain) != store::routes::normal(&stored.domain)
    {
        return Err(Error::NotFound);
    }
    let mut route = Route {
        parent_ref: store::routes::parent(app),
        drain_backends: stored.drain_backends,
        created_at: stored.created_at,
        upgrades: wanted.upgrades.clone().or_else(|| stored.upgrades.clone()),
        log_requests: wanted.log_requests.or(stored.log_requests),
        settings: wanted.settings.clone().or_else(|| stored.settings.clone()),
        redirect_to: wanted.redirect_to.clone().or_else(|| stored.redirect_to.clone()),
        strip_prefix: wanted.strip_prefix.or(stored.strip_prefix),
        compress: wanted.compress.or(stored.compress),
        rate_limit: wanted.rate_limit.clone().or_else(|| stored.rate_limit.clone()),
        ..wanted
    };
    if route.kind != RouteKind::Http && route.port == 0 {
        route.port = stored.port;
    }
    route.normalize().map_err(|refusal| refuse(&refusal, &requested))?;
    let usage = limits::check(change, Some(caller), app, &route, Some(stored)).await?;
    if route.service != stored.service {
        keep_service(change, app, &mut route).await?;
    }
    let is_same_service = route.service == stored.service;
    route.restricted = if is_same_service { stored.restricted } else { !caller.is_cluster_admin() };
    rights::check(controller, change, caller, app, &route, Some(stored)).await?;
    let id = stored.id.clone().ok_or(Error::NotFound)?;
    if !stored.shadowed
        && let Err(refusal) = store::routes::check_conflicts(change, &mut route, Some(&id)).await?
    {
        let refusal = rights::conceal(change.tx(), Some(caller), refusal).await?;
        return Err(refuse(&refusal, &requested));
    }
    if is_whole_domain(&route) && !is_whole_domain(stored) && !stored.shadowed {
        store::certificate_orders::discard_foreign(change, app, &route.domain).await?;
    }
    if stored.path == "/" && route.path != "/" {
        refuse_orphans(change, stored).await?;
    }

    if certificates::is_removed(&requested)
        && !is_whole_domain(stored)
        && stored.certificate.is_none()
    {
        return Err(Error::invalid(format!(
            "cannot remove a certificate from {}: update the route of the whole domain instead",
            label(stored)
        )));
    }
    route.certificate = certificates::upload_after_update(change, stored, &route).await?;
    // A new upload cancels the replacement of the previous one.
    let is_kept = certificates::is_same(&route, stored);
    route.managed_certificate = stored.managed_certificate.clone().filter(|_| is_kept);
    let order = managed::expect(change, orders, app, &mut route).await?;
    if order == Order::NotRequested && managed::is_wanted(&requested) {
        return Err(managed::refusal(orders, &route));
    }

    inheritance::normalize(&mut route);
    let reaches_other_pages = !is_same_service
        || (route.kind == RouteKind::Http && route.path != stored.path)
        || route.strip_prefix != stored.strip_prefix
        || route.redirect_to != stored.redirect_to;
    let is_port = route.kind != RouteKind::Http;
    let mut guards = Vec::new();
    if reaches_other_pages || (is_port && route.restricts_access() && !stored.restricts_access()) {
        // It keeps the restrictions that it has, like a copy.
        guards = Box::pin(inheritance::inherit(change, app, &mut route, !is_port)).await?;
        Box::pin(inheritance::refuse_bypass(change, app, &route)).await?;
    }
    if !stored.shadowed {
        Box::pin(site_access::check_route(change.tx(), app, &route)).await?;
    }

    let updated = store::routes::update(change, &id, route, order == Order::ReplacesUpload).await?;
    Box::pin(inheritance::save(change, guards)).await?;
    usage.check_growth(change).await?;
    if !certificates::is_removed(&requested) {
        certificates::refuse_loss(stored, &updated)?;
    } else if managed::has_ordered(stored) && managed::has_ordered(&updated) {
        return Err(Error::invalid(format!(
            "the certificate of {} is automatic: to remove it, add --no-auto-certificate",
            stored.domain
        )));
    }
    if certificates::is_same(&updated, stored) || !certificates::has_valid(&updated) {
        return Ok(updated);
    }
    store::routes::redirect_to_https(change, &updated.domain).await?;
    store::routes::find(change.tx(), &id).await
}

fn key(kind: &str, id: &str) -> Result<(RouteKind, RouteId)> {
    let kind = kind.parse().map_err(|_| Error::NotFound)?;
    let id = id.parse().map_err(|_| Error::NotFound)?;
    Ok((kind, id))
}

fn is_json(headers: &HeaderMap) -> Result<()> {
    let mut types = headers.get_all(http::header::CONTENT_TYPE).iter();
    if types.any(|value| value.to_str().is_ok_and(|value| value.contains("application/json"))) {
        return Ok(());
    }
    Err(Error::invalid("Content-Type must be application/json"))
}

fn body_error(error: &RouteBodyError) -> Error {
    match error {
        RouteBodyError::Type => Error::field(router_api::TYPE_FIELD, router_api::TYPE_MESSAGE),
        RouteBodyError::Json(_) => ApiError::syntax().into(),
    }
}

/// Warnings about a route that was just stored.
fn warnings(route: &Route) -> HeaderMap {
    let certificate = route.certificate.as_ref().filter(|certificate| !certificate.is_empty());
    let warnings = certificate.map(|own| certificates::warnings(&own.cert, &route.domain));
    let lines = warnings.into_iter().flatten().filter_map(|text| HeaderValue::from_str(&text).ok());
    lines.map(|line| (HeaderName::from_static(WARNING_HEADER), line)).collect()
}

/// A refusal as the error that clients know.
fn refuse(refusal: &RouteRefusal, requested: &Route) -> Error {
    let code = match refusal {
        RouteRefusal::Duplicate | RouteRefusal::Taken { .. } | RouteRefusal::ReservedPort => {
            ErrorCode::Conflict
        }
        RouteRefusal::Invalid(_)
        | RouteRefusal::Domain(_)
        | RouteRefusal::NoRoot { .. }
        | RouteRefusal::RedirectLoop(_)
        | RouteRefusal::Certificate(_)
        | RouteRefusal::Dependents => ErrorCode::Validation,
    };
    let error = ApiError::new(code, refusal.to_string());
    // Private keys must not reach terminals and logs.
    match serde_json::to_value(requested.without_certificate()) {
        Ok(detail) if refusal.has_detail() => error.with_detail(detail).into(),
        Ok(_) | Err(_) => error.into(),
    }
}

fn duplicate(error: PgError, requested: &Route) -> Error {
    let is_duplicate = matches!(error, PgError::Unique { .. });
    if is_duplicate { refuse(&RouteRefusal::Duplicate, requested) } else { error.into() }
}
