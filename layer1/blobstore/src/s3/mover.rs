//! Moves files to where they belong: into a bucket, between buckets, or back into the database.
//!
//! A file keeps its ID, tag and time. Its contents are copied and verified, and one transaction then points the row
//! to the copy, if the row has not changed. An interruption leaves only a copy that nothing points to.

use std::time::{Duration, Instant};

use futures_util::TryStreamExt as _;
use kit_pg::{Client, PgError};
use sha2::{Digest as _, Sha512};

use super::ALWAYS_IN_DATABASE;
use crate::catalogue::{self, File};
use crate::contents::{CHUNK, ContentsError, Place, Writer};
use crate::server::Store;

/// A bucket that is down fails every file, so the rest waits for the next pass.
const MAX_CONSECUTIVE_FAILURES: u32 = 5;
/// After this time, the worker renews its ownership of the directories before it continues.
const SLICE: Duration = Duration::from_secs(30);

/// An SQL condition for the rows of `files` that are not where new files of their name would go, or whose object has
/// failed. Copying that one again finds out whether it was restored.
pub(super) fn is_misplaced() -> String {
    format!(
        "deleted_at IS NULL AND backend IN ('postgres', 's3') \
         AND (object_id IS NOT NULL AND move_failed_at IS NOT NULL \
         OR (SELECT bucket_id FROM objects WHERE objects.object_id = files.object_id) IS DISTINCT FROM \
         (SELECT bucket_id FROM buckets WHERE is_target AND NOT is_foreign \
          AND NOT starts_with(files.name, '{ALWAYS_IN_DATABASE}')))"
    )
}

/// Moves the misplaced files, except those that failed in the last ten minutes. Returns whether any was moved.
pub(super) async fn run(store: &Store, client: &Client) -> Result<bool, PgError> {
    // The chunks of an interrupted move into the database. The lock keeps such a move from finishing meanwhile.
    let leftovers = "DELETE FROM file_chunks WHERE file_id IN (SELECT file_id FROM files WHERE backend = 's3' \
         AND EXISTS (SELECT 1 FROM file_chunks WHERE file_chunks.file_id = files.file_id) FOR UPDATE)";
    client.execute(leftovers, &[]).await?;
    // The operator chooses where the files of a foreign directory go: they may not fit into the database.
    let query = format!(
        "SELECT {}, name FROM files WHERE {} AND (move_failed_at IS NULL OR move_failed_at < now() - interval '10 minutes') \
         AND NOT EXISTS (SELECT 1 FROM buckets WHERE is_target AND is_foreign) \
         ORDER BY move_failed_at NULLS FIRST LIMIT 100",
        catalogue::COLUMNS,
        is_misplaced()
    );
    let (mut has_moved, mut failures) = (false, 0);
    let started = Instant::now();
    loop {
        let rows = client.query(&query, &[]).await?;
        if rows.is_empty() {
            return Ok(has_moved);
        }
        for row in rows {
            if has_moved && started.elapsed() > SLICE {
                return Ok(true);
            }
            let (file, name) = (catalogue::file(&row), row.get::<_, &str>("name"));
            match move_file(store, &file, name).await {
                Ok(true) => (has_moved, failures) = (true, 0),
                // The settings or the file have changed, so the list is outdated.
                Ok(false) => break,
                Err(ContentsError::Database(error)) => return Err(error),
                Err(error) => {
                    let error = kit_diagnostics::with_causes(&error);
                    tracing::warn!(name, error, "cannot move a file, will retry");
                    let failed = "UPDATE files SET move_error = $2, move_failed_at = now() WHERE file_id = $1";
                    client.execute(failed, &[&file.id, &error]).await?;
                    failures += 1;
                    if failures == MAX_CONSECUTIVE_FAILURES {
                        return Ok(has_moved);
                    }
                }
            }
        }
    }
}

async fn move_file(store: &Store, file: &File, name: &str) -> Result<bool, ContentsError> {
    let mut writer = store.contents.create_for_move(file.id, name).await?;
    let place = writer.place();
    if place == Place::Postgres && file.object.is_none() {
        return Ok(false);
    }
    let moved = match copy(store, file, &mut writer).await {
        Ok(()) => repoint(store, file, place).await.map_err(ContentsError::from),
        Err(error) => Err(error),
    };
    // Chunks are left to the next pass, because they are the file's own if another process has moved it.
    if let (Place::Bucket(object), Ok(false) | Err(_)) = (place, &moved) {
        object.abandon(&store.pool).await?;
    }
    moved
}

async fn copy(store: &Store, file: &File, writer: &mut Writer) -> Result<(), ContentsError> {
    let mut pieces = std::pin::pin!(store.contents.read(file, 0, file.size));
    let mut hash = Sha512::new();
    while let Some(piece) = pieces.try_next().await? {
        hash.update(&piece);
        for chunk in piece.chunks(CHUNK) {
            writer.write(chunk).await?;
        }
    }
    if hash.finalize()[..] != file.sha512[..] {
        return Err(ContentsError::Digest(file.id));
    }
    writer.finish().await
}

/// Points the file to its copy, unless the target has changed. Readers of the deleted chunks continue in the copy.
async fn repoint(store: &Store, file: &File, place: Place) -> Result<bool, PgError> {
    let mut client = store.pool.client().await?;
    let transaction = client.transaction().await?;
    transaction.batch_execute("SET LOCAL statement_timeout = '10min'").await?;
    let query = "UPDATE files SET backend = $3, object_id = $4, move_error = NULL, move_failed_at = NULL \
                 WHERE file_id = $1 AND deleted_at IS NULL AND object_id IS NOT DISTINCT FROM $2 \
                 AND ($4::uuid IS NULL OR EXISTS (SELECT 1 FROM objects JOIN buckets USING (bucket_id) \
                      WHERE objects.object_id = $4 AND is_target FOR SHARE OF buckets))";
    let (backend, object) = (place.backend(), place.object());
    if transaction.execute(query, &[&file.id, &file.object, &backend, &object]).await? == 0 {
        return Ok(false);
    }
    if object.is_some() {
        transaction.execute("DELETE FROM file_chunks WHERE file_id = $1", &[&file.id]).await?;
    }
    if !catalogue::confirm(&transaction, file.id, place, file.size).await? {
        return Ok(false);
    }
    transaction.commit().await?;
    Ok(true)
}
