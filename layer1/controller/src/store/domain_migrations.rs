//! Queries of domain migrations. At most one is unfinished.

use controller_api::{ClusterCertificate, DomainMigration};
use kit_ids::DeploymentId;
use kit_pg::Row;

use super::change::Change;
use super::encryption::columns::{DOMAIN_CERTIFICATE, OLD_DOMAIN_CERTIFICATE};
use super::{Db, execute, first, one, rows};
use crate::error::Result;

const COLUMNS: &str = "id::text AS id, old_domain, domain, old_tls_cert, tls_cert, \
     deployment_id::text AS deployment_id, error, created_at, finished_at";
/// How many migrations are kept. They contain private keys.
const KEPT: i64 = 10;

pub(crate) struct Stored {
    pub(crate) migration: DomainMigration,
    pub(crate) deployment: Option<DeploymentId>,
    pub(crate) error: Option<String>,
}

pub(crate) async fn unfinished(db: &impl Db) -> Result<Option<Stored>> {
    let query = format!("SELECT {COLUMNS} FROM domain_migrations WHERE finished_at IS NULL");
    first(db, &query, &[], from_row).await
}

/// The certificate that the cluster had when it last left this domain.
pub(crate) async fn former_certificate(
    db: &impl Db,
    domain: &str,
) -> Result<Option<ClusterCertificate>> {
    let query = "SELECT old_tls_cert FROM domain_migrations WHERE old_domain = $1 \
         ORDER BY created_at DESC LIMIT 1";
    Ok(first(db, query, &[&domain], |row| OLD_DOMAIN_CERTIFICATE.maybe_json(row)).await?.flatten())
}

pub(crate) async fn insert(change: &Change<'_>, new: &DomainMigration) -> Result<DomainMigration> {
    let query = "DELETE FROM domain_migrations WHERE id NOT IN ( \
           SELECT id FROM domain_migrations ORDER BY created_at DESC LIMIT $1)";
    execute(change.tx(), query, &[&(KEPT - 1)]).await?;
    let query = format!(
        "INSERT INTO domain_migrations (old_domain, domain, old_tls_cert, tls_cert) \
         VALUES ($1, $2, $3, $4) RETURNING {COLUMNS}"
    );
    let old = new
        .old_tls_cert
        .as_ref()
        .map(|it| OLD_DOMAIN_CERTIFICATE.encrypt(change, it))
        .transpose()?;
    let certificate = DOMAIN_CERTIFICATE.encrypt(change, &new.tls_cert)?;
    let values = params! { new.old_domain, new.domain, old, certificate };
    Ok(one(change.tx(), &query, values, from_row).await?.migration)
}

/// Updates the unfinished migration.
pub(crate) async fn set_progress(
    change: &Change<'_>,
    deployment: Option<&DeploymentId>,
    error: Option<&str>,
) -> Result<()> {
    let query = "UPDATE domain_migrations SET deployment_id = $1::text::uuid, error = $2 \
         WHERE finished_at IS NULL";
    execute(change.tx(), query, params! { rows::text_of(deployment), error }).await
}

pub(crate) async fn delete_unfinished(change: &Change<'_>) -> Result<()> {
    execute(change.tx(), "DELETE FROM domain_migrations WHERE finished_at IS NULL", &[]).await
}

pub(crate) async fn finish(change: &Change<'_>) -> Result<DomainMigration> {
    let query = format!(
        "UPDATE domain_migrations SET finished_at = clock_timestamp() WHERE finished_at IS NULL \
         RETURNING {COLUMNS}"
    );
    Ok(one(change.tx(), &query, &[], from_row).await?.migration)
}

fn from_row(row: &Row) -> Result<Stored> {
    let migration = DomainMigration {
        id: rows::text(row, "id")?,
        old_tls_cert: OLD_DOMAIN_CERTIFICATE.maybe_json(row)?,
        tls_cert: DOMAIN_CERTIFICATE.maybe_json(row)?,
        old_domain: rows::text(row, "old_domain")?,
        domain: rows::text(row, "domain")?,
        created_at: rows::maybe_time(row, "created_at")?,
        finished_at: rows::maybe_time(row, "finished_at")?,
    };
    let deployment = rows::maybe(row, "deployment_id")?;
    Ok(Stored { migration, deployment, error: row.try_get("error")? })
}
