//! Queries of certificates. Each is stored once, with its chain in order.

use controller_api::Certificate;
use kit_pg::Row;
use kit_tls::{Identity, TlsError};
use router_api::{CertificateId, CertificateProblem, PrivateKeyPem, RouteRefusal};
use sha2::Digest as _;

use super::change::Change;
use super::encryption::columns::CERTIFICATE_KEY;
use super::rows;
use crate::error::{Error, Result};

/// Stores a certificate that a user supplied. `None` if it is one that the controller obtained by ACME.
pub(crate) async fn store(change: &Change<'_>, pair: &Certificate) -> Result<Option<Certificate>> {
    let row = insert(change, pair, false).await?;
    if row.try_get("ordered")? {
        return Ok(None);
    }
    from_columns(&row, rows::parsed(&row, "certificate_id")?).map(Some)
}

/// Stores a certificate that was issued by ACME.
pub(crate) async fn store_ordered(
    change: &Change<'_>,
    chain_pem: &str,
    key_pem: &str,
) -> Result<CertificateId> {
    let row = insert(change, &Certificate::new(chain_pem, key_pem), true).await?;
    rows::parsed(&row, "certificate_id")
}

/// The certificate of a row joined with its route.
pub(crate) fn from_columns(row: &Row, id: CertificateId) -> Result<Certificate> {
    Ok(Certificate {
        id: Some(id),
        routes: Vec::new(),
        cert: rows::text(row, "cert")?,
        key: PrivateKeyPem::new(&CERTIFICATE_KEY.text(row)?),
        created_at: row.try_get("cert_created_at")?,
        updated_at: row.try_get("cert_updated_at")?,
    })
}

/// If the certificate is stored already, the old row stays with its key, which is the same.
async fn insert(change: &Change<'_>, pair: &Certificate, is_ordered: bool) -> Result<Row> {
    let cert = chain(pair)?;
    let query = "INSERT INTO certificates (cert, key, cert_sha256, ordered) VALUES ($1, $2, $3, $4) \
         ON CONFLICT (cert_sha256) DO UPDATE SET cert = certificates.cert \
         RETURNING id::text AS certificate_id, cert, key, ordered, \
           created_at AS cert_created_at, updated_at AS cert_updated_at";
    let digest = sha2::Sha256::digest(&cert).to_vec();
    let key = CERTIFICATE_KEY.encrypt_text(change, pair.key.expose())?;
    let values = params! { cert, key, digest, is_ordered };
    Ok(change.tx().query_one(query, values).await?)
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
