//! The certificate that is ordered for a route's domain, as routes show it.

use controller_api::{EventType, Route, RouteKind};
use kit_ids::{AppId, RouteId};
use kit_pg::Row;
use router_api::ManagedCertificate;

use super::{PARENT, find};
use crate::certificate_orders::{self, CertificateSettings};
use crate::change::{Change, Op};
use crate::error::Result;
use crate::rows;

/// The state of a route's domain, if a certificate is ordered for it.
pub(super) fn from_columns(row: &Row) -> Result<Option<ManagedCertificate>> {
    let domain: Option<&str> = row.try_get("managed_domain")?;
    if domain.is_none() {
        return Ok(None);
    }
    Ok(Some(ManagedCertificate {
        issued: row.try_get::<_, Option<&str>>("certificate_id")?.is_some(),
        problem: row.try_get("problem")?,
        next_order: row.try_get("due_at")?,
        challenge: rows::maybe_json(row, "challenge")?,
    }))
}

/// Whether the route's certificate was ordered.
pub(super) fn has_ordered(route: &Route) -> bool {
    route.managed_certificate.as_ref().is_some_and(|managed| managed.issued)
}

/// Whether a client asks for an ordered certificate in place of the route's own.
pub(super) fn is_wanted(route: &Route) -> bool {
    route.settings.as_ref().is_some_and(|settings| settings.auto_certificate == Some(true))
}

/// Requests a certificate for a new or changed route, if one is ordered for its domain. Then HTTP is redirected
/// to HTTPS, unless the route says otherwise.
pub(super) async fn expect(
    change: &Change<'_>,
    orders: Option<&CertificateSettings>,
    app: &AppId,
    route: &mut Route,
) -> Result<()> {
    route.managed_certificate = None;
    let is_off = || {
        let settings = route.settings.as_ref();
        settings.is_some_and(|settings| settings.auto_certificate == Some(false))
    };
    let has_own = route.certificate.as_ref().is_some_and(|certificate| !certificate.is_empty());
    let is_ordered = route.kind == RouteKind::Http
        && route.path == "/"
        && !has_own
        && !is_off()
        && orders.is_some_and(|orders| orders.covers(&route.domain))
        && certificate_orders::expect(change, app, &route.domain, is_wanted(route)).await?;
    if let Some(settings) = &mut route.settings {
        // The wish is fulfilled: an own certificate that comes later stays.
        settings.auto_certificate = settings.auto_certificate.filter(|is_on| !is_on);
    }
    let is_new = route.id.is_none();
    if is_ordered && is_new {
        route.settings.get_or_insert_default().https_redirect.get_or_insert(true);
    }
    Ok(())
}

/// Sends a domain's route to routers after its certificate or challenge changed.
pub(crate) async fn announce_domain(change: &mut Change<'_>, domain: &str) -> Result<()> {
    let query = "UPDATE routes SET updated_at = clock_timestamp() \
         WHERE deleted_at IS NULL AND type = 'http' AND path = '/' AND NOT shadowed AND domain = $1 \
         RETURNING id::text AS id";
    for row in change.tx().query(query, &[&domain]).await? {
        let id: RouteId = rows::parsed(&row, "id")?;
        let route = find(change.tx(), &id).await?;
        let app: Option<AppId> =
            route.parent_ref.strip_prefix(PARENT).and_then(|id| id.parse().ok());
        change.announce(app.as_ref(), EventType::Route, &id, Op::Update, &route)?;
    }
    Ok(())
}
