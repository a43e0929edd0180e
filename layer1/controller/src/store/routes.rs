//! Queries of routes, and checks of a route against all others.

use controller_api::{EventType, Route, RouteKind};
use kit_http::ApiError;
use kit_ids::{AppId, RouteId};
use kit_pg::Row;
use router_api::{
    DomainName, HttpSettings, Maintenance, ManagedCertificate, RouteRefusal, TCP_PORTS,
};

use super::change::{Change, Op};
use super::encryption::columns::ROUTE_SETTINGS;
use super::{
    AppFilter, Db, Keys, all, certificates, execute, key_and_size, one, optional_row, query_rows,
    rows, scalar, single_row, uncached,
};
use crate::error::{Error, Result};

const SELECT: &str = "SELECT routes.id::text AS id, type, parent_ref, service, port, leader, domain, path, \
     sticky, drain_backends, disable_keep_alives, upgrades, log_requests, shadowed, settings, \
     redirect_to, strip_prefix, rate_limit, compress, restricted, \
     maintenance.since IS NOT NULL AS in_maintenance, maintenance.page, \
     type = 'http' AND parent_ref IN ( \
       SELECT 'controller/apps/' || apps.id::text FROM apps WHERE apps.router_log) AS router_log, \
     type = 'http' AND service IN (SELECT unnest(held_services) FROM scaling_policies) AS sleeps, \
     managed_domain, problem, due_at, challenge, \
     routes.certificate_id IS NULL AND managed_certificate IS NOT NULL AS is_issued, \
     routes.created_at, routes.updated_at, \
     certificates.id::text AS certificate_id, cert, key, certificates.created_at AS cert_created_at, \
     certificates.updated_at AS cert_updated_at \
     FROM routes LEFT JOIN ( \
       SELECT managed.domain AS managed_domain, managed.certificate_id AS managed_certificate, \
         problem, due_at, challenge FROM managed_certificates AS managed) AS managed \
       ON managed_domain = domain AND path = '/' AND NOT shadowed AND (certificate_id IS NULL OR replaces_upload) \
       AND settings ->> 'auto_certificate' IS DISTINCT FROM 'false' \
     LEFT JOIN maintenance ON type = 'http' AND maintenance.since IS NOT NULL \
       AND parent_ref = 'controller/apps/' || maintenance.app_id::text \
     LEFT JOIN certificates ON certificates.id = coalesce(certificate_id, managed_certificate)";

/// The prefix of `parent_ref` for routes that belong to an app.
const PARENT: &str = "controller/apps/";

pub(crate) async fn list(db: &impl Db) -> Result<Vec<Route>> {
    let query = format!("{SELECT} WHERE deleted_at IS NULL ORDER BY routes.created_at DESC");
    all(db, &query, &[], from_row).await
}

/// The routes of these apps, the newest first. A size includes the certificate and the maintenance page; that of an
/// automatic certificate is an estimate.
pub(crate) async fn keys(db: &impl Db, apps: AppFilter<'_>) -> Result<Keys> {
    let query = "SELECT routes.id::text, \
           (octet_length(routes::text) + coalesce(octet_length(cert), 4096) + coalesce(octet_length(page), 0))::bigint \
         FROM routes LEFT JOIN certificates ON certificates.id = certificate_id \
         LEFT JOIN maintenance ON since IS NOT NULL AND parent_ref = 'controller/apps/' || maintenance.app_id::text \
         WHERE deleted_at IS NULL AND ($1::text[] IS NULL OR parent_ref = ANY($1::text[])) \
         ORDER BY routes.created_at DESC";
    let parents = apps.map(|apps| Vec::from_iter(apps.iter().map(|app| format!("{PARENT}{app}"))));
    uncached::all(db, query, &[&parents], key_and_size).await
}

/// The routes with these IDs, in that order.
pub(crate) async fn page(db: kit_pg::Client, ids: Vec<String>) -> Result<Vec<Route>> {
    let query = format!(
        "{SELECT} WHERE deleted_at IS NULL AND routes.id = ANY($1::text[]::uuid[]) \
         ORDER BY array_position($1::text[], routes.id::text)"
    );
    uncached::all(&db, &query, &[&ids], from_row).await
}

