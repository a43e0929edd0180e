//! Queries of the login requests that users have approved. An approval is deleted with its session.

use chrono::{DateTime, Utc};

use super::change::Change;
use super::{Db, execute, first, rows};
use crate::error::Result;

/// The session that has approved a request.
#[derive(Debug)]
pub(crate) struct Approver {
    pub(crate) email: String,
    pub(crate) is_sso: bool,
    pub(crate) created_at: DateTime<Utc>,
    pub(crate) expires_at: Option<DateTime<Utc>>,
}

/// Replaces the session's earlier approval, and another session's approval of the same request.
pub(crate) async fn replace(
    change: &Change<'_>,
    session: &str,
    digest: &[u8],
    expires_at: DateTime<Utc>,
) -> Result<()> {
    delete(change, digest).await?;
    let query = "INSERT INTO login_approvals (session_id, digest, expires_at) VALUES ($1::text::uuid, $2, $3) \
         ON CONFLICT (session_id) DO UPDATE SET digest = $2, expires_at = $3";
    execute(change.tx(), query, params! { session, digest, expires_at }).await
}

pub(crate) async fn approver(db: &impl Db, digest: &[u8]) -> Result<Option<Approver>> {
    let query = "SELECT email, is_sso, t.created_at, t.expires_at FROM login_approvals a \
         JOIN tokens t ON t.id = a.session_id JOIN users ON users.id = t.user_id \
         WHERE a.digest = $1 AND least(a.expires_at, t.expires_at) > now()";
    first(db, query, &[&digest], |row| {
        Ok(Approver {
            email: rows::text(row, "email")?,
            is_sso: row.try_get("is_sso")?,
            created_at: row.try_get("created_at")?,
            expires_at: row.try_get("expires_at")?,
        })
    })
    .await
}

pub(crate) async fn delete(change: &Change<'_>, digest: &[u8]) -> Result<()> {
    execute(change.tx(), "DELETE FROM login_approvals WHERE digest = $1", &[&digest]).await
}
