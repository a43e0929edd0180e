//! Routes of apps: the domains, paths and ports that lead to services. `router_api` checks a route by itself;
//! this module checks it against other routes, and stores it.

mod certificates;
mod managed;

use axum::extract::{Path, State};
use bytes::Bytes;
use controller_api::{EventType, Route, RouteKind};
use http::{HeaderMap, HeaderName, HeaderValue};
use kit_http::{ApiError, ErrorCode, Json};
use kit_ids::{AppId, RouteId};
use kit_pg::{GenericClient, PgError, Row};
use router_api::{
    DomainName, HttpSettings, RouteBodyError, RouteRefusal, TCP_PORTS, WARNING_HEADER,
};

use crate::certificate_orders::CertificateSettings;
use crate::change::{Change, Op};
use crate::error::{Error, Result};
use crate::state::Controller;
use crate::{apps, protection, rows};

pub(crate) use certificates::store_ordered;
pub(crate) use managed::announce_domain;

const SELECT: &str = "SELECT routes.id::text AS id, type, parent_ref, service, port, leader, domain, path, \
     sticky, drain_backends, disable_keep_alives, upgrades, log_requests, shadowed, settings, \
     managed_domain, managed_certificate, problem, due_at, challenge, \
     routes.created_at, routes.updated_at, \
     certificates.id::text AS certificate_id, cert, key, certificates.created_at AS cert_created_at, \
     certificates.updated_at AS cert_updated_at \
     FROM routes LEFT JOIN ( \
       SELECT managed.domain AS managed_domain, managed.certificate_id AS managed_certificate, \
         problem, due_at, challenge FROM managed_certificates AS managed) AS managed \
       ON managed_domain = domain AND path = '/' AND NOT shadowed AND certificate_id IS NULL \
       AND settings ->> 'auto_certificate' IS DISTINCT FROM 'false' \
     LEFT JOIN certificates ON certificates.id = coalesce(certificate_id, managed_certificate)";

/// The prefix of `parent_ref` for routes that belong to an app.
const PARENT: &str = "controller/apps/";

/// A stored route with warnings about it.
type Stored = (HeaderMap, Json<Route>);

/// `GET /routes`
pub(crate) async fn list(State(controller): State<Controller>) -> Result<Json<Vec<Route>>> {
    let query = format!("{SELECT} WHERE deleted_at IS NULL ORDER BY routes.created_at DESC");
    let found = controller.client().await?.query(&query, &[]).await?;
    Ok(Json(found.iter().map(from_row).collect::<Result<_, _>>()?))
}

/// `GET /apps/A/routes`
pub(crate) async fn list_of_app(
    State(controller): State<Controller>,
    Path(app): Path<String>,
) -> Result<Json<Vec<Route>>> {
    let client = controller.client().await?;
    let app = apps::find_id(&client, &app).await?;
    let query = format!(
        "{SELECT} WHERE deleted_at IS NULL AND parent_ref = $1 ORDER BY routes.created_at DESC"
    );
    let found = client.query(&query, &[&parent(&app)]).await?;
    Ok(Json(found.iter().map(from_row).collect::<Result<_, _>>()?))
}

