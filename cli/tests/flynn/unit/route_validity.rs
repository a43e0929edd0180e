//! Tests of `commands::route::validity`.

use std::time::Duration;

use chrono::{DateTime, Utc};
use cli::internals::route_validity::{shown, warnings};
use controller_api::Certificate;

/// A certificate for shop.test that is valid for 180 days from 2026-01-01.
fn certificate() -> Certificate {
    cli::install_tls();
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
    cli::install_tls();
    let begin = kit_clock::Wall::from_epoch(Duration::from_secs(1_767_225_600));
    let validity = kit_tls::Validity::starting(begin, Duration::from_secs(180 * 86_400));
    let authority = kit_tls::Authority::generate("test", validity).unwrap();
    let made = authority.issue(&["shop.test"], validity).unwrap();
    let chain = format!("{}\n{}", authority.cert_pem(), made.chain_pem());
    let certificate = Certificate::new(&chain, made.key_pem());
    let warned = warnings(&certificate, "shop.test", at("2026-05-01T00:00:00Z"));
    assert_eq!(warned, [""; 0]);
}
