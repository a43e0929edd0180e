//! The automatic certificate for a route's domain, as routes show it.

use controller_api::{Route, RouteKind};
use kit_ids::AppId;

use crate::config::CertificateSettings;
use crate::error::Result;
use crate::store;
use crate::store::change::Change;

/// Whether the route's certificate was issued by ACME.
pub(super) fn has_ordered(route: &Route) -> bool {
    route.managed_certificate.as_ref().is_some_and(|managed| managed.issued)
}

/// Whether a client requests an automatic certificate in place of the route's own.
pub(super) fn is_wanted(route: &Route) -> bool {
    route.settings.as_ref().is_some_and(|settings| settings.auto_certificate == Some(true))
}

/// Requests a certificate for a new or changed route, if its domain is eligible. Then HTTP is redirected
/// to HTTPS, unless the route disables it.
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
        && store::certificate_orders::request(change, app, &route.domain, is_wanted(route)).await?;
    if let Some(settings) = &mut route.settings {
        // The flag applies once: a certificate that the user uploads later is kept.
        settings.auto_certificate = settings.auto_certificate.filter(|is_on| !is_on);
    }
    let is_new = route.id.is_none();
    if is_ordered && is_new {
        route.settings.get_or_insert_default().https_redirect.get_or_insert(true);
    }
    Ok(())
}
