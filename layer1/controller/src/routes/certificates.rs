//! Certificates of routes: the key must match, the chain is put into order, and each certificate is stored
//! once. Certificates that browsers will refuse are accepted with a warning.

use std::time::SystemTime;

use chrono::{DateTime, Utc};
use controller_api::{Certificate, Route};
use kit_clock::Wall;
use kit_pg::Row;
use kit_tls::{Identity, Leaf, TlsError};
use router_api::{CertificateId, CertificateProblem, PrivateKeyPem, RouteRefusal};
use sha2::Digest as _;

use super::managed;
use crate::certificate_orders::CertificateSettings;
use crate::change::Change;
use crate::error::{Error, Result};
use crate::rows;

/// Stores a route's own certificate. None if the controller ordered it: clients send it back with a route that they
/// change, and it must go on being renewed.
pub(super) async fn store(
    change: &Change<'_>,
    orders: Option<&CertificateSettings>,
    route: &Route,
    pair: Certificate,
) -> Result<Option<Certificate>> {
    // A route that was exported from another cluster has the certificate that was ordered there.
    let is_ordered_here = orders.is_some_and(|orders| orders.covers(&route.domain));
    if is_ordered_here && managed::has_ordered(route) {
        return Ok(None);
    }
    let row = insert(change, &pair, false).await?;
    if row.try_get("ordered")? {
        return Ok(None);
    }
    from_columns(&row, rows::parsed(&row, "certificate_id")?).map(Some)
}

/// Stores a certificate that was ordered.
pub(crate) async fn store_ordered(
    change: &Change<'_>,
    chain_pem: &str,
    key_pem: &str,
) -> Result<CertificateId> {
    let row = insert(change, &Certificate::new(chain_pem, key_pem), true).await?;
    rows::parsed(&row, "certificate_id")
}

/// If the certificate is stored already, the old row stays with its key, which is the same.
async fn insert(change: &Change<'_>, pair: &Certificate, is_ordered: bool) -> Result<Row> {
    let cert = chain(pair)?;
    let query = "INSERT INTO certificates (cert, key, cert_sha256, ordered) VALUES ($1, $2, $3, $4) \
         ON CONFLICT (cert_sha256) DO UPDATE SET cert = certificates.cert \
         RETURNING id::text AS certificate_id, cert, key, ordered, \
           created_at AS cert_created_at, updated_at AS cert_updated_at";
    let digest = sha2::Sha256::digest(&cert).to_vec();
    let values: [&(dyn kit_pg::ToSql + Sync); 4] =
        [&cert, &pair.key.expose(), &digest, &is_ordered];
    Ok(change.tx().query_one(query, &values).await?)
}

/// The certificate of a row joined with its route.
pub(crate) fn from_columns(row: &Row, id: CertificateId) -> Result<Certificate> {
    Ok(Certificate {
        id: Some(id),
        routes: Vec::new(),
        cert: rows::text(row, "cert")?,
        key: PrivateKeyPem::new(row.try_get("key")?),
        created_at: row.try_get("cert_created_at")?,
        updated_at: row.try_get("cert_updated_at")?,
    })
}

/// Why browsers will refuse the certificate for `domain`.
pub(crate) fn warnings(cert: &str, domain: &str) -> Vec<String> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Leaf::from_pem(cert)
        .map(|leaf| doubts(&leaf, domain, Wall::from_epoch(now)))
        .unwrap_or_default()
}

fn doubts(leaf: &Leaf, domain: &str, now: Wall) -> Vec<String> {
    let mut doubts = Vec::new();
    if leaf.not_after < now {
        let since = date(leaf.not_after);
        doubts.push(format!("the certificate expired on {since}: browsers refuse it"));
    }
    if leaf.not_before > now {
        let from = date(leaf.not_before);
        doubts.push(format!(
            "the certificate is valid from {from} on: browsers refuse it until then"
        ));
    }
    if !leaf.covers(domain) {
        let names = match leaf.names.as_slice() {
            [] => "no name".to_owned(),
            names => names.join(", "),
        };
        doubts
            .push(format!("the certificate is for {names}, not for {domain}: browsers refuse it"));
    }
    doubts
}

fn date(time: Wall) -> String {
    let time: DateTime<Utc> = (SystemTime::UNIX_EPOCH + time.since_epoch()).into();
    time.format("%Y-%m-%d").to_string()
}

/// The chain in order, if the key belongs to it.
fn chain(pair: &Certificate) -> Result<String> {
    let read = Identity::from_pem(&pair.cert, pair.key.expose());
    read.map(|identity| identity.chain_pem().trim().to_owned())
        .map_err(|error| Error::invalid(RouteRefusal::Certificate(problem(&error)).to_string()))
}

fn problem(error: &TlsError) -> CertificateProblem {
    match error {
        TlsError::KeyMismatch => CertificateProblem::KeyMismatch,
        TlsError::Missing { begin, .. } if *begin == "CERTIFICATE" => {
            CertificateProblem::NoCertificate
        }
        TlsError::Missing { .. } => CertificateProblem::NoKey,
        TlsError::EncryptedKey
        | TlsError::Unreadable
        | TlsError::Pem { .. }
        | TlsError::Key(_)
        | TlsError::Certificate(_)
        | TlsError::Name { .. }
        | TlsError::Make { .. }
        | TlsError::NoRoots { .. } => CertificateProblem::Unusable(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_certificate_that_browsers_refuse_is_told() {
        let day = |day: u64| Wall::from_epoch(Duration::from_secs(day * 86_400));
        let names = vec!["a.example".to_owned(), "*.b.example".to_owned()];
        let leaf = Leaf { names, not_before: day(10), not_after: day(20) };
        let refuses = "browsers refuse it";
        for (domain, now, want) in [
            ("a.example", 15, vec![]),
            ("x.b.example", 15, vec![]),
            ("a.example", 21, vec![format!("the certificate expired on 1970-01-21: {refuses}")]),
            (
                "a.example",
                9,
                vec![format!("the certificate is valid from 1970-01-11 on: {refuses} until then")],
            ),
            (
                "c.example",
                15,
                vec![format!(
                    "the certificate is for a.example, *.b.example, not for c.example: {refuses}"
                )],
            ),
        ] {
            assert_eq!(doubts(&leaf, domain, day(now)), want, "{domain} on day {now}");
        }
    }
}