/// The routes of these apps.
pub(crate) async fn of_apps(db: &impl Db, apps: &[String]) -> Result<Vec<Route>> {
    let query = format!(
        "{SELECT} WHERE deleted_at IS NULL AND parent_ref = ANY($1) ORDER BY routes.created_at DESC"
    );
    let parents: Vec<_> = apps.iter().map(|app| format!("{PARENT}{app}")).collect();
    uncached::all(db, &query, &[&parents], from_row).await
}

pub(crate) async fn of_app(db: &impl Db, app: &AppId) -> Result<Vec<Route>> {
    let query = format!(
        "{SELECT} WHERE deleted_at IS NULL AND parent_ref = $1 ORDER BY routes.created_at DESC"
    );
    all(db, &query, &[&parent(app)], from_row).await
}

/// The routes that are served for a domain and its paths, of any app.
pub(crate) async fn of_domain(db: &impl Db, domain: &str) -> Result<Vec<Route>> {
    let query = format!(
        "{SELECT} WHERE deleted_at IS NULL AND type = 'http' AND NOT shadowed AND domain = $1"
    );
    all(db, &query, &[&domain], from_row).await
}

/// The condition for a route that may have a password or an allow list. Encrypted settings hide whether they have users.
const MAY_RESTRICT: &str = "settings ?| array['users', 'allow', '$encrypted']";

/// Whether a route of the app or of the domain may restrict access, including deleted ones.
pub(crate) async fn may_be_restricted(db: &impl Db, app: &AppId, domain: &str) -> Result<bool> {
    let query = format!(
        "SELECT EXISTS (SELECT 1 FROM routes WHERE {MAY_RESTRICT} \
           AND (parent_ref = $1 OR (type = 'http' AND domain = $2)))"
    );
    scalar(db, &query, &[&parent(app), &domain]).await
}

/// The HTTP routes of other apps to a service that may restrict access.
pub(crate) async fn of_others_to(db: &impl Db, app: &AppId, service: &str) -> Result<Vec<Route>> {
    let query = format!(
        "{SELECT} WHERE deleted_at IS NULL AND type = 'http' AND parent_ref <> $1 AND routes.service = $2 \
           AND {MAY_RESTRICT}"
    );
    all(db, &query, &[&parent(app), &service], from_row).await
}

/// The routes to services for which another app may have a restricted route.
pub(crate) async fn to_services_restricted_by_others(db: &impl Db) -> Result<Vec<Route>> {
    let query = format!(
        "{SELECT} WHERE deleted_at IS NULL AND EXISTS (SELECT 1 FROM routes AS other \
           WHERE other.deleted_at IS NULL AND other.service = routes.service \
             AND other.parent_ref <> routes.parent_ref AND other.{MAY_RESTRICT})"
    );
    uncached::all(db, &query, &[], from_row).await
}

/// The routes of an app, and those of any app on its domains or on `domain`.
pub(crate) async fn around(db: &impl Db, app: &AppId, domain: &str) -> Result<Vec<Route>> {
    let query = format!(
        "{SELECT} WHERE deleted_at IS NULL AND (parent_ref = $1 OR (type = 'http' AND (domain = $2 \
           OR domain IN (SELECT own.domain FROM routes AS own WHERE own.deleted_at IS NULL AND own.parent_ref = $1))))"
    );
    all(db, &query, &[&parent(app), &domain], from_row).await
}

/// Like [`around`], for all apps that may have a restricted route.
pub(crate) async fn around_restricted(db: &impl Db) -> Result<Vec<Route>> {
    let query = format!(
        "WITH own AS (SELECT id, domain FROM routes WHERE deleted_at IS NULL AND parent_ref IN ( \
           SELECT parent_ref FROM routes WHERE deleted_at IS NULL AND {MAY_RESTRICT})) \
         {SELECT} WHERE deleted_at IS NULL AND (routes.id IN (SELECT own.id FROM own) \
           OR (type = 'http' AND domain IN (SELECT own.domain FROM own)))"
    );
    uncached::all(db, &query, &[], from_row).await
}

/// The app's domain for a service that was deleted last, with the paths that were deleted with it. It counts for a day.
pub(crate) async fn last_removed(db: &impl Db, app: &AppId, service: &str) -> Result<Vec<Route>> {
    let query = format!(
        "{SELECT} WHERE parent_ref = $1 AND (domain, deleted_at) = ( \
           SELECT gone.domain, gone.deleted_at FROM routes AS gone \
           WHERE gone.parent_ref = $1 AND gone.service = $2 AND gone.type = 'http' AND gone.path = '/' \
             AND gone.redirect_to IS NULL AND gone.deleted_at > now() - interval '1 day' \
           ORDER BY gone.deleted_at DESC LIMIT 1)"
    );
    all(db, &query, &[&parent(app), &service], from_row).await
}

