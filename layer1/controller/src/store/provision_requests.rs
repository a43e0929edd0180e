//! Requests to providers that have not completed: the table `resource_orders`.

use std::time::Duration;

use controller_api::Provider;
use kit_pg::Row;
use serde_json::Value;

use super::change::Change;
use super::encryption::columns::PROVISION_CONFIG;
use super::encryption::keys::ActiveKey;
use super::{Db, all, execute, rows, scalar};
use crate::error::Result;

/// Returns the id of the new request.
pub(crate) async fn insert(db: &impl Db, provider: &Provider, config: &Value) -> Result<String> {
    let query = "INSERT INTO resource_orders (provider_id, config) \
         VALUES ($1::text::uuid, encrypted_with($2::jsonb, $3)) RETURNING id::text AS id";
    let key = ActiveKey::read(db).await?;
    let config = PROVISION_CONFIG.encrypt(&key, config)?;
    scalar(db, query, &[&rows::text_of(provider.id.as_ref()), &config, &key.id]).await
}

/// Records a request that was sent with this ID, and that no task works on any more.
pub(crate) async fn abandon(
    change: &Change<'_>,
    id: &str,
    provider: &Provider,
    config: &Value,
) -> Result<()> {
    let query = "INSERT INTO resource_orders (id, provider_id, config) \
         VALUES ($1::text::uuid, $2::text::uuid, $3)";
    let config = PROVISION_CONFIG.encrypt(change, config)?;
    execute(change.tx(), query, &[&id, &rows::text_of(provider.id.as_ref()), &config]).await
}

pub(crate) async fn delete(db: &impl Db, id: &str) -> Result<()> {
    execute(db, "DELETE FROM resource_orders WHERE id = $1::text::uuid", &[&id]).await
}

/// Shows that a task is still working on the request.
pub(crate) async fn renew(db: &impl Db, id: &str) -> Result<()> {
    execute(db, "UPDATE resource_orders SET tried_at = now() WHERE id = $1::text::uuid", &[&id])
        .await
}

/// Deletes all requests to restore a resource.
pub(crate) async fn delete_restores(
    change: &Change<'_>,
    provider: &Provider,
    external_id: &str,
) -> Result<()> {
    let earlier = "DELETE FROM resource_orders \
         WHERE provider_id = $1::text::uuid AND config ->> 'restore' = $2";
    execute(change.tx(), earlier, &[&rows::text_of(provider.id.as_ref()), &external_id]).await
}

/// Whether the resource is stored, and whether a `recent` request other than `id` is restoring it.
pub(crate) async fn resource_state(
    db: &impl Db,
    id: &str,
    provider: &Provider,
    external_id: &str,
    recent: Duration,
) -> Result<(bool, bool)> {
    let query = "SELECT EXISTS (SELECT 1 FROM resources WHERE external_id = $1 AND deleted_at IS NULL \
           AND provider_id = $2::text::uuid) AS is_stored, \
         EXISTS (SELECT 1 FROM resource_orders WHERE config ->> 'restore' = $1 AND id <> $3::text::uuid \
           AND created_at > now() - make_interval(secs => $4)) AS is_being_restored";
    let provider = rows::text_of(provider.id.as_ref());
    let row = db.query_one(query, &[&external_id, &provider, &id, &recent.as_secs_f64()]).await?;
    Ok((row.try_get("is_stored")?, row.try_get("is_being_restored")?))
}

/// A request that no task is working on.
pub(crate) struct Abandoned {
    pub(crate) id: String,
    pub(crate) provider: String,
    pub(crate) config: Value,
    pub(crate) is_old: bool,
}

/// Claims requests that were last tried more than `idle` ago. Those created more than `old` ago are marked.
pub(crate) async fn claim(db: &impl Db, idle: Duration, old: Duration) -> Result<Vec<Abandoned>> {
    // The update of `tried_at` reserves the requests for the longest time one may take.
    let claim = "UPDATE resource_orders SET tried_at = now() WHERE id IN ( \
           SELECT id FROM resource_orders WHERE tried_at < now() - make_interval(secs => $1) \
           ORDER BY tried_at LIMIT 10 FOR UPDATE SKIP LOCKED) \
         RETURNING id::text AS id, provider_id::text AS provider_id, config, \
           created_at < now() - make_interval(secs => $2) AS is_old";
    all(db, claim, &[&idle.as_secs_f64(), &old.as_secs_f64()], from_row).await
}

fn from_row(row: &Row) -> Result<Abandoned> {
    let (id, provider) = (rows::text(row, "id")?, rows::text(row, "provider_id")?);
    Ok(Abandoned {
        id,
        provider,
        config: PROVISION_CONFIG.json(row)?,
        is_old: row.try_get("is_old")?,
    })
}
