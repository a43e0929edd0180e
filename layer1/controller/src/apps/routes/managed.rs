//! The automatic certificate for a route's domain, as routes show it.

use controller_api::{Route, RouteKind};
use kit_ids::AppId;

use super::check::verdict;
use crate::config::CertificateSettings;
use crate::error::{Error, Result};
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

/// Whether a route gets an automatic certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    NotRequested,
    Requested,
    /// The route's own certificate is served until the requested one is issued.
    ReplacesUpload,
}

/// Requests a certificate for a new or changed route, if its domain is eligible.
///
/// The route's own certificate prevents that, unless a client requests its replacement or the route comes with
/// `managed_certificate`: then a replacement is already in progress, or the certificate was issued in another cluster.
pub(super) async fn expect(
    change: &Change<'_>,
    orders: Option<&CertificateSettings>,
    app: &AppId,
    route: &mut Route,
) -> Result<Order> {
    let is_wanted = is_wanted(route);
    let is_temporary = route.managed_certificate.take().is_some() || is_wanted;
    if let Some(settings) = &mut route.settings {
        // These flags apply once: a certificate that the user uploads later is kept.
        settings.auto_certificate.take_if(|is_on| *is_on);
        settings.remove_certificate = false;
    }

    let is_off =
        route.settings.as_ref().is_some_and(|settings| settings.auto_certificate == Some(false));
    let has_own = route.certificate.as_ref().is_some_and(|certificate| !certificate.is_empty());
    let is_ordered = route.kind == RouteKind::Http
        && route.path == "/"
        && (!has_own || is_temporary)
        && !is_off
        && orders.is_some_and(|orders| orders.covers(&route.domain))
        && store::certificate_orders::request(change, app, &route.domain, is_wanted).await?;
    if !is_ordered {
        return Ok(Order::NotRequested);
    }

    if route.id.is_none() {
        route.settings.get_or_insert_default().https_redirect.get_or_insert(true);
    }
    if has_own && !store::certificate_orders::is_current(change.tx(), &route.domain).await? {
        return Ok(Order::ReplacesUpload);
    }
    route.certificate = None;
    Ok(Order::Requested)
}

/// The error for a client whose request for an automatic certificate had no effect.
pub(super) fn refusal(orders: Option<&CertificateSettings>, route: &Route) -> Error {
    let reason = match verdict::certificate_refusal(orders, &route.domain) {
        _ if !super::is_whole_domain(route) => "Only the route of a whole domain has one.",
        "" => "The platform's clients pin the cluster certificate.",
        reason => reason,
    };
    let site = super::label(route);
    Error::invalid(format!(
        "cannot request a certificate for {site}. {reason} The route is unchanged"
    ))
}