/// The domains of the HTTP routes that forward to each of these services, the oldest first. Wildcards are omitted, so a
/// routed service may have none.
pub(crate) async fn domains_of(
    db: &impl Db,
    services: &[String],
) -> Result<std::collections::BTreeMap<String, Vec<String>>> {
    let query = "SELECT service, COALESCE(array_agg(domain ORDER BY since, domain) \
           FILTER (WHERE domain NOT LIKE '*%'), '{}')::text[] AS domains \
         FROM (SELECT service, domain, min(created_at) AS since FROM routes \
           WHERE deleted_at IS NULL AND type = 'http' AND service = ANY($1) \
           AND COALESCE(redirect_to, '') = '' GROUP BY service, domain) AS routed GROUP BY service";
    let read = |row: &Row| Ok((row.try_get("service")?, row.try_get("domains")?));
    Ok(all(db, query, &[&services], read).await?.into_iter().collect())
}

/// The domain or port of the oldest route that forwards to one of these services. A compose project's own routes do not
/// count during its operation, which changes them after its deployments.
pub(crate) async fn any_to(db: &impl Db, services: &[String]) -> Result<Option<String>> {
    let query = "SELECT CASE WHEN type = 'http' THEN domain ELSE upper(type) || ' port ' || port END AS name \
         FROM routes WHERE deleted_at IS NULL AND service = ANY($1) AND COALESCE(redirect_to, '') = '' \
         AND NOT EXISTS (SELECT 1 FROM compose_services JOIN compose_operations USING (group_id) \
           WHERE finished_at IS NULL AND state -> 'routes' ? routes.id::text) \
         ORDER BY created_at LIMIT 1";
    super::first(db, query, &[&services], |row| Ok(row.try_get("name")?)).await
}

/// Whether the route for a whole domain has this service.
pub(crate) async fn points_to(db: &impl Db, domain: &str, service: &str) -> Result<bool> {
    let query = "SELECT EXISTS (SELECT 1 FROM routes WHERE deleted_at IS NULL AND type = 'http' \
         AND domain = $1 AND path = '/' AND service = $2)";
    scalar(db, query, &[&domain, &service]).await
}

pub(crate) async fn delete(change: &Change<'_>, id: &RouteId) -> Result<()> {
    let query = "UPDATE routes SET deleted_at = now() WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&id.as_str()]).await
}

pub(crate) async fn delete_all_of(change: &Change<'_>, app: &AppId) -> Result<()> {
    let query = "UPDATE routes SET deleted_at = now() WHERE deleted_at IS NULL AND parent_ref = $1";
    execute(change.tx(), query, &[&parent(app)]).await
}

/// Whether routes for paths below the route's domain exist.
pub(crate) async fn has_paths(change: &Change<'_>, route: &Route) -> Result<bool> {
    let query = "SELECT EXISTS (SELECT 1 FROM routes WHERE deleted_at IS NULL AND type = 'http' \
         AND domain = $1 AND path <> '/' AND shadowed = $2)";
    scalar(change.tx(), query, &[&route.domain, &route.shadowed]).await
}

/// With `replaces_upload`, the route's certificate is served only until an automatic one is issued.
pub(crate) async fn update(
    change: &Change<'_>,
    id: &RouteId,
    route: Route,
    replaces_upload: bool,
) -> Result<Route> {
    let certificate = certificate_id(&route);
    let port = i32::try_from(route.port).unwrap_or_default();
    let query = "UPDATE routes SET parent_ref = $2, service = $3, port = $4, leader = $5, sticky = $6, path = $7, \
           disable_keep_alives = $8, certificate_id = $9::text::uuid, upgrades = $10, log_requests = $11, \
           domain = $12, settings = $13, redirect_to = $14, strip_prefix = $15, restricted = $16, \
           rate_limit = $17, compress = $18, replaces_upload = $19, updated_at = clock_timestamp() \
         WHERE id = $1::text::uuid";
    let (strip_prefix, compress) = (route.strips_prefix(), route.compresses());
    // With a domain and the path `/`, a TCP route would be joined with that domain's certificate.
    let is_http = route.kind == RouteKind::Http;
    let (domain, path) =
        if is_http { (route.domain.as_str(), route.path.as_str()) } else { ("", "") };
    let (upgrades, log_requests) =
        (route.upgrades.unwrap_or_default(), route.log_requests == Some(true));
    let settings = ROUTE_SETTINGS.encrypt(change, &route.settings.unwrap_or_default())?;
    let values = params! {
        id.as_str(), route.parent_ref, route.service, port, route.leader, route.sticky, path,
        route.disable_keep_alives, certificate, upgrades, log_requests, domain, settings,
        route.redirect_to, strip_prefix, route.restricted, route.rate_limit, compress,
        replaces_upload,
    };
    execute(change.tx(), query, values).await?;
    find(change.tx(), id).await
}

