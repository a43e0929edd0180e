//! The digests of generated and retired cluster keys, and the keys in the releases of components.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};
use controller_api::{META_PROVIDER, META_SYSTEM_APP};
use kit_pg::{Json, Row};
use serde::{Deserialize, Serialize};

use super::change::Change;
use super::encryption::columns::RELEASE_ENV;
use super::{Db, all, execute, exists, uncached};
use crate::error::Result;

/// The apps that get the component key as `CONTROLLER_KEY`, besides the provider `redis`.
const COMPONENTS: [&str; 6] =
    ["blobstore", "gitreceive", "postgres-backup", "registry", "router", "scheduler"];

/// Serializes changes of the keys, and the removal of the last cluster admin.
const LOCK: i64 = 0x6b65_7973;

/// The stored keys by their digest in hexadecimal.
pub type StoredKeys = BTreeMap<String, StoredKey>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredKey {
    /// `None` for a key from `AUTH_KEY`.
    pub created_at: Option<DateTime<Utc>>,
    /// `None` for a current key.
    pub expires_at: Option<DateTime<Utc>>,
}

pub(crate) async fn list(db: &impl Db) -> Result<StoredKeys> {
    let sql = "SELECT encode(digest, 'hex'), created_at, expires_at FROM cluster_keys";
    let rows = all(db, sql, &[], |row| {
        let key = StoredKey { created_at: row.try_get(1)?, expires_at: row.try_get(2)? };
        Ok((row.try_get::<_, String>(0)?, key))
    });
    Ok(rows.await?.into_iter().collect())
}

/// Reads the keys, which do not change until the transaction ends.
pub(crate) async fn lock(db: &impl Db) -> Result<StoredKeys> {
    execute(db, "SELECT pg_advisory_xact_lock($1)", params![LOCK]).await?;
    list(db).await
}

pub(crate) async fn can_admin_log_in(db: &impl Db) -> Result<bool> {
    let sql = "SELECT FROM grants JOIN users ON users.id = user_id \
         WHERE role = 'cluster-admin' AND (password_hash IS NOT NULL OR users.id IN ( \
           SELECT i.user_id FROM sso_identities i JOIN sso_settings s ON s.settings ->> 'issuer' = i.issuer)) \
         LIMIT 1";
    exists(db, sql, &[]).await
}

/// Replaces all rows after [`lock`], and tells every controller.
pub(crate) async fn replace(change: &Change<'_>, keys: &StoredKeys) -> Result<()> {
    execute(change.tx(), "DELETE FROM cluster_keys", &[]).await?;
    let insert = "INSERT INTO cluster_keys SELECT decode(key, 'hex'), (value ->> 'created_at')::timestamptz, \
         (value ->> 'expires_at')::timestamptz FROM jsonb_each($1)";
    execute(change.tx(), insert, params![Json(keys)]).await?;
    execute(change.tx(), "SELECT pg_notify($1, '')", params![super::access::ACCESS]).await
}

/// The values of `AUTH_KEY` in all releases of the controller.
pub(crate) async fn former_lists(db: &impl Db) -> Result<Vec<String>> {
    let sql = "SELECT env FROM releases JOIN apps ON apps.id = app_id \
         WHERE apps.name = 'controller' AND apps.deleted_at IS NULL AND apps.meta ->> $1::text = 'true'";
    let read =
        |row: &Row| Ok(RELEASE_ENV.json::<BTreeMap<String, String>>(row)?.remove("AUTH_KEY"));
    let lists = all(db, sql, params![META_SYSTEM_APP], read).await?;
    Ok(BTreeSet::from_iter(lists.into_iter().flatten()).into_iter().collect())
}

/// The name and variables of each release of the controller, or of a component that calls it, that is current or
/// that is being deployed.
pub(crate) async fn component_releases(
    db: &impl Db,
) -> Result<Vec<(String, BTreeMap<String, String>)>> {
    let sql = "SELECT apps.name, releases.env FROM apps JOIN releases ON releases.app_id = apps.id \
         WHERE apps.deleted_at IS NULL AND apps.meta ->> $1::text = 'true' \
         AND (apps.name = ANY($2) OR apps.name = 'controller' OR apps.name = 'redis' AND apps.meta ? $3) \
         AND (releases.id = apps.release_id OR EXISTS (SELECT FROM deployments d \
             WHERE d.app_id = apps.id AND d.finished_at IS NULL AND releases.id IN (d.old_release_id, d.new_release_id))) \
         ORDER BY apps.name";
    let components = COMPONENTS.as_slice();
    uncached::all(db, sql, params![META_SYSTEM_APP, components, META_PROVIDER], |row| {
        Ok((row.try_get(0)?, RELEASE_ENV.json(row)?))
    })
    .await
}
