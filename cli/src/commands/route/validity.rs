//! Checks the names and expiry of a route's certificate.

use chrono::{DateTime, Utc};
use controller_api::Certificate;
use kit_tls::{Identity, Leaf};

/// `until 2027-03-01`, `expired 2026-01-01`; nothing where there is no certificate.
pub(super) fn shown(certificate: Option<&Certificate>, now: DateTime<Utc>) -> String {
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
pub(super) fn warnings(certificate: &Certificate, domain: &str, now: DateTime<Utc>) -> Vec<String> {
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A certificate for shop.test that is valid for 180 days from 2026-01-01.
    fn certificate() -> Certificate {
        crate::install_tls();
        let begin = kit_clock::Wall::from_epoch(Duration::from_secs(1_767_225_600));
        let validity = kit_tls::Validity::starting(begin, Duration::from_secs(180 * 86_400));
        let authority = kit_tls::Authority::generate("test", validity).unwrap();
        let made = authority.issue(&["shop.test"], validity).unwrap();
        Certificate::new(made.chain_pem(), "key")
    }

    fn at(text: &str) -> DateTime<Utc> {
        text.parse().unwrap()
    }

    #[test]
    fn expiry_is_shown() {
        let certificate = certificate();
        assert_eq!(shown(Some(&certificate), at("2026-05-01T00:00:00Z")), "until 2026-06-30");
        assert_eq!(shown(Some(&certificate), at("2026-07-01T00:00:00Z")), "expired 2026-06-30");
        assert_eq!(
            shown(Some(&Certificate::new("x", "key")), at("2026-07-01T00:00:00Z")),
            "unreadable"
        );
        assert_eq!(shown(None, at("2026-07-01T00:00:00Z")), "");
    }

    #[test]
    fn expired_or_mismatched_certificate_warns() {
        let certificate = certificate();
        let warned = |domain, time| warnings(&certificate, domain, at(time));
        assert_eq!(warned("shop.test", "2026-05-01T00:00:00Z"), [""; 0]);
        let both = warned("www.shop.test", "2026-07-01T00:00:00Z");
        let want = [
            "warning: the certificate expired on 2026-06-30",
            "warning: the certificate is for shop.test, not for www.shop.test",
        ];
        assert_eq!(both, want);
    }

    #[test]
    fn leaf_is_found_in_an_unordered_chain() {
        crate::install_tls();
        let begin = kit_clock::Wall::from_epoch(Duration::from_secs(1_767_225_600));
        let validity = kit_tls::Validity::starting(begin, Duration::from_secs(180 * 86_400));
        let authority = kit_tls::Authority::generate("test", validity).unwrap();
        let made = authority.issue(&["shop.test"], validity).unwrap();
        let chain = format!("{}\n{}", authority.cert_pem(), made.chain_pem());
        let certificate = Certificate::new(&chain, made.key_pem());
        let warned = warnings(&certificate, "shop.test", at("2026-05-01T00:00:00Z"));
        assert_eq!(warned, [""; 0]);
    }
}