/// Gives an HTTP route to another app, and announces it. It keeps its ID, so that routers replace it in one step. It
/// drains like the other routes of its new service.
pub(crate) async fn transfer(change: &mut Change<'_>, route: &Route, app: &AppId) -> Result<()> {
    let query = "UPDATE routes SET parent_ref = $2, service = $3, restricted = $4, \
           drain_backends = coalesce((SELECT other.drain_backends FROM routes AS other \
             WHERE other.deleted_at IS NULL AND other.type = 'http' AND other.service = $3 LIMIT 1), drain_backends) \
         WHERE id = $1::text::uuid";
    let id = route.id.as_ref().ok_or(Error::NotFound)?;
    let values = params! { id.as_str(), parent(app), route.service, route.restricted };
    execute(change.tx(), query, values).await?;
    announce_route(change, id).await
}

/// Redirects HTTP to HTTPS for a domain that has got a certificate, except on routes whose users have chosen. The
/// platform's clients do not follow redirects. The caller announces the route of the whole domain.
pub(crate) async fn redirect_to_https(change: &mut Change<'_>, domain: &str) -> Result<()> {
    let routes = of_domain(change.tx(), domain).await?;
    let choice = |route: &Route| route.settings.as_ref()?.https_redirect;
    let is_exempt =
        |root: &Route| choice(root) == Some(false) || host_api::is_platform_service(&root.service);
    if routes.iter().any(|route| route.path == "/" && is_exempt(route)) {
        return Ok(());
    }

    for mut route in routes {
        if choice(&route).is_some() {
            continue;
        }
        route.settings.get_or_insert_default().https_redirect = Some(true);
        set_restrictions(change, &route).await?;
        if let Some(id) = route.id.as_ref().filter(|_| route.path != "/") {
            announce_route(change, id).await?;
        }
    }
    Ok(())
}

/// Serves and announces a domain's new automatic certificate, which `is_first` unless it renews one.
pub(super) async fn serve_issued(
    change: &mut Change<'_>,
    domain: &str,
    is_first: bool,
) -> Result<()> {
    let query = "UPDATE routes SET certificate_id = NULL, replaces_upload = false \
         WHERE deleted_at IS NULL AND domain = $1 AND replaces_upload";
    let has_replaced = change.tx().execute(query, &[&domain]).await? > 0;
    if is_first || has_replaced {
        redirect_to_https(change, domain).await?;
    }
    announce_domain(change, domain).await
}

/// Stores only the route's settings and rate limit. The caller announces the change.
pub(crate) async fn set_restrictions(change: &Change<'_>, route: &Route) -> Result<()> {
    let query = "UPDATE routes SET settings = $2, rate_limit = $3 WHERE id = $1::text::uuid";
    let id = rows::text_of(route.id.as_ref());
    let settings = ROUTE_SETTINGS.encrypt(change, &route.settings.clone().unwrap_or_default())?;
    execute(change.tx(), query, params! { id, settings, route.rate_limit }).await
}

/// The number of an app's routes, and the bytes of their paths, settings and uploaded certificates.
pub(crate) async fn usage(db: &impl Db, app: &AppId) -> Result<(i64, i64)> {
    let query = "SELECT count(*), coalesce(sum(octet_length(concat(path, settings, cert, key))), 0) \
         FROM routes LEFT JOIN certificates ON certificates.id = certificate_id \
         WHERE deleted_at IS NULL AND parent_ref = $1";
    let row = single_row(db, query, &[&parent(app)]).await?;
    Ok((row.try_get(0)?, row.try_get(1)?))
}

