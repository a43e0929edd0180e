//! Checks the names and expiry of a route's certificate.

use chrono::{DateTime, Utc};
use controller_api::Certificate;
use kit_tls::{Identity, Leaf};

/// `until 2027-03-01`, `expired 2026-01-01`; nothing where there is no certificate.
pub fn shown(certificate: Option<&Certificate>, now: DateTime<Utc>) -> String {
    let Some(certificate) = certificate.filter(|certificate| !certificate.cert.is_empty()) else {
        return String::new();
    };
    match Leaf::from_pem(&certificate.cert).ok().as_ref().and_then(expiry) {
        Some(end) if end < now => format!("expired {}", end.format("%Y-%m-%d")),
        Some(end) => format!("until {}", end.format("%Y-%m-%d")),
        None => "unreadable".to_owned(),
    }
}

/// Reasons why browsers will reject the certificate for this domain.
pub fn warnings(certificate: &Certificate, domain: &str, now: DateTime<Utc>) -> Vec<String> {
    // The controller rejects unparsable certificates with a reason.
    let ordered = Identity::from_pem(&certificate.cert, certificate.key.expose());
    let chain = ordered.as_ref().map_or(certificate.cert.as_str(), Identity::chain_pem);
    let Ok(leaf) = Leaf::from_pem(chain) else { return Vec::new() };
    let mut warnings = Vec::new();
    if let Some(end) = expiry(&leaf).filter(|end| *end < now) {
        warnings.push(format!("warning: the certificate expired on {}", end.format("%Y-%m-%d")));
    }
    if !leaf.covers(domain) {
        let names =
            if leaf.names.is_empty() { "no name".to_owned() } else { leaf.names.join(", ") };
        warnings.push(format!("warning: the certificate is for {names}, not for {domain}"));
    }
    warnings
}

fn expiry(leaf: &Leaf) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp(i64::try_from(leaf.not_after.since_epoch().as_secs()).ok()?, 0)
}
