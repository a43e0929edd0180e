//! Queries of the credentials that were sent without TLS. Each has at most one row.

use controller_api::PlainHttpClient;

use super::{Db, all, execute, rows};
use crate::error::Result;

/// `token` is `None` for the cluster key. Nothing is recorded for a token that was revoked meanwhile.
pub(crate) async fn record(
    db: &impl Db,
    token: Option<&str>,
    name: &str,
    address: &str,
) -> Result<()> {
    let query = "INSERT INTO plain_http_clients (token_id, name, address) SELECT $1::text::uuid, $2::text, $3::text \
         WHERE $1::text IS NULL OR EXISTS (SELECT 1 FROM tokens WHERE id = $1::text::uuid FOR KEY SHARE) \
         ON CONFLICT (token_id) DO UPDATE SET name = $2, address = $3, last_used_at = now()";
    execute(db, query, params! { token, name, address }).await
}

/// Those of the last 24 hours: at most 100, the latest first.
pub(crate) async fn recent(db: &impl Db) -> Result<Vec<PlainHttpClient>> {
    let query = "SELECT token_id::text AS token, name, address, last_used_at FROM plain_http_clients \
         WHERE last_used_at > now() - interval '24 hours' ORDER BY last_used_at DESC LIMIT 100";
    all(db, query, &[], |row| {
        Ok(PlainHttpClient {
            name: rows::text(row, "name")?,
            token: row.try_get("token")?,
            address: rows::text(row, "address")?,
            last_used_at: rows::time(row, "last_used_at")?,
        })
    })
    .await
}
