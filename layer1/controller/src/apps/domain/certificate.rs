//! The cluster's certificate before and after a migration.

use std::time::{Duration, SystemTime};

use controller_api::{ClusterCertificate, PrivateKeyPem};
use kit_clock::Wall;
use kit_tls::{Authority, Identity, Leaf, TlsError, Validity};

use super::variables::Env;
use crate::error::{Error, Result};

const DAY: u64 = 24 * 3600;
/// As long as that of a bootstrap.
const VALID_FOR: Duration = Duration::from_secs(5 * 365 * DAY);
/// A certificate that expires sooner is not used again.
const MIN_REMAINING: Duration = Duration::from_secs(7 * DAY);

/// The certificate in the variables of the controller and the router.
pub(super) fn current(controller: &Env, router: &Env) -> Option<ClusterCertificate> {
    let (cert, key) = (router.get("TLSCERT")?, router.get("TLSKEY")?);
    Some(ClusterCertificate {
        ca_cert: controller.get("CA_CERT").cloned().unwrap_or_default(),
        cert: cert.clone(),
        pin: Identity::from_pem(cert, key).ok()?.pin().to_string(),
        key: PrivateKeyPem::new(key),
    })
}

/// A request's certificate with its pin. Without a CA, clients trust the chain itself.
pub(super) fn checked(given: &ClusterCertificate, domain: &str) -> Result<ClusterCertificate> {
    let invalid = |error: TlsError| Error::field("tls_cert", format!("is invalid: {error}"));
    if [&given.ca_cert, &given.cert, given.key.expose()].iter().any(|text| text.contains('\0')) {
        return Err(Error::field("tls_cert", "must not contain NUL"));
    }
    let identity = Identity::from_pem(&given.cert, given.key.expose()).map_err(invalid)?;
    let ca = if given.ca_cert.is_empty() { identity.chain_pem() } else { &given.ca_cert };
    kit_tls::roots(ca).map_err(invalid)?;
    if ca.contains("PRIVATE KEY") {
        return Err(Error::field("tls_cert", "has a private key among its public certificates"));
    }
    let mut problems =
        crate::apps::routes::certificates::warnings(identity.chain_pem(), &wildcard(domain));
    problems.extend(crate::apps::routes::chain::problem(identity.chain_pem()));
    match problems.first() {
        Some(problem) => Err(Error::field("tls_cert", format!("cannot be used: {problem}"))),
        None => Ok(with_ca(ca, &identity)),
    }
}

/// The first known certificate that is valid for the domain, so that its clients keep working; otherwise one from a new
/// CA, because the key of the cluster's CA is not kept.
pub(super) fn reuse_or_generate<'a>(
    mut known: impl Iterator<Item = &'a ClusterCertificate>,
    domain: &str,
) -> Result<ClusterCertificate> {
    let (now, names) = (SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(), wildcard(domain));
    let is_valid =
        |leaf: Leaf| leaf.covers(&names) && leaf.not_after > Wall::from_epoch(now + MIN_REMAINING);
    if let Some(known) = known.find(|known| Leaf::from_pem(&known.cert).is_ok_and(is_valid)) {
        return Ok(known.clone());
    }
    let validity = Validity::long_lived(Wall::from_epoch(now), VALID_FOR);
    let failed = |error: TlsError| Error::internal(&error);
    // Clients get it in one file with the former CAs, and find an issuer by its name.
    let name = format!("Flynn {:08x}", rand::random::<u32>());
    let authority = Authority::generate(&name, validity).map_err(failed)?;
    let identity = authority.issue(&[domain, &names], validity).map_err(failed)?;
    Ok(with_ca(authority.cert_pem(), &identity))
}

fn wildcard(domain: &str) -> String {
    format!("*.{domain}")
}

fn with_ca(ca: &str, identity: &Identity) -> ClusterCertificate {
    ClusterCertificate {
        ca_cert: ca.to_owned(),
        cert: identity.chain_pem().to_owned(),
        pin: identity.pin().to_string(),
        key: PrivateKeyPem::new(identity.key_pem()),
    }
}
