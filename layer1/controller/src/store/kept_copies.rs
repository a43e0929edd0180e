//! Queries about the copies that providers keep: where they are, what uses them, and the lock of a purge.

use std::collections::BTreeSet;
use std::time::Duration;

use controller_api::Provider;

use super::change::Change;
use super::encryption::columns::RESTORE_PROGRESS;
use super::restores::Progress;
use super::{Db, all, exists, rows, scalar};
use crate::error::Result;

/// The external ID and the former server of each database that was moved within `age`, unless it has returned there.
/// `None` stands for the shared server.
pub(crate) async fn former_servers(
    db: &impl Db,
    provider: &Provider,
    age: Duration,
) -> Result<Vec<(String, Option<String>)>> {
    let query = "SELECT DISTINCT external_id, stay ->> 'server' AS server \
         FROM resources, jsonb_array_elements(former_servers) AS stay WHERE provider_id = $1::text::uuid \
           AND (stay ->> 'until')::timestamptz > now() - make_interval(secs => $2) \
           AND stay ->> 'server' IS DISTINCT FROM (SELECT server FROM resources AS latest \
             WHERE (latest.provider_id, latest.external_id) = (resources.provider_id, resources.external_id) \
             ORDER BY deleted_at DESC LIMIT 1)";
    let provider = rows::text_of(provider.id.as_ref());
    all(db, query, params! { provider, age.as_secs_f64() }, |row| {
        Ok((rows::text(row, "external_id")?, row.try_get("server")?))
    })
    .await
}

/// Whether a database in use has been on another server before.
pub(crate) async fn was_moved(db: &impl Db, provider: &str, external_id: &str) -> Result<bool> {
    let query = "SELECT 1 FROM resources WHERE provider_id = $1::text::uuid AND external_id = $2 \
         AND deleted_at IS NULL AND former_servers <> '[]'";
    exists(db, query, &[&provider, &external_id]).await
}

/// Whether a database was removed or moved from a team's server within `age`.
pub(crate) async fn has_left(db: &impl Db, server: &str, age: Duration) -> Result<bool> {
    let query = "SELECT 1 FROM resources, jsonb_array_elements(former_servers || \
           jsonb_build_object('server', server, 'until', deleted_at)) AS stay \
         WHERE stay ->> 'server' = $1 AND (stay ->> 'until')::timestamptz > now() - make_interval(secs => $2) LIMIT 1";
    exists(db, query, params! { server, age.as_secs_f64() }).await
}

/// The external IDs of the databases that the running restores, or else the finished ones, have replaced or reopen.
pub(crate) async fn of_restores(db: &impl Db, is_running: bool) -> Result<BTreeSet<String>> {
    let query =
        "SELECT progress FROM restores WHERE progress IS NOT NULL AND (finished_at IS NULL) = $1";
    let found = all(db, query, &[&is_running], |row| {
        let Progress { original, undone, switched, .. } = RESTORE_PROGRESS.json(row)?;
        let replaced = original.iter().chain(&undone).flat_map(|it| it.database_ids());
        Ok(Vec::from_iter(replaced.chain(switched.replaced).map(|(_, id)| id)))
    })
    .await?;
    Ok(found.into_iter().flatten().collect())
}

/// Whether a provisioning request that restores the resource is not settled.
pub(crate) async fn is_requested(db: &impl Db, external_id: &str) -> Result<bool> {
    let query = "SELECT 1 FROM resource_orders WHERE config ->> 'restore' = $1 LIMIT 1";
    exists(db, query, &[&external_id]).await
}

/// Reserves a resource's ID or external ID for a purge, until the change ends. False if somebody else holds it.
pub(crate) async fn lock_for_purge(change: &Change<'_>, id: &str) -> Result<bool> {
    let query = "SELECT pg_try_advisory_xact_lock(hashtextextended('purge ' || $1::text, 0))";
    scalar(change.tx(), query, &[&id]).await
}

/// Keeps purges of these IDs from starting until the transaction ends. False if one is running.
pub(crate) async fn lock_against_purge(db: &impl Db, ids: &[String]) -> Result<bool> {
    let query = "SELECT coalesce(bool_and(pg_try_advisory_xact_lock_shared(hashtextextended('purge ' || id, 0))), true) \
         FROM unnest($1::text[]) AS id";
    scalar(db, query, &[&ids]).await
}
