//! Certificates of routes: the key must match, the chain is put into order, and each certificate is stored
//! once. Certificates that browsers will refuse are accepted with a warning.

use std::time::SystemTime;

use chrono::{DateTime, Utc};
use controller_api::{Certificate, Route};
use kit_clock::Wall;
use kit_tls::Leaf;

use super::managed;
use crate::config::CertificateSettings;
use crate::error::Result;
use crate::store;
use crate::store::change::Change;

/// Stores a route's own certificate. None if the controller obtained it by ACME: clients send it back with a route that they
/// change, and it must still be renewed.
pub(super) async fn store(
    change: &Change<'_>,
    orders: Option<&CertificateSettings>,
    route: &Route,
    pair: Certificate,
) -> Result<Option<Certificate>> {
    // A route that was exported from another cluster has the certificate that was issued there.
    let is_ordered_here = orders.is_some_and(|orders| orders.covers(&route.domain));
    if is_ordered_here && managed::has_ordered(route) {
        return Ok(None);
    }
    store::certificates::store(change, &pair).await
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