pub(crate) async fn find(db: &impl Db, id: &RouteId) -> Result<Route> {
    let query = format!("{SELECT} WHERE deleted_at IS NULL AND routes.id = $1::text::uuid");
    one(db, &query, &[&id.as_str()], from_row).await
}

pub(crate) async fn find_of(
    db: &impl Db,
    app: &AppId,
    kind: RouteKind,
    id: &RouteId,
) -> Result<Route> {
    let route = find(db, id).await?;
    let is_own = route.kind == kind && route.parent_ref == parent(app);
    if is_own { Ok(route) } else { Err(Error::NotFound) }
}

/// Serializes changes of routes: there are few, with many rules between them.
pub(crate) async fn lock(change: &Change<'_>) -> Result<()> {
    change.lock("routes").await
}

/// Checks a normalized route against all others, and chooses the port of a TCP or UDP route without one.
pub(crate) async fn check_conflicts(
    change: &Change<'_>,
    route: &mut Route,
    own_id: Option<&RouteId>,
) -> Result<Result<(), RouteRefusal>> {
    let own = rows::text_of(own_id);
    let differs = "SELECT EXISTS (SELECT 1 FROM routes WHERE deleted_at IS NULL AND type = 'http' \
         AND ($1::text IS NULL OR id <> $1::text::uuid) AND service = $2 AND drain_backends <> $3)";
    let row =
        single_row(change.tx(), differs, &[&own, &route.service, &route.drain_backends]).await?;
    if row.try_get(0)? {
        return Ok(Err(RouteRefusal::Invalid(
            "all routes of one service must have the same drain_backends",
        )));
    }
    match route.kind {
        RouteKind::Http => check_site(change, route, own.as_deref()).await,
        RouteKind::Tcp | RouteKind::Udp => {
            let kind = route.kind.as_str();
            let port = i32::try_from(route.port).unwrap_or_default();
            if port == 0 {
                route.port = free_port(change, kind).await?;
                return Ok(Ok(()));
            }
            let query = "SELECT EXISTS (SELECT 1 FROM routes WHERE deleted_at IS NULL AND type = $3 \
                 AND ($1::text IS NULL OR id <> $1::text::uuid) AND port = $2)";
            let is_taken: bool =
                single_row(change.tx(), query, &[&own, &port, &kind]).await?.try_get(0)?;
            Ok(if is_taken { Err(RouteRefusal::Duplicate) } else { Ok(()) })
        }
    }
}

/// A domain and path have one route, and a path needs a route for its whole domain. Shadowed routes do not
/// count.
async fn check_site(
    change: &Change<'_>,
    route: &Route,
    own: Option<&str>,
) -> Result<Result<(), RouteRefusal>> {
    // Domains that are not in ASCII may be stored as they were typed; all others are normalized.
    let query = "SELECT domain, path, parent_ref, \
           (SELECT name FROM apps WHERE parent_ref = $4 || apps.id::text) AS app \
         FROM routes WHERE deleted_at IS NULL AND type = 'http' AND NOT shadowed \
           AND ($1::text IS NULL OR id <> $1::text::uuid) AND path IN ('/', $2) \
           AND (domain = $3 OR domain ~ '[^ -~]')";
    let values = params! { own, route.path, route.domain, PARENT };
    let mut has_root = false;
    for row in query_rows(change.tx(), query, values).await? {
        let (domain, path) = (rows::text(&row, "domain")?, rows::text(&row, "path")?);
        if normal(&domain) != route.domain {
            continue;
        }
        if path == route.path {
            let is_own = rows::text(&row, "parent_ref")? == route.parent_ref;
            let app: Option<String> = row.try_get("app")?;
            let path = if path == "/" { "" } else { path.as_str() };
            let domain = format!("{}{path}", route.domain);
            return Ok(Err(match app.filter(|_| !is_own) {
                Some(app) => RouteRefusal::Taken { domain, app },
                None => RouteRefusal::Duplicate,
            }));
        }
        has_root |= path == "/";
    }
    if route.path != "/" && !has_root {
        let (domain, path) = (route.domain.clone(), route.path.clone());
        return Ok(Err(RouteRefusal::NoRoot { domain, path }));
    }
    Ok(Ok(()))
}

