//! Certificates of routes: the key must match, the chain is put into order, and each certificate is stored
//! once. Certificates that browsers will refuse are accepted with a warning, unless they would replace a valid one.

use std::time::SystemTime;

use chrono::{DateTime, Utc};
use controller_api::{Certificate, Route};
use kit_clock::Wall;
use kit_tls::Leaf;

use super::{chain, managed};
use crate::error::{Error, Result};
use crate::store;
use crate::store::change::Change;

/// The uploaded certificate that a route has after an update to `wanted`. Clients send a route back with its
/// certificate or without one, and neither changes it.
pub(super) async fn upload_after_update(
    change: &Change<'_>,
    stored: &Route,
    wanted: &Route,
) -> Result<Option<Certificate>> {
    if let Some(pair) = wanted.wanted_certificate()
        && let Some(sent) = store::certificates::store(change, &pair).await?
        && stored.certificate.as_ref().is_none_or(|own| own.id != sent.id)
    {
        check_chain(&sent)?;
        return Ok(Some(sent));
    }
    Ok(stored.certificate.clone().filter(|_| !managed::has_ordered(stored) && !is_removed(wanted)))
}

/// Whether a client accepts that the domain loses its certificate.
pub(super) fn is_removed(wanted: &Route) -> bool {
    wanted.settings.as_ref().is_some_and(|settings| settings.remove_certificate)
}

pub(super) fn check_chain(stored: &Certificate) -> Result<()> {
    chain::problem(&stored.cert).map_or(Ok(()), |problem| {
        Err(Error::field("certificate.cert", format!("is incomplete: {problem}")))
    })
}

/// Whether the route gives its domain a certificate with the right name and dates.
pub(super) fn has_valid(route: &Route) -> bool {
    let certificate = route.certificate.as_ref().filter(|certificate| !certificate.is_empty());
    super::is_whole_domain(route)
        && certificate.is_some_and(|own| warnings(&own.cert, &route.domain).is_empty())
}

pub(super) fn is_same(one: &Route, other: &Route) -> bool {
    one.certificate.as_ref().map(|own| &own.id) == other.certificate.as_ref().map(|own| &own.id)
}

/// Refuses an update after which HTTPS would fail, whichever setting is the cause.
pub(super) fn refuse_loss(stored: &Route, updated: &Route) -> Result<()> {
    if !has_valid(stored) || has_valid(updated) {
        return Ok(());
    }
    let cause = match &updated.certificate {
        Some(new) => warnings(&new.cert, &updated.domain).join("; "),
        None => "it would have none".to_owned(),
    };
    Err(Error::invalid(format!(
        "refusing to drop the valid certificate of {}: {cause}. Upload a valid one, or confirm with \
         --remove-certificate",
        stored.domain
    )))
}

/// Why browsers will refuse the certificate for `domain`.
pub(crate) fn warnings(cert: &str, domain: &str) -> Vec<String> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Leaf::from_pem(cert)
        .map(|leaf| problems(&leaf, domain, Wall::from_epoch(now)))
        .unwrap_or_default()
}

pub fn problems(leaf: &Leaf, domain: &str, now: Wall) -> Vec<String> {
    let mut problems = Vec::new();
    if leaf.not_after < now {
        let since = date(leaf.not_after);
        problems.push(format!("the certificate expired on {since}: browsers will reject it"));
    }
    if leaf.not_before > now {
        let from = date(leaf.not_before);
        problems.push(format!(
            "the certificate is not valid before {from}: browsers will reject it until then"
        ));
    }
    if !leaf.covers(domain) {
        let names = match leaf.names.as_slice() {
            [] => "no name".to_owned(),
            names => names.join(", "),
        };
        problems.push(format!(
            "the certificate is for {names}, not for {domain}: browsers will reject it"
        ));
    }
    problems
}

fn date(time: Wall) -> String {
    let time: DateTime<Utc> = (SystemTime::UNIX_EPOCH + time.since_epoch()).into();
    time.format("%Y-%m-%d").to_string()
}
