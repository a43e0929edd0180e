//! Judges the results of DNS lookups, and says which records to create. Pure.

use std::net::{IpAddr, Ipv4Addr};

use controller_api::{DnsRecord, DnsState, RouteCheck};
use kit_egress::Network;

use crate::config::CertificateSettings;

/// From <https://www.cloudflare.com/ips/>. A proxy in a missing network is reported as another address.
const CLOUDFLARE: &str = "103.21.244.0/22 103.22.200.0/22 103.31.4.0/22 104.16.0.0/13 104.24.0.0/14 108.162.192.0/18 \
    131.0.72.0/22 141.101.64.0/18 162.158.0.0/15 172.64.0.0/13 173.245.48.0/20 188.114.96.0/20 190.93.240.0/20 \
    197.234.240.0/22 198.41.128.0/17 2400:cb00::/32 2405:8100::/32 2405:b500::/32 2606:4700::/32 2803:f800::/32 \
    2a06:98c0::/29 2c0f:f248::/32";

#[derive(Debug)]
pub struct Facts<'a> {
    /// The route's domain, which may be a wildcard.
    pub domain: &'a str,
    /// `None` if the lookup failed.
    pub found: Option<Vec<IpAddr>>,
    /// The addresses of the controller's name, which are those of a load balancer or NAT if there is one.
    pub published: Vec<IpAddr>,
    pub hosts: Vec<IpAddr>,
    /// The name for a CNAME record to point to, if the domain can have one.
    pub alias: Option<String>,
    /// Whether the domain is below the cluster's, whose records are not the app's.
    pub is_cluster_name: bool,
}

pub fn judge(facts: Facts<'_>) -> RouteCheck {
    let Facts { domain, found, mut published, mut hosts, alias, is_cluster_name } = facts;
    let is_published = found.as_ref().is_some_and(|found| !found.is_empty() && *found == published);
    published.retain(|ip| !is_cloudflare(*ip));
    // The private addresses of hosts count only in a cluster that is reached in a private network.
    let is_private = published.iter().any(|ip| Network::from(*ip).is_private());
    hosts.retain(|ip| is_private || is_public(*ip));
    let alias = alias.filter(|_| published.iter().any(|ip| !ip.is_loopback()));
    let mut expected = published;
    if expected.is_empty() {
        expected.clone_from(&hosts);
    }

    let is_ours = |ip: &IpAddr| expected.contains(ip) || hosts.contains(ip);
    let mut addresses = found.clone().unwrap_or_default();
    addresses.retain(|ip| is_ours(ip) || is_public(*ip));
    let (ours, others): (Vec<IpAddr>, Vec<IpAddr>) = addresses.iter().copied().partition(is_ours);
    let name = match domain.strip_prefix("*.") {
        Some(parent) => format!("A name below {parent}"),
        None => domain.to_owned(),
    };
    let (there, should) = (list(&others), list(&expected));
    let should =
        if should.is_empty() { should } else { format!(" It should resolve to {should}.") };
    let (dns, mut message) = if found.is_none() {
        (DnsState::Unknown, format!("The DNS lookup of {domain} failed.{should}"))
    } else if addresses.is_empty() {
        (DnsState::Missing, format!("{name} does not resolve to a public address.{should}"))
    } else if others.is_empty() || (is_cluster_name && is_published) {
        (DnsState::Correct, format!("{name} resolves to {}.", list(&addresses)))
    } else if !ours.is_empty() {
        (DnsState::Mixed, format!("{name} resolves to the cluster, but also to {}", stray(&others)))
    } else if others.iter().all(|ip| is_cloudflare(*ip)) {
        let text = format!(
            "{name} resolves to Cloudflare's proxy, which hides the record's value. Check the record there, and use the \
             SSL/TLS mode Full (strict): Flexible causes a redirect loop. If no certificate is issued, set the record \
             to DNS only until it is."
        );
        (DnsState::Proxied, text)
    } else if expected.is_empty() {
        (DnsState::Unknown, format!("{name} resolves to {there}."))
    } else {
        let text = format!(
            "{name} resolves to {there}, which is not the cluster.{should} Replace its records, unless a proxy or load \
             balancer there forwards requests to the cluster."
        );
        (DnsState::Elsewhere, text)
    };
    if dns != DnsState::Correct && is_cluster_name {
        message += " A cluster admin manages the records of this domain.";
    } else if dns != DnsState::Correct && expected.is_empty() {
        message += " The cluster's public address is unknown: a cluster admin can provide it.";
    }

    let record = |kind: &str, value: String| DnsRecord {
        kind: kind.to_owned(),
        name: domain.to_owned(),
        value,
    };
    let of_address = |ip: &IpAddr| record(if ip.is_ipv4() { "A" } else { "AAAA" }, ip.to_string());
    let records = match alias {
        _ if is_cluster_name => Vec::new(),
        Some(alias) => vec![record("CNAME", alias)],
        None => expected.iter().map(of_address).collect(),
    };
    RouteCheck { dns, message, addresses, expected, records, certificate_refusal: String::new() }
}

fn stray(others: &[IpAddr]) -> String {
    let advice = if others.iter().all(IpAddr::is_ipv6) {
        "Delete its AAAA records with that value: visitors and certificate authorities prefer IPv6."
    } else {
        "Delete its records with that value: some visitors do not reach the app."
    };
    format!("{}. {advice}", list(others))
}

fn list(addresses: &[IpAddr]) -> String {
    Vec::from_iter(addresses.iter().map(ToString::to_string)).join(", ")
}

fn is_public(ip: IpAddr) -> bool {
    Network::from(ip).is_public()
}

fn is_cloudflare(ip: IpAddr) -> bool {
    let mut networks = CLOUDFLARE.split(' ').filter_map(|text| text.parse::<Network>().ok());
    networks.any(|network| network.contains(ip))
}

pub(super) fn is_address(domain: &str) -> bool {
    domain.starts_with('[') || domain.parse::<Ipv4Addr>().is_ok()
}

/// Why no certificate can be requested for a domain, or nothing if one can.
pub fn certificate_refusal(settings: Option<&CertificateSettings>, domain: &str) -> &'static str {
    let name = domain.strip_prefix("*.").unwrap_or(domain);
    if settings.is_some_and(|settings| settings.covers(domain)) {
        ""
    } else if is_address(domain) || domain == "*" {
        "Certificates are requested only for domain names."
    } else if name.contains('_') {
        "Certificate authorities refuse names with an underscore. Use a hyphen instead."
    } else if !acme::is_public(name) {
        "Public certificate authorities refuse this name, because it is not part of the public DNS."
    } else if settings.is_none() {
        "Automatic certificates are off in this cluster."
    } else {
        "A wildcard certificate needs a DNS challenge, which a cluster admin enables with ACME_DNS_HOOK."
    }
}