/// A domain's normal form, or the text itself if it has none.
pub(crate) fn normal(domain: &str) -> String {
    DomainName::parse(domain).map_or_else(|_| domain.to_owned(), String::from)
}

/// The first free port of the range. Ports of deleted routes come last, since old clients may still use them.
/// A rehearsal takes any, so that it does not block the one that the next route gets.
async fn free_port(change: &Change<'_>, kind: &str) -> Result<i64> {
    let query = "SELECT port FROM generate_series($1::int, $2::int) AS port \
         WHERE NOT EXISTS (SELECT 1 FROM routes WHERE type = $3 AND routes.port = port.port \
           AND deleted_at IS NULL) \
         ORDER BY CASE WHEN $4 THEN random() END, \
           EXISTS (SELECT 1 FROM routes WHERE type = $3 AND routes.port = port.port), port LIMIT 1";
    let (first, last) = (i32::from(*TCP_PORTS.start()), i32::from(*TCP_PORTS.end()));
    let is_rehearsal = change.is_rehearsal();
    let found = optional_row(change.tx(), query, &[&first, &last, &kind, &is_rehearsal]).await?;
    let row = found
        .ok_or_else(|| ApiError::conflict(format!("no free port is left for {kind} routes")))?;
    Ok(i64::from(row.try_get::<_, i32>(0)?))
}

/// `replaces_upload` is as for [`update`].
pub(crate) async fn insert(
    change: &Change<'_>,
    route: Route,
    replaces_upload: bool,
) -> Result<Route> {
    let query = "INSERT INTO routes (type, parent_ref, service, port, leader, domain, path, sticky, \
           drain_backends, disable_keep_alives, certificate_id, upgrades, log_requests, settings, \
           redirect_to, strip_prefix, restricted, rate_limit, compress, replaces_upload) \
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11::text::uuid, $12, $13, $14, $15, $16, $17, $18, \
           $19, $20) \
         RETURNING id::text AS id, created_at, updated_at";
    let is_http = route.kind == RouteKind::Http;
    let (domain, path) =
        if is_http { (route.domain.as_str(), route.path.as_str()) } else { ("", "") };
    let port = i32::try_from(route.port).unwrap_or_default();
    let (kind, certificate) = (route.kind.as_str(), certificate_id(&route));
    let upgrades = route.upgrades.clone().unwrap_or_default();
    let log_requests = route.log_requests == Some(true);
    let settings = ROUTE_SETTINGS.encrypt(change, &route.settings.clone().unwrap_or_default())?;
    let values = params! {
        kind, route.parent_ref, route.service, port, route.leader, domain, path, route.sticky,
        route.drain_backends, route.disable_keep_alives, certificate, upgrades, log_requests,
        settings, route.redirect_to, route.strips_prefix(), route.restricted, route.rate_limit,
        route.compresses(), replaces_upload,
    };
    let row = single_row(change.tx(), query, values).await?;
    Ok(Route {
        id: Some(rows::parsed(&row, "id")?),
        created_at: row.try_get("created_at")?,
        updated_at: row.try_get("updated_at")?,
        ..route
    })
}

fn certificate_id(route: &Route) -> Option<String> {
    let certificate = route.certificate.as_ref().filter(|certificate| !certificate.is_empty());
    certificate.and_then(|certificate| certificate.id.as_ref()).map(ToString::to_string)
}

pub(crate) fn parent(app: &AppId) -> String {
    format!("{PARENT}{app}")
}

