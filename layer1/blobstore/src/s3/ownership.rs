//! Only the database that created a directory deletes its objects.
//!
//! A copy of the database has the same rows and credentials, and would delete the objects of files that were deleted
//! only in the copy. A restored dump is recognized by its other server or database. A physical copy, such as a
//! point-in-time recovery or a snapshot of the hosts, is recognized by the object `owner`: the owner counts up in its
//! row and then in that object, so a database that finds a higher number there has been overtaken. Such a directory is
//! permanently *foreign*: it is still read, but nothing is added to it or deleted from it.

use kit_pg::{GenericClient, Json, PgError};
use kit_storage::{Bucket, StorageError};
use uuid::Uuid;

use super::{Buckets, Directory};
use crate::contents::ContentsError;

pub(super) const MARKER: &str = "owner";
const MAX_MARKER: usize = 64;

/// An SQL expression that is the same after a failover, and different in a restored dump.
pub(super) const THIS_DATABASE: &str = "(SELECT system_identifier || '/' || oid \
     FROM pg_control_system(), pg_database WHERE datname = current_database())";

/// The generation in the directory. None if this is not the directory, or it was emptied.
pub(super) async fn read_marker(bucket: &Bucket) -> Result<Option<i64>, StorageError> {
    let marker = bucket.get(MARKER, MAX_MARKER).await?;
    Ok(marker.and_then(|text| String::from_utf8_lossy(&text).parse::<u32>().ok()).map(i64::from))
}

pub(super) async fn write_marker(bucket: &Bucket, generation: i64) -> Result<(), StorageError> {
    bucket.put(MARKER, generation.to_string().into()).await
}

/// Returns the next generation, or None if the directory whose marker has `found` is foreign.
pub(super) async fn claim(
    db: &impl GenericClient,
    directory: Uuid,
    found: i64,
) -> Result<Option<i64>, PgError> {
    let query = format!(
        "UPDATE buckets SET is_foreign = is_foreign OR generation < $2 OR owner <> {THIS_DATABASE}, \
         generation = greatest(generation, $2 + 1) WHERE bucket_id = $1 RETURNING generation, is_foreign"
    );
    let row = db.query_opt(&query, &[&directory, &found]).await?;
    Ok(row.filter(|row| !row.get::<_, bool>(1)).map(|row| row.get(0)))
}

/// Checks a directory and records the result. Returns whether objects may be deleted from it.
pub(super) async fn check(
    db: &impl GenericClient,
    buckets: &Buckets,
    directory: &Directory,
) -> Result<bool, PgError> {
    let (is_owned, problem) = match renew(db, buckets, directory).await {
        Ok(is_owned) => (is_owned, None),
        Err(ContentsError::Database(error)) => return Err(error),
        Err(error) => (false, Some(kit_diagnostics::with_causes(&error))),
    };
    // The result says nothing about settings that have been changed meanwhile.
    let query =
        "UPDATE buckets SET problem = $2 WHERE bucket_id = $1 AND url = $3 AND variables = $4";
    let Directory { id, url, variables } = directory;
    db.execute(query, &[id, &problem, url, &Json(variables)]).await?;
    Ok(is_owned)
}

async fn renew(
    db: &impl GenericClient,
    buckets: &Buckets,
    directory: &Directory,
) -> Result<bool, ContentsError> {
    let bucket = buckets.client(directory)?;
    let found = read_marker(&bucket).await?;
    let found = found.ok_or_else(|| ContentsError::Damaged(MARKER.to_owned()))?;
    let Some(next) = claim(db, directory.id, found).await? else { return Ok(false) };
    write_marker(&bucket, next).await?;
    Ok(true)
}
