//! The stored domains, accounts and certificates.

use std::time::Duration;

use acme::{Cause, Failures, Issued, OrderError, Proof};
use controller_api::{META_PREVIEW_OF, META_SYSTEM_APP};
use kit_http::ApiError;
use kit_ids::AppId;
use kit_pg::Json;
use router_api::AcmeChallenge;

use super::change::Change;
use super::encryption::columns::ACME_CREDENTIALS;
use super::encryption::keys::ActiveKey;
use super::wildcards::{self, COVERS};
use super::{Db, all, certificates, execute, exists, routes, rows, scalar};
use crate::error::Result;

/// The routes that get automatic certificates.
pub(super) const ORDERED_FOR: &str = "routes.deleted_at IS NULL AND routes.type = 'http' AND routes.path = '/' \
     AND NOT routes.shadowed AND (routes.certificate_id IS NULL OR routes.replaces_upload) \
     AND routes.settings ->> 'auto_certificate' IS DISTINCT FROM 'false' \
     AND NOT EXISTS (SELECT 1 FROM apps WHERE routes.parent_ref = 'controller/apps/' || apps.id::text \
       AND apps.meta ->> $1 = 'true' AND apps.meta ->> 'flynn-system-confined' IS DISTINCT FROM 'true')";

/// A domain that this worker has claimed.
#[derive(Clone, Debug)]
pub struct Claim {
    pub(crate) domain: String,
    pub team: String,
    /// Differs each time the domain is claimed.
    token: String,
    pub(crate) failures: Failures,
    /// Whether it is a [wildcard of the cluster](super::wildcards).
    pub(crate) is_shared: bool,
}

/// Requests a certificate for a route, unless its app is a part of the platform other than the dashboard: clients know
/// those certificates by their pins. Returns whether one will be requested.
///
/// After a missing DNS record, which the CA never saw, the next attempt starts immediately. After other
/// failures it does so only at a user's request, and never during the CA's rate limit.
pub(crate) async fn request(
    change: &Change<'_>,
    app: &AppId,
    domain: &str,
    is_user_request: bool,
) -> Result<bool> {
    let query = "INSERT INTO managed_certificates AS known (domain) SELECT $1 WHERE NOT EXISTS ( \
           SELECT 1 FROM apps WHERE id = $2::text::uuid AND meta ->> $3 = 'true' \
             AND meta ->> 'flynn-system-confined' IS DISTINCT FROM 'true') \
         ON CONFLICT (domain) DO UPDATE SET \
           due_at = CASE WHEN known.cause = ANY($4) THEN now() ELSE known.due_at END, \
           problem = CASE WHEN known.cause = ANY($4) THEN NULL ELSE known.problem END";
    let at_once: &[Cause] = match is_user_request {
        true => &[
            Cause::NoAddress,
            Cause::Unreachable,
            Cause::Validation,
            Cause::Refused,
            Cause::OverBudget,
        ],
        false => &[Cause::NoAddress],
    };
    let at_once: Vec<&str> = at_once.iter().map(|cause| cause.as_str()).collect();
    let values = params! { domain, app.as_str(), META_SYSTEM_APP, at_once };
    let is_requested = change.tx().execute(query, values).await? > 0;
    if is_requested {
        wildcards::share(change, Some(domain)).await?;
    }
    Ok(is_requested)
}

/// Whether the domain has an automatic certificate that is not due for renewal. An older one may have expired while no
/// route used it.
pub(crate) async fn is_current(db: &impl Db, domain: &str) -> Result<bool> {
    let query = "SELECT 1 FROM managed_certificates \
         WHERE domain = $1 AND certificate_id IS NOT NULL AND cause IS NULL AND due_at > clock_timestamp()";
    exists(db, query, &[&domain]).await
}

/// Replaces a domain's own automatic certificate early. It is served until then.
pub(crate) async fn renew(change: &Change<'_>, domain: &str) -> Result<()> {
    let query = "UPDATE managed_certificates SET due_at = now() WHERE domain = $1 AND cause IS NULL \
         AND NOT EXISTS (SELECT 1 FROM managed_certificates AS wildcard \
           WHERE wildcard.is_shared AND wildcard.certificate_id = managed_certificates.certificate_id)";
    execute(change.tx(), query, &[&domain]).await
}

