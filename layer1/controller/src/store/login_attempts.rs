//! Counters of login attempts in fixed time windows, which all controllers share.

use std::time::Duration;

use kit_pg::Row;

use super::{Db, execute, first, one};
use crate::error::Result;

const COLUMNS: &str =
    "count, ceil(extract(epoch FROM expires_at - now()) / 60)::integer AS minutes";

/// The attempts in the current window.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Attempts {
    pub(crate) count: i32,
    /// The time until the window ends, rounded up.
    pub(crate) minutes: i32,
}

pub(crate) async fn get(db: &impl Db, key: &[u8]) -> Result<Attempts> {
    let query =
        format!("SELECT {COLUMNS} FROM login_attempts WHERE key = $1 AND expires_at > now()");
    Ok(first(db, &query, &[&key], from_row).await?.unwrap_or_default())
}

/// Counts an attempt, in a new window if the last one has ended.
pub(crate) async fn add(db: &impl Db, key: &[u8], window: Duration) -> Result<Attempts> {
    let query = format!(
        "INSERT INTO login_attempts AS stored VALUES ($1, 1, now() + make_interval(secs => $2)) \
         ON CONFLICT (key) DO UPDATE SET \
           count = CASE WHEN stored.expires_at > now() THEN stored.count + 1 ELSE 1 END, \
           expires_at = CASE WHEN stored.expires_at > now() THEN stored.expires_at \
             ELSE excluded.expires_at END \
         RETURNING {COLUMNS}"
    );
    one(db, &query, params! { key, window.as_secs_f64() }, from_row).await
}

pub(crate) async fn subtract(db: &impl Db, key: &[u8]) -> Result<()> {
    let query = "UPDATE login_attempts SET count = count - 1 WHERE key = $1 AND count > 0";
    execute(db, query, &[&key]).await
}

pub(crate) async fn clear(db: &impl Db, key: &[u8]) -> Result<()> {
    execute(db, "DELETE FROM login_attempts WHERE key = $1", &[&key]).await
}

fn from_row(row: &Row) -> Result<Attempts> {
    Ok(Attempts { count: row.try_get("count")?, minutes: row.try_get("minutes")? })
}
