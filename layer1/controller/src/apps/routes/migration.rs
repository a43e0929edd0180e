//! Copies the routes of the cluster's domain to its new domain.

use std::collections::BTreeMap;

use controller_api::{EventType, Route, RouteKind};
use kit_http::ApiError;
use kit_pg::GenericClient;
use kit_tls::Leaf;

use super::domains::{ClusterDomain, RESERVED, is_within};
use super::{inheritance, is_whole_domain, label, managed};
use crate::config::CertificateSettings;
use crate::error::{Error, Result};
use crate::store;
use crate::store::change::{Change, Op};

/// The counterpart of a name in the domain `old`. If `new` is below `old`, its names have none.
pub(crate) fn moved(name: &str, old: &str, new: &str) -> Option<String> {
    let is_moved = is_within(new, old) && is_within(name, new);
    let prefix = name.strip_suffix(old).filter(|_| is_within(name, old) && !is_moved)?;
    Some(format!("{prefix}{new}"))
}

/// Refuses a new domain in which an app would get the requests for another app or for the platform.
pub(crate) async fn check(db: &impl GenericClient, old: &str, new: &str) -> Result<()> {
    let routes = store::routes::list(db).await?;
    let mut sites = sites(&routes);
    let is_platform = |domain: &str| RESERVED.iter().any(|name| domain == format!("{name}.{new}"));
    let refusal = |owner: &str, site: &str, reason: String| -> Error {
        let text =
            format!("cannot migrate to {new}: the app {owner} has the route {site}, {reason}");
        ApiError::conflict(text).into()
    };
    for mut copy in copies(&sites, old, new) {
        let site = label(&copy);
        copy.normalize()
            .map_err(|refusal| Error::invalid(format!("cannot add the route {site}: {refusal}")))?;
        let is_foreign = |existing: &&Route| {
            existing.parent_ref != copy.parent_ref
                || is_platform(&copy.domain) && existing.service != copy.service
        };
        let Some(existing) = sites.remove(&site).filter(is_foreign) else { continue };
        let owner = store::apps::find(db, app_of(existing)).await?.name;
        let reason =
            format!("which is needed for the service {}. Remove that route first", copy.service);
        return Err(refusal(&owner, &site, reason));
    }
    // Until now, any app could take names in the new domain. The routes of cluster admins are intended.
    for (site, route) in sites {
        let is_in_new = is_whole_domain(route) && moved(&route.domain, new, old).is_some();
        if !is_in_new || !(route.restricted || is_platform(&route.domain)) {
            continue;
        }
        let app = store::apps::find(db, app_of(route)).await?;
        if app.is_system() || ClusterDomain::only(new).restriction(&app, &route.domain).is_none() {
            continue;
        }
        let reason = if is_platform(&route.domain) {
            "whose name is reserved for the platform. Remove that route first"
        } else {
            "which only a cluster admin could add in the cluster's domain. Remove that route first, and add it \
             again yourself if the app should keep it"
        };
        return Err(refusal(&app.name, &site, reason.to_owned()));
    }
    Ok(())
}

/// Adds the copies that are missing. The caller holds the lock on routes.
pub(crate) async fn add_missing(
    change: &mut Change<'_>,
    orders: Option<&CertificateSettings>,
    old: &str,
    new: &str,
) -> Result<()> {
    // Routes may have been added since the migration started.
    check(change.tx(), old, new).await?;
    let routes = store::routes::list(change.tx()).await?;
    let sites = sites(&routes);
    for mut copy in copies(&sites, old, new) {
        let site = label(&copy);
        let Ok(app) = app_of(&copy).parse() else { continue };
        if sites.contains_key(&site) {
            continue;
        }
        if let Err(refusal) = store::routes::check_conflicts(change, &mut copy, None).await? {
            return Err(Error::invalid(format!("cannot add the route {site}: {refusal}")));
        }
        if is_whole_domain(&copy) {
            store::certificate_orders::discard_foreign(change, &app, &copy.domain).await?;
        }
        let order = managed::expect(change, orders, &app, &mut copy).await?;
        // The domain's paths are copied too.
        inheritance::inherit(change, &app, &mut copy, true).await?;
        let replaces_upload = order == managed::Order::ReplacesUpload;
        let id = store::routes::insert(change, copy, replaces_upload)
            .await?
            .id
            .ok_or(Error::NotFound)?;
        let added = store::routes::find(change.tx(), &id).await?;
        change.announce(Some(&app), EventType::Route, &id, Op::Create, &added)?;
    }
    Ok(())
}

/// The HTTP routes that are served, by domain and path.
fn sites(routes: &[Route]) -> BTreeMap<String, &Route> {
    let served = routes.iter().filter(|route| route.kind == RouteKind::Http && !route.shadowed);
    served.map(|route| (label(route), route)).collect()
}

/// The routes that the new domain needs. A domain's route comes before its paths, which are copied only with it.
fn copies(sites: &BTreeMap<String, &Route>, old: &str, new: &str) -> Vec<Route> {
    let is_copied = |root: &&Route| copy_of(root, old, new).is_some();
    let with_root = sites.values().filter(|route| sites.get(&route.domain).is_some_and(is_copied));
    with_root.filter_map(|route| copy_of(route, old, new)).collect()
}

/// The copy keeps all settings, so it is protected like the route. It keeps an uploaded certificate only if that is
/// valid for its name.
fn copy_of(route: &Route, old: &str, new: &str) -> Option<Route> {
    // If `old` is below `new`, a copy could be in `old`, and would be copied again.
    let domain = moved(&route.domain, old, new).filter(|to| moved(to, old, new).is_none())?;
    let redirect_to = route.redirect_to.clone().map(|to| moved(&to, old, new).unwrap_or(to));
    if redirect_to.as_ref() == Some(&domain) && !route.strips_prefix() {
        return None;
    }
    let certificate = route.certificate.clone().filter(|own| {
        !managed::has_ordered(route) && Leaf::from_pem(&own.cert).is_ok_and(|it| it.covers(&domain))
    });
    Some(Route { id: None, domain, redirect_to, certificate, ..route.clone() })
}

fn app_of(route: &Route) -> &str {
    route.parent_ref.rsplit('/').next().unwrap_or_default()
}