/// Discards the certificate of a domain that an app is about to get, if the domain last belonged to another team.
pub(crate) async fn discard_foreign(change: &Change<'_>, app: &AppId, domain: &str) -> Result<()> {
    let query = "UPDATE managed_certificates SET certificate_id = NULL, \
           due_at = CASE WHEN cause IS NULL THEN now() ELSE due_at END \
         WHERE domain = $1 AND certificate_id IS NOT NULL AND NOT is_shared AND ( \
           SELECT former.team IS DISTINCT FROM (SELECT team FROM apps WHERE id = $2::text::uuid) \
           FROM routes JOIN apps AS former ON parent_ref = 'controller/apps/' || former.id::text \
           WHERE routes.domain = $1 AND type = 'http' AND path = '/' AND NOT shadowed \
           ORDER BY routes.deleted_at DESC LIMIT 1)";
    execute(change.tx(), query, &[&domain, &app.as_str()]).await
}

/// Adds the domains of routes that are older than the settings.
pub(crate) async fn add_missing(db: &impl Db, covers: impl Fn(&str) -> bool) -> Result<()> {
    let query = format!(
        "SELECT DISTINCT routes.domain FROM routes WHERE {ORDERED_FOR} \
         AND NOT EXISTS (SELECT 1 FROM managed_certificates AS known WHERE known.domain = routes.domain)"
    );
    let mut domains = all(db, &query, &[&META_SYSTEM_APP], |row| rows::text(row, "domain")).await?;
    domains.retain(|domain| covers(domain));
    let query = "INSERT INTO managed_certificates (domain) SELECT unnest($1::text[]) \
         ON CONFLICT (domain) DO NOTHING";
    execute(db, query, &[&domains]).await
}

/// Claims the domain that has been due for the longest time. A name waits for a wildcard that is about to cover it.
pub async fn claim(db: &impl Db, lease: Duration, busy_teams: &[String]) -> Result<Option<Claim>> {
    let owners = format!(
        "routes JOIN apps AS owner ON routes.parent_ref = 'controller/apps/' || owner.id::text WHERE {ORDERED_FOR}"
    );
    let query = format!(
        "UPDATE managed_certificates AS claimed SET claimed_by = gen_random_uuid(), \
           claimed_until = clock_timestamp() + make_interval(secs => $2) \
         WHERE domain = (SELECT due.domain FROM managed_certificates AS due \
           WHERE due.due_at <= clock_timestamp() \
           AND (due.claimed_until IS NULL OR due.claimed_until < clock_timestamp()) \
           AND (due.is_shared OR EXISTS (SELECT 1 FROM routes WHERE routes.domain = due.domain AND {ORDERED_FOR})) \
           AND NOT EXISTS (SELECT 1 FROM managed_certificates AS wildcard, (SELECT due.domain) AS covered \
             WHERE {COVERS} AND wildcard.due_at <= clock_timestamp() AND wildcard.cause IS NULL) \
           AND due.domain NOT IN (SELECT routes.domain FROM {owners} AND owner.team = ANY($3)) \
           ORDER BY due.due_at, due.domain FOR UPDATE SKIP LOCKED LIMIT 1) \
         RETURNING domain, claimed_by::text AS token, cause, failures, is_shared, \
           coalesce((SELECT owner.team FROM {owners} AND routes.domain = claimed.domain LIMIT 1), '') AS team"
    );
    let found =
        db.query_opt(&query, &[&META_SYSTEM_APP, &lease.as_secs_f64(), &busy_teams]).await?;
    let Some(row) = found else { return Ok(None) };
    let (cause, count): (Option<String>, i32) = (row.try_get("cause")?, row.try_get("failures")?);
    let cause = cause.as_deref().and_then(Cause::from_name);
    let failures = Failures { cause, count: u32::try_from(count).unwrap_or_default() };
    let (domain, token) = (rows::text(&row, "domain")?, rows::text(&row, "token")?);
    let (team, is_shared) = (row.try_get("team")?, row.try_get("is_shared")?);
    Ok(Some(Claim { domain, team, token, failures, is_shared }))
}

/// A domain whose last request failed for a reason that its DNS records may explain.
pub(crate) struct FailingDomain {
    pub(crate) domain: String,
    /// The result of its last DNS check.
    pub(crate) points_elsewhere: bool,
}

const DNS_CAUSES: [Cause; 2] = [Cause::NoAddress, Cause::Validation];

