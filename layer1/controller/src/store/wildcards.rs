//! The cluster's wildcard certificates.
//!
//! A wildcard is a row of `managed_certificates` with `is_shared`. Each name that it covers keeps its own row, which
//! refers to the wildcard's certificate and is due only well after the wildcard's renewal. So a name has its previous
//! certificate until another one is stored, whether the wildcard is turned on, is turned off or cannot be renewed, and
//! a controller that knows no wildcards serves and replaces them correctly.
//!
//! Whoever changes these rows holds the lock on routes.

use std::time::SystemTime;

use controller_api::{META_SYSTEM_APP, Timestamp, WildcardCertificate};
use kit_tls::Leaf;

use super::certificate_orders::ORDERED_FOR;
use super::change::Change;
use super::{Db, all, execute, exists, routes, rows};
use crate::error::Result;

/// Whether the row `wildcard` covers the row `covered`: a wildcard stands for exactly one label.
pub(super) const COVERS: &str = "wildcard.is_shared AND covered.domain NOT LIKE '*%' \
     AND wildcard.domain = '*' || substring(covered.domain from '[.].*')";

/// What users of apps see. The cause may name the operator's servers.
const NOT_RENEWED: &str = "the cluster's wildcard certificate was not renewed: a cluster admin can see why with \
     `flynn cluster wildcard`";

/// Starts the wildcard of `domain` if DNS challenges are possible, and ends those that are no longer possible or used.
pub(crate) async fn sync(
    change: &mut Change<'_>,
    domain: Option<&str>,
    has_hook: bool,
) -> Result<()> {
    routes::lock(change).await?;
    let is_on = has_hook || exists(change.tx(), "SELECT 1 FROM dns_provider", &[]).await?;
    let wildcard = domain.filter(|_| is_on).map(|domain| format!("*.{domain}"));
    let end = format!(
        "WITH ended AS (UPDATE managed_certificates AS wildcard SET is_shared = false, updated_at = now() \
           WHERE is_shared AND (NOT $2 OR (wildcard.domain IS DISTINCT FROM $3 \
             AND NOT EXISTS (SELECT 1 FROM domain_migrations WHERE finished_at IS NULL) \
             AND NOT EXISTS (SELECT 1 FROM managed_certificates AS covered \
               JOIN routes ON routes.domain = covered.domain WHERE {COVERS} AND {ORDERED_FOR}))) \
           RETURNING certificate_id) \
         UPDATE managed_certificates SET due_at = now(), problem = NULL \
         WHERE NOT is_shared AND certificate_id IN (SELECT certificate_id FROM ended)"
    );
    execute(change.tx(), &end, params! { META_SYSTEM_APP, is_on, wildcard }).await?;
    let start = "INSERT INTO managed_certificates AS known (domain, is_shared) SELECT $1::text, true \
         WHERE $1::text IS NOT NULL ON CONFLICT (domain) DO UPDATE SET is_shared = true, updated_at = now(), \
           due_at = CASE WHEN known.shared_until IS NULL AND known.cause IS NULL THEN now() ELSE known.due_at END \
         WHERE NOT known.is_shared RETURNING 1";
    if exists(change.tx(), start, &[&wildcard]).await? {
        wake_workers(change).await?;
    }
    share_all(change).await
}

/// Repeats failed requests at once, unless the CA's rate limit was the cause.
pub(crate) async fn retry(change: &Change<'_>) -> Result<()> {
    let query = "UPDATE managed_certificates SET due_at = now(), cause = NULL, failures = 0, problem = NULL \
         WHERE is_shared AND cause <> $1";
    execute(change.tx(), query, &[&acme::Cause::RateLimited.as_str()]).await
}

/// Makes workers check for due certificates after the commit.
pub(crate) async fn wake_workers(change: &Change<'_>) -> Result<()> {
    execute(change.tx(), "SELECT pg_notify('events', '')", &[]).await
}

/// Gives the wildcards' certificates to the routes that they cover, and announces those that changed.
pub(super) async fn share_all(change: &mut Change<'_>) -> Result<()> {
    for (domain, is_first) in share(change, None).await? {
        routes::serve_issued(change, &domain, is_first).await?;
    }
    Ok(())
}

/// Gives a wildcard's certificate to one name, or else to all whose routes get automatic certificates. Returns the
/// names that changed, and whether they had no certificate. A request for such a name that is in progress loses its
/// claim.
pub(super) async fn share(
    change: &Change<'_>,
    domain: Option<&str>,
) -> Result<Vec<(String, bool)>> {
    let query = format!(
        "UPDATE managed_certificates AS covered SET certificate_id = wildcard.certificate_id, \
           due_at = wildcard.shared_until, cause = NULL, failures = 0, \
           problem = CASE WHEN wildcard.problem IS NOT NULL THEN $3::text END, \
           challenge = NULL, claimed_by = NULL, claimed_until = NULL, updated_at = now() \
         FROM managed_certificates AS wildcard \
         WHERE {COVERS} AND wildcard.certificate_id IS NOT NULL AND wildcard.shared_until > now() \
           AND (covered.certificate_id, covered.due_at, covered.problem IS NULL) \
             IS DISTINCT FROM (wildcard.certificate_id, wildcard.shared_until, wildcard.problem IS NULL) \
           AND (covered.domain = $2 OR ($2::text IS NULL \
             AND EXISTS (SELECT 1 FROM routes WHERE routes.domain = covered.domain AND {ORDERED_FOR}))) \
         RETURNING covered.domain, (SELECT former.certificate_id IS NULL FROM managed_certificates AS former \
           WHERE former.domain = covered.domain) AS is_first"
    );
    let values = params! { META_SYSTEM_APP, domain, NOT_RENEWED };
    all(change.tx(), &query, values, |row| {
        Ok((rows::text(row, "domain")?, row.try_get("is_first")?))
    })
    .await
}

/// Whether the first request for the domain's wildcard is in progress. It is not awaited for longer than it can take.
pub(crate) async fn is_pending(db: &impl Db, domain: &str) -> Result<bool> {
    let query = "SELECT 1 FROM managed_certificates WHERE domain = '*.' || $1::text AND is_shared \
         AND certificate_id IS NULL AND cause IS NULL AND updated_at > now() - interval '5 minutes' \
         AND NOT EXISTS (SELECT 1 FROM hold)";
    exists(db, query, &[&domain]).await
}

pub(crate) async fn list(db: &impl Db) -> Result<Vec<WildcardCertificate>> {
    let query = format!(
        "SELECT wildcard.domain, wildcard.problem, wildcard.due_at, cert, \
           (SELECT count(*) FROM managed_certificates AS covered JOIN routes ON routes.domain = covered.domain \
             WHERE covered.certificate_id = wildcard.certificate_id AND {ORDERED_FOR}) AS routes \
         FROM managed_certificates AS wildcard LEFT JOIN certificates ON certificates.id = wildcard.certificate_id \
         WHERE is_shared ORDER BY wildcard.domain"
    );
    all(db, &query, &[&META_SYSTEM_APP], |row| {
        let leaf = row.try_get::<_, Option<&str>>("cert")?.and_then(|it| Leaf::from_pem(it).ok());
        let end = leaf.map(|leaf| SystemTime::UNIX_EPOCH + leaf.not_after.since_epoch());
        Ok(WildcardCertificate {
            domain: rows::text(row, "domain")?,
            expires_at: end.map(|end| Timestamp(end.into())),
            problem: row.try_get("problem")?,
            next_order: rows::time(row, "due_at")?,
            routes: row.try_get::<_, i64>("routes")?.unsigned_abs(),
        })
    })
    .await
}
