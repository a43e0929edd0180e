//! Which apps have a domain, a service, a port or a resource.

use kit_ids::AppId;
use kit_pg::Row;

use super::routes::normal;
use super::{Db, all, first, rows, scalar, services, uncached};
use crate::error::Result;

/// Routes with their apps.
const ROUTES: &str = "routes LEFT JOIN apps ON parent_ref = 'controller/apps/' || apps.id::text";
/// The HTTP routes that routers serve.
const SERVED: &str = "routes.deleted_at IS NULL AND type = 'http' AND NOT shadowed";

/// The parts of an HTTP route that decide who owns its domain.
#[derive(Debug)]
pub(crate) struct Site {
    /// In its normal form.
    pub(crate) domain: String,
    /// Whether the route is for the whole domain.
    pub(crate) is_root: bool,
    pub(crate) app: Option<AppId>,
}

/// The routes of these normalized domains.
pub(crate) async fn sites(db: &impl Db, domains: &[String]) -> Result<Vec<Site>> {
    // Domains that are not in ASCII may be stored as they were typed.
    let query = format!(
        "SELECT domain, path, apps.id::text AS app FROM {ROUTES} \
         WHERE {SERVED} AND (domain = ANY($1) OR domain ~ '[^ -~]')"
    );
    let mut sites = uncached::all(db, &query, &[&domains], site_from_row).await?;
    sites.retain(|site| domains.contains(&site.domain));
    Ok(sites)
}

pub(crate) async fn sites_of_team(db: &impl Db, team: &str) -> Result<Vec<Site>> {
    let query = format!(
        "SELECT domain, path, apps.id::text AS app FROM {ROUTES} WHERE {SERVED} AND team = $1 ORDER BY 1, 2"
    );
    all(db, &query, &[&team], site_from_row).await
}

fn site_from_row(row: &Row) -> Result<Site> {
    Ok(Site {
        domain: normal(row.try_get("domain")?),
        is_root: rows::text(row, "path")? == "/",
        app: rows::maybe(row, "app")?,
    })
}

pub(crate) async fn count_tcp_routes(db: &impl Db, team: &str) -> Result<i64> {
    let query = format!(
        "SELECT count(*) FROM {ROUTES} WHERE routes.deleted_at IS NULL AND type <> 'http' AND team = $1"
    );
    scalar(db, &query, &[&team]).await
}

/// Whether the app has claimed the service, and one of its releases still names it.
pub(crate) async fn owns_service(db: &impl Db, app: &AppId, service: &str) -> Result<bool> {
    let query =
        "SELECT EXISTS (SELECT 1 FROM services WHERE name = $1 AND app_id = $2::text::uuid)";
    Ok(scalar(db, query, &[&service, &app.as_str()]).await?
        && services::is_named(db, app.as_str(), service).await?)
}

/// Whether another app has claimed the service and has a restricted route to it. That route would publish this app.
pub(crate) async fn is_routed_by_other(db: &impl Db, app: &AppId, service: &str) -> Result<bool> {
    let query = "SELECT EXISTS (SELECT 1 FROM services JOIN routes ON service = services.name \
           AND parent_ref = 'controller/apps/' || app_id::text \
         WHERE services.name = $1 AND app_id <> $2::text::uuid AND restricted AND deleted_at IS NULL)";
    scalar(db, query, &[&service, &app.as_str()]).await
}

/// A service that the app shares with another app of its team, because one of them routes to the other's service.
pub(crate) async fn shared_service(
    db: &impl Db,
    app: &AppId,
    team: &str,
) -> Result<Option<(String, AppId)>> {
    let query = format!(
        "SELECT service AS name, \
           (CASE WHEN apps.id = $1::text::uuid THEN owner.id ELSE apps.id END)::text AS other \
         FROM {ROUTES} JOIN services ON services.name = service JOIN apps AS owner ON owner.id = services.app_id \
         WHERE routes.deleted_at IS NULL AND owner.deleted_at IS NULL AND apps.id <> owner.id \
           AND $1::text::uuid IN (apps.id, owner.id) AND apps.team = $2 AND owner.team = $2 ORDER BY 1 LIMIT 1"
    );
    first(db, &query, &[&app.as_str(), &team], shared_from_row).await
}

/// A resource that is attached to the app and to another app of its team.
pub(crate) async fn shared_resource(
    db: &impl Db,
    app: &AppId,
    team: &str,
) -> Result<Option<(String, AppId)>> {
    let query = "SELECT resource_id::text AS name, apps.id::text AS other \
         FROM app_resources AS own JOIN app_resources AS link USING (resource_id) JOIN apps ON apps.id = link.app_id \
         WHERE own.app_id = $1::text::uuid AND link.app_id <> own.app_id AND team = $2 ORDER BY link.index LIMIT 1";
    first(db, query, &[&app.as_str(), &team], shared_from_row).await
}

fn shared_from_row(row: &Row) -> Result<(String, AppId)> {
    Ok((rows::text(row, "name")?, rows::parsed(row, "other")?))
}
