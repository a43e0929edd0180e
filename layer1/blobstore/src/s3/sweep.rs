//! Deletes the objects that no file has needed for a directory's `keep_days`, and returns the database's free space.
//!
//! Only objects with a row are deleted: a bucket is never listed to find them.

use kit_pg::{Client, PgError};
use uuid::Uuid;

use super::ownership::MARKER;
use super::{Buckets, Directory, part_name};
use crate::contents::ContentsError;
use crate::sweep::{READER_TIMEOUT, UPLOAD_TIMEOUT, VACUUM};

const IS_UNUSED: &str = "NOT EXISTS (SELECT 1 FROM files \
     WHERE files.object_id = objects.object_id AND deleted_at IS NULL)";
/// Less unused space in `file_chunks` is left to autovacuum.
const SLACK: i64 = 8 << 20;

/// Starts the retention of the objects of deleted, replaced and moved files, and of interrupted uploads.
pub(super) async fn release(client: &Client) -> Result<(), PgError> {
    // As one statement, this could release an object that is published while it waits for the row.
    let release = "UPDATE objects SET released_at = now() WHERE released_at IS NULL";
    client.execute(&format!("{release} AND size IS NOT NULL AND {IS_UNUSED}"), &[]).await?;
    let query =
        format!("{release} AND size IS NULL AND created_at < now() - make_interval(secs => $1)");
    client.execute(&query, &[&UPLOAD_TIMEOUT.as_secs_f64()]).await?;
    Ok(())
}

/// Deletes expired objects from a directory that this database owns, and the directory after its last one.
pub(super) async fn delete_expired(
    client: &Client,
    buckets: &Buckets,
    directory: &Directory,
) -> Result<(), ContentsError> {
    let bucket = buckets.client(directory)?;
    let query = format!(
        "SELECT object_id, array(SELECT at FROM object_parts WHERE object_id = objects.object_id) \
         FROM objects JOIN buckets USING (bucket_id) WHERE bucket_id = $1 AND {IS_UNUSED} AND released_at < now() \
         - CASE WHEN size IS NULL THEN make_interval(secs => $2) ELSE make_interval(days => keep_days) END \
         LIMIT 1000"
    );
    let rows = client.query(&query, &[&directory.id, &READER_TIMEOUT.as_secs_f64()]).await;
    for row in rows.map_err(PgError::from)? {
        let (object, parts): (Uuid, Vec<i64>) = (row.get(0), row.get(1));
        for at in parts {
            bucket.delete(&part_name(object, at)).await?;
        }
        let query = "DELETE FROM objects WHERE object_id = $1";
        client.execute(query, &[&object]).await.map_err(PgError::from)?;
    }
    let query = "DELETE FROM buckets WHERE bucket_id = $1 AND NOT is_target \
                 AND NOT EXISTS (SELECT 1 FROM objects WHERE bucket_id = $1)";
    if client.execute(query, &[&directory.id]).await.map_err(PgError::from)? == 1 {
        bucket.delete(MARKER).await?;
    }
    Ok(())
}

/// Forgets former directories that cannot be swept, such as foreign and deleted ones, a week after their retention.
pub(super) async fn forget_unused(client: &Client) -> Result<(), PgError> {
    let query = "DELETE FROM buckets WHERE NOT is_target AND (is_foreign OR problem IS NOT NULL) \
         AND NOT EXISTS (SELECT 1 FROM objects WHERE objects.bucket_id = buckets.bucket_id \
         AND (released_at IS NULL OR released_at > now() - make_interval(days => keep_days + 7)))";
    client.execute(query, &[]).await?;
    Ok(())
}

/// Returns the space of moved files to the file system, as far as it is at the end of the table. `VACUUM FULL` would
/// return all of it, but blocks every reader, and copies everything while a backup holds an old snapshot.
pub(super) async fn shrink_database(client: &Client) -> Result<(), PgError> {
    let query = "SELECT pg_relation_size(reltoastrelid) \
         > $1::bigint + 2 * (SELECT coalesce(sum(octet_length(data)), 0) FROM file_chunks) \
         FROM pg_class WHERE oid = 'file_chunks'::regclass";
    if client.query_one(query, &[&SLACK]).await?.get(0) {
        client.batch_execute(VACUUM).await?;
    }
    Ok(())
}
