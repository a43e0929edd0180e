//! Unit tests of `apps::routes::check::verdict`.

use std::net::IpAddr;

use controller::CertificateSettings;
use controller::internals::route_verdict::{Facts, certificate_refusal, judge};
use controller_api::{DnsState, RouteCheck};

fn ips(text: &str) -> Vec<IpAddr> {
    text.split_whitespace().map(|ip| ip.parse().unwrap()).collect()
}

fn check(found: &str, published: &str, hosts: &str) -> RouteCheck {
    let (found, published, hosts) = (Some(ips(found)), ips(published), ips(hosts));
    let domain = "shop.co.uk";
    judge(Facts { domain, found, published, hosts, alias: None, is_cluster_name: false })
}

#[test]
fn addresses_are_compared_with_the_published_ones_and_the_hosts() {
    use DnsState::{Correct, Elsewhere, Missing, Mixed, Proxied, Unknown};
    for (found, published, hosts, state, text) in [
        ("203.0.113.1", "203.0.113.1", "10.0.0.1", Correct, "resolves to 203.0.113.1."),
        ("203.0.113.2", "203.0.113.1", "203.0.113.2", Correct, "resolves to 203.0.113.2."),
        ("10.0.0.2", "10.0.0.1", "10.0.0.1 10.0.0.2", Correct, "resolves to 10.0.0.2."),
        ("203.0.113.1 2001:db8::1", "203.0.113.1", "", Mixed, "2001:db8::1. Delete its AAAA"),
        ("203.0.113.1 192.0.2.1", "203.0.113.1", "", Mixed, "192.0.2.1. Delete its records"),
        ("104.21.0.1 2606:4700::1", "203.0.113.1", "", Proxied, "Cloudflare's proxy"),
        ("192.0.2.1", "203.0.113.1", "", Elsewhere, "should resolve to 203.0.113.1."),
        ("", "104.21.0.1", "203.0.113.2", Missing, "should resolve to 203.0.113.2."),
        ("192.0.2.1", "", "10.0.0.1", Unknown, "public address is unknown"),
    ] {
        let check = check(found, published, hosts);
        assert!(check.dns == state && check.message.contains(text), "{found}: {check:?}");
    }
}

#[test]
fn internal_addresses_look_like_missing_ones() {
    let missing = check("", "203.0.113.1", "10.0.0.1");
    for found in ["10.0.0.1", "100.100.3.2", "127.0.0.1", "fd00::1", "::ffff:10.0.0.1"] {
        assert_eq!(check(found, "203.0.113.1", "10.0.0.1"), missing, "{found}");
    }
}

#[test]
fn names_that_authorities_refuse_have_a_reason() {
    let settings = CertificateSettings::from_env(|_| None, Some("flynn.io")).unwrap();
    for (domain, reason) in [
        ("my_app.flynn.io", "underscore"),
        ("printer.local", "public DNS"),
        ("shop.localhost", "public DNS"),
        ("192.0.2.1", "only for domain names"),
        ("*.flynn.io", "ACME_DNS_HOOK"),
    ] {
        assert!(certificate_refusal(settings.as_ref(), domain).contains(reason), "{domain}");
    }
    assert_eq!(certificate_refusal(settings.as_ref(), "shop.co.uk"), "");
    assert!(certificate_refusal(None, "shop.co.uk").contains("are off"));
}
