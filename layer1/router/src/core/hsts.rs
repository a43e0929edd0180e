//! The dashboard's `Strict-Transport-Security`. Browsers then allow no exception for an untrusted certificate, so it is
//! sent only with a certificate that a public CA has issued for the route's domain.

use std::sync::LazyLock;

use router_api::{HttpSettings, Route};
use rustls::RootCertStore;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;

/// In seconds: the lifetime of a session. After a return to the cluster's certificate, browsers refuse it this long.
const MAX_AGE: u32 = 30 * 24 * 3600;

/// The route's settings, with the dashboard's default. `certificate` is the route's own, never the cluster's.
pub(super) fn settings(route: &Route, certificate: Option<&CertifiedKey>) -> Option<HttpSettings> {
    static PUBLIC: LazyLock<Option<RootCertStore>> =
        LazyLock::new(|| kit_tls::system_roots(None).ok());
    with_roots(route, certificate, || PUBLIC.as_ref())
}

fn with_roots<'a>(
    route: &Route,
    certificate: Option<&CertifiedKey>,
    roots: impl FnOnce() -> Option<&'a RootCertStore>,
) -> Option<HttpSettings> {
    let mut settings = route.settings.clone();
    if route.service == host_api::DASHBOARD_SERVICE
        && certificate.and_then(|it| verify(it, &route.domain, roots()?)).is_some()
    {
        settings.get_or_insert_default().hsts.get_or_insert(MAX_AGE);
    }
    settings
}

fn verify(certificate: &CertifiedKey, domain: &str, roots: &RootCertStore) -> Option<()> {
    let (leaf, issuers) = certificate.cert.split_first()?;
    let leaf = ParsedCertificate::try_from(leaf).ok()?;
    let algorithms =
        rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
    verify_server_cert_signed_by_trust_anchor(
        &leaf,
        roots,
        issuers,
        UnixTime::now(),
        algorithms.all,
    )
    .ok()?;
    verify_server_name(&leaf, &ServerName::try_from(domain).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use kit_tls::{Authority, Validity};

    use super::*;

    #[test]
    fn only_the_dashboard_with_a_publicly_trusted_certificate_gets_hsts() {
        let now = kit_clock::Wall::from_epoch(SystemTime::UNIX_EPOCH.elapsed().unwrap());
        let validity = Validity::starting(now, Duration::from_secs(86_400));
        let [public, private] =
            ["public", "private"].map(|name| Authority::generate(name, validity).unwrap());
        let roots = kit_tls::roots(public.cert_pem()).unwrap();
        let issue =
            |ca: &Authority, name| Some(ca.issue(&[name], validity).unwrap().certified_key());
        let dashboard = Route::http("d.x.test", host_api::DASHBOARD_SERVICE);
        let settings = Some(HttpSettings { hsts: Some(5), ..HttpSettings::default() });
        for (route, certificate, expected) in [
            (dashboard.clone(), issue(&public, "d.x.test"), Some(MAX_AGE)),
            (dashboard.clone(), issue(&public, "*.x.test"), Some(MAX_AGE)),
            (dashboard.clone(), issue(&public, "other.test"), None),
            (dashboard.clone(), issue(&private, "d.x.test"), None),
            (dashboard.clone(), None, None),
            (Route { settings, ..dashboard }, issue(&public, "d.x.test"), Some(5)),
            (Route::http("d.x.test", "web"), issue(&public, "d.x.test"), None),
        ] {
            let settings = with_roots(&route, certificate.as_deref(), || Some(&roots));
            assert_eq!(settings.and_then(|it| it.hsts), expected);
        }
    }
}
