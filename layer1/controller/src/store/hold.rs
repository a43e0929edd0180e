//! Queries of the hold, which only a restore sets.

use controller_api::Timestamp;

use super::change::Change;
use super::{Db, exists, first, rows};
use crate::error::Result;

pub(crate) async fn is_held(db: &impl Db) -> Result<bool> {
    exists(db, "SELECT 1 FROM hold LIMIT 1", &[]).await
}

/// When the hold began, if the cluster is held.
pub(crate) async fn since(db: &impl Db) -> Result<Option<Timestamp>> {
    first(db, "SELECT since FROM hold LIMIT 1", &[], |row| rows::time(row, "since")).await
}

/// Returns whether the cluster was held.
pub(crate) async fn release(change: &Change<'_>) -> Result<bool> {
    let query = "WITH gone AS (DELETE FROM hold RETURNING 1) SELECT 1 FROM gone LIMIT 1";
    exists(change.tx(), query, &[]).await
}
