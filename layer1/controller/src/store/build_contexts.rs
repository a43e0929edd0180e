//! Queries of uploaded build contexts. A context without a team waits for its deletion.

use std::time::Duration;

use super::change::Change;
use super::{Db, all, execute, first, one, rows, scalar};
use crate::error::Result;

/// The directory in the blob store. Below `/repos/`, only holders of the key may read.
const DIRECTORY: &str = "/repos/contexts/";
/// Whether no unfinished build needs the context. `$1` is the directory.
const IS_UNUSED: &str = "NOT EXISTS (SELECT 1 FROM builds WHERE finished_at IS NULL AND is_artifact_only \
     AND input ->> 'blob' = $1::text || build_contexts.id::text)";

pub(crate) fn blob(id: &str) -> String {
    format!("{DIRECTORY}{id}")
}

/// The number of the team's contexts, and their bytes.
pub(crate) async fn usage(db: &impl Db, team: &str) -> Result<(i64, i64)> {
    let query =
        "SELECT count(*), coalesce(sum(size), 0)::bigint FROM build_contexts WHERE team = $1";
    one(db, query, &[&team], |row| Ok((row.try_get(0)?, row.try_get(1)?))).await
}

/// Reserves space for an upload, and returns its ID.
pub(crate) async fn insert(
    change: &Change<'_>,
    team: &str,
    digest: &str,
    size: i64,
) -> Result<String> {
    let query =
        "INSERT INTO build_contexts (team, digest, size) VALUES ($1, $2, $3) RETURNING id::text";
    scalar(change.tx(), query, params! { team, digest, size }).await
}

pub(crate) async fn complete(db: &impl Db, id: &str, size: i64) -> Result<()> {
    let query = "UPDATE build_contexts SET is_complete = true, size = $2, used_at = now() \
         WHERE id = $1::text::uuid";
    execute(db, query, params! { id, size }).await
}

/// The ID of the team's context with this digest, which counts as used now.
pub(crate) async fn touch(db: &impl Db, team: &str, digest: &str) -> Result<Option<String>> {
    let query = "UPDATE build_contexts SET used_at = now() WHERE team = $1 AND id = ( \
           SELECT id FROM build_contexts WHERE team = $1 AND digest = $2 AND is_complete \
           ORDER BY used_at DESC LIMIT 1) RETURNING id::text AS id";
    first(db, query, &[&team, &digest], |row| rows::text(row, "id")).await
}

pub(crate) async fn discard(db: &impl Db, id: &str) -> Result<()> {
    execute(db, "UPDATE build_contexts SET team = NULL WHERE id = $1::text::uuid", &[&id]).await
}

/// Discards the team's least recently used context, if it has been unused for `age`.
pub(crate) async fn evict(change: &Change<'_>, team: &str, age: Duration) -> Result<bool> {
    let query = format!(
        "UPDATE build_contexts SET team = NULL WHERE id = ( \
           SELECT id FROM build_contexts WHERE team = $2 AND is_complete AND {IS_UNUSED} \
           AND used_at < now() - make_interval(secs => $3) ORDER BY used_at LIMIT 1 FOR UPDATE)"
    );
    Ok(change.tx().execute(&query, &[&DIRECTORY, &team, &age.as_secs_f64()]).await? > 0)
}

/// Discards the contexts that were unused for `unused`, and uploads that began `incomplete` ago.
pub(crate) async fn expire(db: &impl Db, unused: Duration, incomplete: Duration) -> Result<()> {
    let query = format!(
        "UPDATE build_contexts SET team = NULL WHERE team IS NOT NULL AND {IS_UNUSED} AND used_at < \
           now() - make_interval(secs => CASE WHEN is_complete THEN $2::float8 ELSE $3::float8 END)"
    );
    execute(db, &query, &[&DIRECTORY, &unused.as_secs_f64(), &incomplete.as_secs_f64()]).await
}

pub(crate) async fn discarded(db: &impl Db) -> Result<Vec<String>> {
    let query = "SELECT id::text AS id FROM build_contexts WHERE team IS NULL";
    all(db, query, &[], |row| rows::text(row, "id")).await
}

pub(crate) async fn delete(db: &impl Db, id: &str) -> Result<()> {
    execute(db, "DELETE FROM build_contexts WHERE id = $1::text::uuid", &[&id]).await
}
