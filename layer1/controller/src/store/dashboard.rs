//! Queries of the dashboard's URL and of the setup link. Only the digest of the link's code is stored.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use controller_api::{
    DASHBOARD_APP, DASHBOARD_URL_VARIABLE, META_SYSTEM_APP, META_SYSTEM_CONFINED, Timestamp,
};
use host_api::DASHBOARD_SERVICE;

use super::change::Change;
use super::encryption::columns::RELEASE_ENV;
use super::{Db, execute, first, one, rows};
use crate::error::Result;

/// The dashboard's origin, without a trailing slash. `None` if the cluster has no dashboard: a user's app may have its
/// name and domain, and must not get links with secrets.
pub(crate) async fn url(db: &impl Db) -> Result<Option<String>> {
    let query = "SELECT env FROM apps JOIN releases ON releases.id = release_id \
         WHERE apps.name = $1 AND apps.deleted_at IS NULL AND apps.meta ->> $2 = 'true' \
         AND apps.meta ->> $3 = 'true' \
         AND EXISTS (SELECT 1 FROM routes WHERE routes.deleted_at IS NULL AND service = $4)";
    let values = params! {
        DASHBOARD_APP, META_SYSTEM_APP, META_SYSTEM_CONFINED, DASHBOARD_SERVICE
    };
    let env: Option<BTreeMap<String, String>> =
        first(db, query, values, |row| RELEASE_ENV.json(row)).await?;
    let url =
        env.and_then(|mut env| env.remove(DASHBOARD_URL_VARIABLE)).filter(|url| !url.is_empty());
    Ok(url.map(|url| url.trim_end_matches('/').to_owned()))
}

/// Stores the setup link in place of an earlier one, and returns when it expires.
pub(crate) async fn replace_setup_link(
    change: &Change<'_>,
    digest: &[u8],
    issued_by: &str,
    expires_at: DateTime<Utc>,
) -> Result<Timestamp> {
    execute(change.tx(), "DELETE FROM setup_link", &[]).await?;
    let query = "INSERT INTO setup_link (digest, issued_by, expires_at) VALUES ($1, $2, $3) \
         RETURNING expires_at";
    let values = params! { digest, issued_by, expires_at };
    one(change.tx(), query, values, |row| rows::time(row, "expires_at")).await
}

/// Who issued the setup link with this digest, unless it has expired.
pub(crate) async fn setup_link_issuer(db: &impl Db, digest: &[u8]) -> Result<Option<String>> {
    let query = "SELECT issued_by FROM setup_link WHERE digest = $1 AND expires_at > now()";
    first(db, query, &[&digest], |row| rows::text(row, "issued_by")).await
}
