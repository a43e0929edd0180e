//! The cluster's DNS provider, and the challenge records that may exist there.

use std::time::Duration;

use acme::RecordName;
use controller_api::DnsProviderSettings;

use super::change::Change;
use super::encryption::columns::DNS_CREDENTIALS;
use super::{Db, all, execute, exists, first, rows};
use crate::error::Result;

/// A TXT record that was set, or was about to be.
pub(crate) struct ChallengeRecord {
    pub(crate) at: RecordName,
    pub(crate) value: String,
    /// Whether its removal has been attempted for long enough.
    pub(crate) is_abandoned: bool,
}

pub(crate) async fn find(db: &impl Db) -> Result<Option<DnsProviderSettings>> {
    first(db, "SELECT provider, server, credentials FROM dns_provider", &[], |row| {
        Ok(DnsProviderSettings {
            provider: rows::text(row, "provider")?,
            server: rows::text(row, "server")?,
            credentials: DNS_CREDENTIALS.text(row)?,
        })
    })
    .await
}

pub(crate) async fn set(change: &Change<'_>, settings: &DnsProviderSettings) -> Result<()> {
    let query = "INSERT INTO dns_provider (provider, server, credentials) VALUES ($1, $2, $3) \
         ON CONFLICT (singleton) DO UPDATE SET provider = $1, server = $2, credentials = $3";
    let credentials = DNS_CREDENTIALS.encrypt_text(change, &settings.credentials)?;
    execute(change.tx(), query, params! { settings.provider, settings.server, credentials }).await
}

/// Returns whether there was a provider.
pub(crate) async fn delete(change: &Change<'_>) -> Result<bool> {
    exists(change.tx(), "DELETE FROM dns_provider RETURNING 1", &[]).await
}

pub(crate) async fn add_record(
    db: &impl Db,
    domain: &str,
    at: &RecordName,
    value: &str,
) -> Result<()> {
    let query = "INSERT INTO dns_challenge_records (name, value, zone, domain) VALUES ($1, $2, $3, $4) \
         ON CONFLICT (name, value) DO UPDATE SET created_at = now()";
    execute(db, query, params! { at.name, value, at.zone, domain }).await
}

/// The records of `domain`, and all that are older than `age`. The newest come first.
pub(crate) async fn records(
    db: &impl Db,
    domain: Option<&str>,
    age: Duration,
) -> Result<Vec<ChallengeRecord>> {
    let query = "SELECT name, value, zone, created_at < now() - interval '2 days' AS is_abandoned \
         FROM dns_challenge_records WHERE domain = $1 OR created_at < now() - make_interval(secs => $2) \
         ORDER BY created_at DESC";
    all(db, query, params! { domain, age.as_secs_f64() }, |row| {
        Ok(ChallengeRecord {
            at: RecordName { name: rows::text(row, "name")?, zone: rows::text(row, "zone")? },
            value: rows::text(row, "value")?,
            is_abandoned: row.try_get("is_abandoned")?,
        })
    })
    .await
}

pub(crate) async fn delete_record(db: &impl Db, record: &ChallengeRecord) -> Result<()> {
    let query = "DELETE FROM dns_challenge_records WHERE name = $1 AND value = $2";
    execute(db, query, params! { record.at.name, record.value }).await
}