/// At most 200, chosen at random. A domain that has arrived is left out for an hour, so that records that keep changing do
/// not exhaust the CA's limit.
pub(crate) async fn failing_domains(db: &impl Db) -> Result<Vec<FailingDomain>> {
    let query = format!(
        "SELECT domain, points_elsewhere FROM managed_certificates AS failing \
         WHERE cause = ANY($2) AND NOT is_shared AND (arrived_at IS NULL OR arrived_at < now() - interval '1 hour') \
           AND EXISTS (SELECT 1 FROM routes WHERE routes.domain = failing.domain AND {ORDERED_FOR}) \
         ORDER BY random() LIMIT 200"
    );
    let causes = DNS_CAUSES.map(Cause::as_str).to_vec();
    all(db, &query, params! { META_SYSTEM_APP, causes }, |row| {
        let points_elsewhere = row.try_get("points_elsewhere")?;
        Ok(FailingDomain { domain: rows::text(row, "domain")?, points_elsewhere })
    })
    .await
}

pub(crate) async fn record_elsewhere(db: &impl Db, domain: &str) -> Result<()> {
    let query = "UPDATE managed_certificates SET points_elsewhere = true WHERE domain = $1";
    execute(db, query, &[&domain]).await
}

/// Makes the domain due, and restarts its backoff because the CA may still have the old records. A request in progress
/// would overwrite that, so the next check repeats it.
pub(crate) async fn record_arrival(mut change: Change<'_>, domain: &str) -> Result<()> {
    routes::lock(&change).await?;
    let query = "UPDATE managed_certificates \
         SET points_elsewhere = false, arrived_at = now(), due_at = now(), failures = 0 \
         WHERE domain = $1 AND points_elsewhere AND cause = ANY($2) \
           AND (claimed_until IS NULL OR claimed_until < now())";
    let causes = DNS_CAUSES.map(Cause::as_str).to_vec();
    if change.tx().execute(query, params! { domain, causes }).await? > 0 {
        routes::announce_domain(&mut change, domain).await?;
    }
    Ok(change.commit().await?)
}

/// The number of new certificates that previews got in the last seven days, or are getting.
pub(crate) async fn budget_used(db: &impl Db) -> Result<u64> {
    let query =
        "SELECT count(*) FROM managed_certificates WHERE budgeted_at > now() - interval '7 days'";
    scalar(db, query, &[]).await.map(i64::unsigned_abs)
}

impl Claim {
    /// Lets another worker begin at once.
    pub(crate) async fn release(&self, db: &impl Db) -> Result<()> {
        let query = "UPDATE managed_certificates SET claimed_by = NULL, claimed_until = NULL, \
               challenge = NULL WHERE domain = $1 AND claimed_by = $2::text::uuid";
        execute(db, query, &[&self.domain, &self.token]).await
    }

    /// Fails if the claim was lost, and keeps others from claiming the domain until the change is committed.
    async fn lock(&self, change: &Change<'_>) -> Result<()> {
        let query = "SELECT 1 FROM managed_certificates \
             WHERE domain = $1 AND claimed_by = $2::text::uuid FOR UPDATE";
        match change.tx().query_opt(query, &[&self.domain, &self.token]).await? {
            Some(_) => Ok(()),
            None => Err(ApiError::conflict("another worker is requesting the certificate").into()),
        }
    }

    /// Counts a preview's first certificate against the weekly budget, and returns false if that is used up. Other
    /// apps and renewals are not counted, and a failed request is refunded. Replacing a wildcard is not a renewal.
    pub(crate) async fn charge(&self, change: Change<'_>, budget: u32) -> Result<bool> {
        let query = "SELECT 1 FROM managed_certificates AS managed JOIN routes ON routes.domain = managed.domain \
             JOIN apps ON parent_ref = 'controller/apps/' || apps.id::text \
             WHERE managed.domain = $1 AND budgeted_at IS NULL AND routes.deleted_at IS NULL AND path = '/' \
               AND apps.meta ? $2::text AND (managed.certificate_id IS NULL OR managed.certificate_id IN ( \
                 SELECT certificate_id FROM managed_certificates WHERE domain LIKE '*%')) LIMIT 1";
        if !exists(change.tx(), query, params! { self.domain, META_PREVIEW_OF }).await? {
            return Ok(true);
        }
        routes::lock(&change).await?;
        if budget_used(change.tx()).await? >= u64::from(budget) {
            return Ok(false);
        }
        let query = "UPDATE managed_certificates SET budgeted_at = now() WHERE domain = $1";
        execute(change.tx(), query, &[&self.domain]).await?;
        change.commit().await?;
        Ok(true)
    }