fn from_row(row: &Row) -> Result<Route> {
    let certificate = match rows::maybe(row, "certificate_id")? {
        Some(id) => Some(certificates::from_columns(row, id)?),
        None => None,
    };
    let port: i32 = row.try_get("port")?;
    let base = match rows::parsed(row, "type")? {
        RouteKind::Http => Route::http(row.try_get("domain")?, row.try_get("service")?),
        RouteKind::Tcp => Route::tcp(0, row.try_get("service")?),
        RouteKind::Udp => Route::udp(0, row.try_get("service")?),
    };
    Ok(Route {
        id: Some(rows::parsed(row, "id")?),
        parent_ref: rows::text(row, "parent_ref")?,
        port: i64::from(port),
        leader: row.try_get("leader")?,
        created_at: row.try_get("created_at")?,
        updated_at: row.try_get("updated_at")?,
        certificate,
        sticky: row.try_get("sticky")?,
        path: rows::text(row, "path")?,
        drain_backends: row.try_get("drain_backends")?,
        disable_keep_alives: row.try_get("disable_keep_alives")?,
        upgrades: Some(row.try_get("upgrades")?).filter(|names: &Vec<String>| !names.is_empty()),
        log_requests: Some(row.try_get("log_requests")?).filter(|logs| *logs),
        router_log: row.try_get("router_log")?,
        sleeps: row.try_get("sleeps")?,
        shadowed: row.try_get("shadowed")?,
        restricted: row.try_get("restricted")?,
        settings: Some(ROUTE_SETTINGS.json(row)?).filter(|one: &HttpSettings| !one.is_default()),
        redirect_to: row.try_get("redirect_to")?,
        strip_prefix: Some(row.try_get("strip_prefix")?).filter(|strips| *strips),
        rate_limit: row.try_get("rate_limit")?,
        compress: Some(row.try_get("compress")?).filter(|compresses| *compresses),
        maintenance: match row.try_get("in_maintenance")? {
            true => Some(Maintenance { page: row.try_get("page")? }),
            false => None,
        },
        managed_certificate: managed_from_row(row)?,
        ..base
    })
}

/// The state of a route's domain, if it gets an automatic certificate.
fn managed_from_row(row: &Row) -> Result<Option<ManagedCertificate>> {
    let domain: Option<&str> = row.try_get("managed_domain")?;
    if domain.is_none() {
        return Ok(None);
    }
    Ok(Some(ManagedCertificate {
        issued: row.try_get("is_issued")?,
        problem: row.try_get("problem")?,
        next_order: row.try_get("due_at")?,
        challenge: rows::maybe_json(row, "challenge")?,
    }))
}

/// Sends a domain's route to routers after its certificate or challenge changed.
pub(crate) async fn announce_domain(change: &mut Change<'_>, domain: &str) -> Result<()> {
    let query = "UPDATE routes SET updated_at = clock_timestamp() \
         WHERE deleted_at IS NULL AND type = 'http' AND path = '/' AND NOT shadowed AND domain = $1 \
         RETURNING id::text AS id";
    for row in query_rows(change.tx(), query, &[&domain]).await? {
        let id: RouteId = rows::parsed(&row, "id")?;
        announce_update(change, &id).await?;
    }
    Ok(())
}

/// Sends an app's HTTP routes to routers after a setting of the app changed. Routers ignore a route that is older
/// than the one they have, so the time advances even if the clock was set back.
pub(crate) async fn announce_app(change: &mut Change<'_>, app: &AppId) -> Result<()> {
    let query = "UPDATE routes SET updated_at = greatest(clock_timestamp(), updated_at + interval '1 microsecond') \
         WHERE deleted_at IS NULL AND type = 'http' AND parent_ref = $1";
    execute(change.tx(), query, &[&parent(app)]).await?;
    for route in of_app(change.tx(), app).await? {
        if let (RouteKind::Http, Some(id)) = (route.kind, &route.id) {
            change.announce(Some(app), EventType::Route, id, Op::Update, &route)?;
        }
    }
    Ok(())
}

/// Like [`announce_app`], for the HTTP routes of any app that point to these services.
pub(super) async fn announce_services(change: &mut Change<'_>, services: &[String]) -> Result<()> {
    let query = "UPDATE routes SET updated_at = greatest(clock_timestamp(), updated_at + interval '1 microsecond') \
         WHERE deleted_at IS NULL AND type = 'http' AND service = ANY($1) RETURNING id::text AS id";
    for row in uncached::query_rows(change.tx(), query, &[&services]).await? {
        let id: RouteId = rows::parsed(&row, "id")?;
        announce_update(change, &id).await?;
    }
    Ok(())
}

/// Like [`announce_app`], for one route.
pub(crate) async fn announce_route(change: &mut Change<'_>, id: &RouteId) -> Result<()> {
    let query = "UPDATE routes SET updated_at = greatest(clock_timestamp(), updated_at + interval '1 microsecond') \
         WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&id.as_str()]).await?;
    announce_update(change, id).await
}

async fn announce_update(change: &mut Change<'_>, id: &RouteId) -> Result<()> {
    let route = find(change.tx(), id).await?;
    let app: Option<AppId> = route.parent_ref.strip_prefix(PARENT).and_then(|id| id.parse().ok());
    change.announce(app.as_ref(), EventType::Route, id, Op::Update, &route)
}
