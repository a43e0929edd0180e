//! Queries of received webhooks.

use controller_api::{DeliveryOutcome, ForgeDelivery};

use super::{Db, all, execute, exists, rows};
use crate::error::Result;

/// Deliveries that are shown, and that are kept of those without a digest. Strangers can cause only the latter.
const SHOWN: i64 = 20;
/// Deliveries whose replay is recognized.
const KEPT: i64 = 1000;

pub(crate) struct NewDelivery<'a> {
    pub(crate) digest: Option<&'a [u8]>,
    pub(crate) replaced_commit: Option<&'a str>,
    pub(crate) event: &'a str,
    pub(crate) outcome: DeliveryOutcome,
    pub(crate) detail: &'a str,
}

pub(crate) async fn insert(db: &impl Db, link: &str, new: &NewDelivery<'_>) -> Result<()> {
    let insert = "INSERT INTO forge_deliveries (link_id, digest, replaced_commit, event, outcome, detail) \
         VALUES ($1::text::uuid, $2, $3, $4, $5, $6)";
    let values = params! { link, new.digest, new.replaced_commit, new.event, new.outcome.as_str(), new.detail };
    execute(db, insert, values).await?;
    let prune = "DELETE FROM forge_deliveries WHERE position IN (SELECT position FROM forge_deliveries \
         WHERE link_id = $1::text::uuid AND (digest IS NOT NULL) = $2 ORDER BY position DESC OFFSET $3)";
    let kept = if new.digest.is_some() { KEPT } else { SHOWN };
    execute(db, prune, params! { link, new.digest.is_some(), kept }).await
}

pub(crate) async fn has_digest(db: &impl Db, link: &str, digest: &[u8]) -> Result<bool> {
    let query = "SELECT 1 FROM forge_deliveries WHERE link_id = $1::text::uuid AND digest = $2";
    exists(db, query, params! { link, digest }).await
}

/// Whether a push has moved the branch away from this commit.
pub(crate) async fn was_replaced(db: &impl Db, link: &str, commit: &str) -> Result<bool> {
    let query = "SELECT 1 FROM forge_deliveries WHERE link_id = $1::text::uuid AND replaced_commit = $2 LIMIT 1";
    exists(db, query, &[&link, &commit]).await
}

pub(crate) async fn latest(db: &impl Db, link: &str) -> Result<Vec<ForgeDelivery>> {
    let query = "SELECT event, outcome, detail, received_at FROM forge_deliveries \
         WHERE link_id = $1::text::uuid ORDER BY position DESC LIMIT $2";
    all(db, query, params! { link, SHOWN }, |row| {
        Ok(ForgeDelivery {
            event: rows::text(row, "event")?,
            outcome: rows::parsed(row, "outcome")?,
            detail: rows::text(row, "detail")?,
            received_at: rows::time(row, "received_at")?,
        })
    })
    .await
}