    /// Publishes the challenge response to routers.
    pub(crate) async fn publish(&self, mut change: Change<'_>, proof: &Proof) -> Result<()> {
        routes::lock(&change).await?;
        self.lock(&change).await?;
        let challenge = AcmeChallenge {
            token: proof.token.clone(),
            key_authorization: proof.key_authorization.clone(),
        };
        let query = "UPDATE managed_certificates SET challenge = $2 WHERE domain = $1";
        change.tx().execute(query, &[&self.domain, &Json(&challenge)]).await?;
        routes::announce_domain(&mut change, &self.domain).await?;
        Ok(change.commit().await?)
    }

    /// Stores the certificate, gives it to routers, and releases the claim. A wildcard is shared until half of the time
    /// between its renewal and its expiry has passed.
    pub(crate) async fn succeed(
        &self,
        mut change: Change<'_>,
        issued: &Issued,
        renewal: Duration,
    ) -> Result<()> {
        routes::lock(&change).await?;
        self.lock(&change).await?;
        let query =
            "SELECT 1 FROM managed_certificates WHERE domain = $1 AND certificate_id IS NULL";
        let is_first = exists(change.tx(), query, &[&self.domain]).await?;
        let certificate =
            certificates::store_ordered(&change, &issued.chain_pem, &issued.key_pem).await?;
        let query = "UPDATE managed_certificates SET certificate_id = $2::text::uuid, \
               due_at = clock_timestamp() + make_interval(secs => $3), cause = NULL, failures = 0, \
               shared_until = clock_timestamp() + make_interval(secs => $3) * 1.25, \
               problem = NULL, challenge = NULL, claimed_by = NULL, claimed_until = NULL, \
               updated_at = now() WHERE domain = $1";
        let values = params! { self.domain, certificate.as_str(), renewal.as_secs_f64() };
        change.tx().execute(query, values).await?;
        if self.is_shared {
            wildcards::share_all(&mut change).await?;
        }
        routes::serve_issued(&mut change, &self.domain, is_first).await?;
        Ok(change.commit().await?)
    }

    /// Stores why the order failed and when the next one begins, and releases the claim.
    pub(crate) async fn fail(
        &self,
        mut change: Change<'_>,
        failures: Failures,
        error: &OrderError,
        pause: Duration,
    ) -> Result<()> {
        routes::lock(&change).await?;
        self.lock(&change).await?;
        let query = "UPDATE managed_certificates SET cause = $2, failures = $3, problem = $4, \
               due_at = clock_timestamp() + make_interval(secs => $5), budgeted_at = NULL, \
               challenge = NULL, claimed_by = NULL, claimed_until = NULL, updated_at = now() \
             WHERE domain = $1";
        let count = i32::try_from(failures.count).unwrap_or(i32::MAX);
        let values =
            params! { self.domain, error.cause.as_str(), count, error.text, pause.as_secs_f64() };
        change.tx().execute(query, values).await?;
        if self.is_shared {
            wildcards::share_all(&mut change).await?;
        }
        routes::announce_domain(&mut change, &self.domain).await?;
        Ok(change.commit().await?)
    }
}

/// The credentials of the cluster's account with a CA.
pub(crate) async fn account(db: &impl Db, directory: &str) -> Result<Option<String>> {
    let query = "SELECT credentials FROM acme_accounts WHERE directory = $1";
    let row = db.query_opt(query, &[&directory]).await?;
    row.map(|row| ACME_CREDENTIALS.text(&row)).transpose()
}

/// Stores a new account, or removes one that the CA no longer knows.
pub(crate) async fn set_account(
    db: &impl Db,
    directory: &str,
    credentials: Option<&str>,
) -> Result<()> {
    let Some(credentials) = credentials else {
        return execute(db, "DELETE FROM acme_accounts WHERE directory = $1", &[&directory]).await;
    };
    let query = "INSERT INTO acme_accounts (directory, credentials) VALUES ($1, encrypted_with($2::text, $3)) \
                 ON CONFLICT (directory) DO NOTHING";
    let key = ActiveKey::read(db).await?;
    let credentials = ACME_CREDENTIALS.encrypt_text(&key, credentials)?;
    execute(db, query, &[&directory, &credentials, &key.id]).await
}