/// `POST /apps/A/routes`
pub(crate) async fn create(
    State(controller): State<Controller>,
    Path(app): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Stored> {
    is_json(&headers)?;
    let app = apps::find_id(&controller.client().await?, &app).await?;
    let route = Route::from_create_body(&body).map_err(|error| body_error(&error))?;
    let stored = create_for(&controller, &app, route).await?;
    Ok((warnings(&stored), Json(stored)))
}

/// `GET /apps/A/routes/:type/:id`
pub(crate) async fn get(
    State(controller): State<Controller>,
    Path((app, kind, id)): Path<(String, String, String)>,
) -> Result<Json<Route>> {
    let client = controller.client().await?;
    let app = apps::find_id(&client, &app).await?;
    let (kind, id) = key(&kind, &id)?;
    find_of(&client, &app, kind, &id).await.map(Json)
}

/// `PUT /apps/A/routes/:type/:id`
pub(crate) async fn update(
    State(controller): State<Controller>,
    Path((app, kind, id)): Path<(String, String, String)>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Stored> {
    is_json(&headers)?;
    let mut client = controller.client().await?;
    let app = apps::find_id(&client, &app).await?;
    let (kind, id) = key(&kind, &id)?;
    let wanted =
        Route::from_update_body(&body, kind, id.clone()).map_err(|error| body_error(&error))?;
    let mut change = Change::begin(&mut client).await?;
    lock(&change).await?;
    let stored = find_of(change.tx(), &app, kind, &id).await?;
    protection::routes::check_change(controller.config(), &stored, Some(&wanted))?;
    let is_new_pair = wanted.wanted_certificate().is_some();
    let orders = controller.config().certificates.as_ref();
    let route = replace(&change, orders, &app, &stored, wanted).await?;
    change.announce(Some(&app), EventType::Route, &id, Op::Update, &route)?;
    change.commit().await?;
    let warnings = if is_new_pair { warnings(&route) } else { HeaderMap::new() };
    Ok((warnings, Json(route)))
}

/// `DELETE /apps/A/routes/:type/:id`
pub(crate) async fn delete(
    State(controller): State<Controller>,
    Path((app, kind, id)): Path<(String, String, String)>,
) -> Result<()> {
    let mut client = controller.client().await?;
    let app = apps::find_id(&client, &app).await?;
    let (kind, id) = key(&kind, &id)?;
    let mut change = Change::begin(&mut client).await?;
    lock(&change).await?;
    let route = find_of(change.tx(), &app, kind, &id).await?;
    protection::routes::check_change(controller.config(), &route, None)?;
    refuse_orphans(&change, &route).await?;
    let query = "UPDATE routes SET deleted_at = now() WHERE id = $1::text::uuid";
    change.tx().execute(query, &[&id.as_str()]).await?;
    change.announce(Some(&app), EventType::RouteDeletion, &id, Op::Other, &route)?;
    change.commit().await?;
    Ok(())
}

/// Adds a route to an app.
pub(crate) async fn create_for(
    controller: &Controller,
    app: &AppId,
    mut route: Route,
) -> Result<Route> {
    route.parent_ref = parent(app);
    let asked = route.clone();
    let refused = |refusal: RouteRefusal| refuse(&refusal, &asked);
    let orders = controller.config().certificates.as_ref();
    route.normalize().map_err(refused)?;
    protection::routes::check_new(controller.config(), &route)?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    lock(&change).await?;
    check_neighbours(&change, &mut route, None).await?.map_err(refused)?;
    route.certificate = match route.wanted_certificate() {
        Some(pair) => certificates::store(&change, orders, &route, pair).await?,
        // An empty certificate counts as none and is returned as sent.
        None => route.certificate,
    };
    managed::expect(&change, orders, app, &mut route).await?;
    let mut stored = insert(&change, route).await?;
    let id = stored.id.clone().ok_or(Error::NotFound)?;
    let told = find(change.tx(), &id).await?;
    stored.managed_certificate.clone_from(&told.managed_certificate);
    change.announce(Some(app), EventType::Route, &id, Op::Create, &told)?;
    change.commit().await.map_err(|error| duplicate(error, &asked))?;
    Ok(stored)
}

/// Deletes all routes of an app and returns them.
pub(crate) async fn delete_all_of(controller: &Controller, app: &AppId) -> Result<Vec<Route>> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    lock(&change).await?;
    let query = format!(
        "{SELECT} WHERE deleted_at IS NULL AND parent_ref = $1 ORDER BY routes.created_at DESC"
    );
    let found = change.tx().query(&query, &[&parent(app)]).await?;
    let found: Vec<Route> = found.iter().map(from_row).collect::<Result<_, _>>()?;
    let query = "UPDATE routes SET deleted_at = now() WHERE deleted_at IS NULL AND parent_ref = $1";
    change.tx().execute(query, &[&parent(app)]).await?;
    for route in &found {
        let id = rows::text_of(route.id.as_ref()).unwrap_or_default();
        change.announce(Some(app), EventType::RouteDeletion, id, Op::Other, route)?;
    }
    change.commit().await?;
    Ok(found)
}

/// Serializes changes of routes: there are few, with many rules between them.
pub(crate) async fn lock(change: &Change<'_>) -> Result<()> {
    change.tx().execute("SELECT pg_advisory_xact_lock(hashtextextended('routes', 0))", &[]).await?;
    Ok(())
}

/// Checks a normalized route against all others, and chooses the port of a TCP route without one.
async fn check_neighbours(
    change: &Change<'_>,
    route: &mut Route,
    own_id: Option<&RouteId>,
) -> Result<Result<(), RouteRefusal>> {
    let own = rows::text_of(own_id);
    let differs = "SELECT EXISTS (SELECT 1 FROM routes WHERE deleted_at IS NULL AND type = 'http' \
         AND ($1::text IS NULL OR id <> $1::text::uuid) AND service = $2 AND drain_backends <> $3)";
    let row =
        change.tx().query_one(differs, &[&own, &route.service, &route.drain_backends]).await?;
    if row.try_get(0)? {
        return Ok(Err(RouteRefusal::Invalid(
            "all routes of one service must have the same drain_backends",
        )));
    }
    match route.kind {
        RouteKind::Http => check_site(change, route, own.as_deref()).await,
        RouteKind::Tcp => {
            let port = i32::try_from(route.port).unwrap_or_default();
            if port == 0 {
                route.port = free_port(change).await?;
                return Ok(Ok(()));
            }
            let query = "SELECT EXISTS (SELECT 1 FROM routes WHERE deleted_at IS NULL AND type = 'tcp' \
                 AND ($1::text IS NULL OR id <> $1::text::uuid) AND port = $2)";
            let is_taken: bool = change.tx().query_one(query, &[&own, &port]).await?.try_get(0)?;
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
    let values: [&(dyn kit_pg::ToSql + Sync); 4] = [&own, &route.path, &route.domain, &PARENT];
    let mut has_root = false;
    for row in change.tx().query(query, &values).await? {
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
async fn free_port(change: &Change<'_>) -> Result<i64> {
    let query = "SELECT port FROM generate_series($1::int, $2::int) AS port \
         WHERE NOT EXISTS (SELECT 1 FROM routes WHERE type = 'tcp' AND routes.port = port.port \
           AND deleted_at IS NULL) \
         ORDER BY EXISTS (SELECT 1 FROM routes WHERE type = 'tcp' AND routes.port = port.port), port LIMIT 1";
    let (first, last) = (i32::from(*TCP_PORTS.start()), i32::from(*TCP_PORTS.end()));
    let found = change.tx().query_opt(query, &[&first, &last]).await?;
    let row = found.ok_or_else(|| ApiError::conflict("no free port is left for tcp routes"))?;
    Ok(i64::from(row.try_get::<_, i32>(0)?))
}

async fn refuse_orphans(change: &Change<'_>, route: &Route) -> Result<()> {
    if route.kind != RouteKind::Http || route.path != "/" {
        return Ok(());
    }
    let query = "SELECT EXISTS (SELECT 1 FROM routes WHERE deleted_at IS NULL AND type = 'http' \
         AND domain = $1 AND path <> '/' AND shadowed = $2)";
    let row = change.tx().query_one(query, &[&route.domain, &route.shadowed]).await?;
    let has_paths: bool = row.try_get(0)?;
    if has_paths { Err(refuse(&RouteRefusal::Dependents, route)) } else { Ok(()) }
}

/// Domain and draining cannot change; a body without a certificate keeps the stored one.
async fn replace(
    change: &Change<'_>,
    orders: Option<&CertificateSettings>,
    app: &AppId,
    stored: &Route,
    wanted: Route,
) -> Result<Route> {
    let asked = wanted.clone();
    if wanted.kind == RouteKind::Http && normal(&wanted.domain) != normal(&stored.domain) {
        return Err(Error::NotFound);
    }
    let mut route = Route {
        parent_ref: parent(app),
        drain_backends: stored.drain_backends,
        created_at: stored.created_at,
        upgrades: wanted.upgrades.clone().or_else(|| stored.upgrades.clone()),
        log_requests: wanted.log_requests.or(stored.log_requests),
        settings: wanted.settings.clone().or_else(|| stored.settings.clone()),
        ..wanted
    };
    if route.kind == RouteKind::Tcp && route.port == 0 {
        route.port = stored.port;
    }
    route.normalize().map_err(|refusal| refuse(&refusal, &asked))?;
    let id = stored.id.clone().ok_or(Error::NotFound)?;
    if !stored.shadowed {
        let checked = check_neighbours(change, &mut route, Some(&id)).await?;
        checked.map_err(|refusal| refuse(&refusal, &asked))?;
    }
    if stored.path == "/" && route.path != "/" {
        refuse_orphans(change, stored).await?;
    }
    route.certificate = match route.wanted_certificate() {
        Some(pair) => certificates::store(change, orders, &route, pair).await?,
        None if managed::is_wanted(&route) || managed::has_ordered(stored) => None,
        None => stored.certificate.clone(),
    };
    managed::expect(change, orders, app, &mut route).await?;
    let certificate = certificate_id(&route);
    let port = i32::try_from(route.port).unwrap_or_default();
    let query = "UPDATE routes SET parent_ref = $2, service = $3, port = $4, leader = $5, sticky = $6, path = $7, \
           disable_keep_alives = $8, certificate_id = $9::text::uuid, upgrades = $10, log_requests = $11, \
           domain = $12, settings = $13, updated_at = clock_timestamp() WHERE id = $1::text::uuid";
    let (upgrades, log_requests) =
        (route.upgrades.unwrap_or_default(), route.log_requests == Some(true));
    let settings = kit_pg::Json(route.settings.unwrap_or_default());
    let values: [&(dyn kit_pg::ToSql + Sync); 13] = [
        &id.as_str(),
        &route.parent_ref,
        &route.service,
        &port,
        &route.leader,
        &route.sticky,
        &route.path,
        &route.disable_keep_alives,
        &certificate,
        &upgrades,
        &log_requests,
        &route.domain,
        &settings,
    ];
    change.tx().execute(query, &values).await?;
    find(change.tx(), &id).await
}

async fn insert(change: &Change<'_>, route: Route) -> Result<Route> {
    let query = "INSERT INTO routes (type, parent_ref, service, port, leader, domain, path, sticky, \
           drain_backends, disable_keep_alives, certificate_id, upgrades, log_requests, settings) \
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11::text::uuid, $12, $13, $14) \
         RETURNING id::text AS id, created_at, updated_at";
    let is_http = route.kind == RouteKind::Http;
    let (domain, path) =
        if is_http { (route.domain.as_str(), route.path.as_str()) } else { ("", "") };
    let port = i32::try_from(route.port).unwrap_or_default();
    let (kind, certificate) = (route.kind.as_str(), certificate_id(&route));
    let upgrades = route.upgrades.clone().unwrap_or_default();
    let log_requests = route.log_requests == Some(true);
    let settings = kit_pg::Json(route.settings.clone().unwrap_or_default());
    let values: [&(dyn kit_pg::ToSql + Sync); 14] = [
        &kind,
        &route.parent_ref,
        &route.service,
        &port,
        &route.leader,
        &domain,
        &path,
        &route.sticky,
        &route.drain_backends,
        &route.disable_keep_alives,
        &certificate,
        &upgrades,
        &log_requests,
        &settings,
    ];
    let row = change.tx().query_one(query, &values).await?;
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

async fn find(db: &impl GenericClient, id: &RouteId) -> Result<Route> {
    let query = format!("{SELECT} WHERE deleted_at IS NULL AND routes.id = $1::text::uuid");
    let found = db.query_opt(&query, &[&id.as_str()]).await?;
    found.as_ref().map_or(Err(Error::NotFound), from_row)
}

async fn find_of(
    db: &impl GenericClient,
    app: &AppId,
    kind: RouteKind,
    id: &RouteId,
) -> Result<Route> {
    let route = find(db, id).await?;
    let is_own = route.kind == kind && route.parent_ref == parent(app);
    if is_own { Ok(route) } else { Err(Error::NotFound) }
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
        shadowed: row.try_get("shadowed")?,
        settings: Some(rows::json(row, "settings")?).filter(|one: &HttpSettings| !one.is_default()),
        managed_certificate: managed::from_columns(row)?,
        ..base
    })
}

fn parent(app: &AppId) -> String {
    format!("{PARENT}{app}")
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
fn refuse(refusal: &RouteRefusal, asked: &Route) -> Error {
    let code = match refusal {
        RouteRefusal::Duplicate | RouteRefusal::Taken { .. } | RouteRefusal::ReservedPort => {
            ErrorCode::Conflict
        }
        RouteRefusal::Invalid(_)
        | RouteRefusal::Domain(_)
        | RouteRefusal::NoRoot { .. }
        | RouteRefusal::Certificate(_)
        | RouteRefusal::Dependents => ErrorCode::Validation,
    };
    let error = ApiError::new(code, refusal.to_string());
    // Private keys must not reach terminals and logs.
    match serde_json::to_value(asked.without_certificate()) {
        Ok(detail) if refusal.has_detail() => error.with_detail(detail).into(),
        Ok(_) | Err(_) => error.into(),
    }
}

fn duplicate(error: PgError, asked: &Route) -> Error {
    match &error {
        PgError::Unique { .. } => refuse(&RouteRefusal::Duplicate, asked),
        PgError::Unavailable(_)
        | PgError::Timeout { .. }
        | PgError::ForeignKey { .. }
        | PgError::Check { .. }
        | PgError::Conflict(_)
        | PgError::Data { .. }
        | PgError::Query(_) => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use kit_pg::test_server::TestDatabase;

    use super::*;
    use crate::state::MIGRATIONS;

    #[tokio::test]
    async fn of_routes_whose_domains_became_one_the_oldest_spelling_is_served() {
        let database = TestDatabase::create().await;
        let migration = MIGRATIONS.iter().position(|(name, _)| *name == "V6__domains").unwrap();
        kit_pg::migrate(database.settings(), &MIGRATIONS[..migration]).await.unwrap();
        let client = database.pool().client().await.unwrap();
        let old = "INSERT INTO routes (type, service, domain, path, created_at, deleted_at) VALUES \
             ('http', 'old', 'SHOP.example', '/', '2024-01-01', NULL), \
             ('http', 'old-blog', 'SHOP.example', '/blog/', '2024-01-05', NULL), \
             ('http', 'new', 'shop.example', '/', '2024-01-02', NULL), \
             ('http', 'new-blog', 'shop.example', '/blog/', '2024-01-02', NULL), \
             ('http', 'newest', 'shop.example.', '/', '2024-01-03', NULL), \
             ('http', 'gone', 'Shop.Example', '/', '2023-01-01', now()), \
             ('http', 'alone', 'Alone.example.', '/', '2024-01-01', NULL), \
             ('http', 'dot', '.', '/', '2024-01-01', NULL)";
        client.batch_execute(old).await.unwrap();
        kit_pg::migrate(database.settings(), MIGRATIONS).await.unwrap();
        let query = "SELECT service, domain || path AS site, shadowed FROM routes ORDER BY service";
        let rows = client.query(query, &[]).await.unwrap();
        let stored: Vec<(String, String, bool)> =
            rows.iter().map(|row| (row.get(0), row.get(1), row.get(2))).collect();
        let expected = [
            ("alone", "alone.example/", false),
            ("dot", "./", false),
            ("gone", "Shop.Example/", false),
            ("new", "shop.example/", true),
            ("new-blog", "shop.example/blog/", true),
            ("newest", "shop.example/", true),
            ("old", "shop.example/", false),
            ("old-blog", "shop.example/blog/", false),
        ];
        let expected =
            expected.map(|(service, site, is)| (service.to_owned(), site.to_owned(), is));
        assert_eq!(stored, expected);
    }
}
