//! The table of names and files.

use chrono::{DateTime, Utc};
use kit_pg::{Client, PgError, Pool, Transaction};
use uuid::Uuid;

use crate::contents::Place;

#[derive(Clone, Debug)]
pub(crate) struct File {
    pub id: Uuid,
    pub backend: String,
    pub content_type: String,
    pub size: u64,
    pub sha512: Vec<u8>,
    pub updated_at: DateTime<Utc>,
    /// The contents, if they are in a bucket.
    pub object: Option<Uuid>,
}

pub(crate) const COLUMNS: &str = "file_id, backend, type, size, sha512, updated_at, object_id";

// Names are compared in the collation of their index; any other one would read all rows.
const IS_NAMED: &str = "name COLLATE \"C\" = $1";
/// The name is below the directory $1, which has no slash at its end: '0' is the character after '/'.
const IS_BELOW: &str =
    "name COLLATE \"C\" > $1::text || '/' AND name COLLATE \"C\" < $1::text || '0'";

pub(crate) fn file(row: &kit_pg::Row) -> File {
    let size: i64 = row.get(3);
    File {
        id: row.get(0),
        backend: row.get(1),
        content_type: row.get(2),
        size: u64::try_from(size).unwrap_or(0),
        sha512: row.get(4),
        updated_at: row.get(5),
        object: row.get(6),
    }
}

pub(crate) async fn find(pool: &Pool, name: &str) -> Result<Option<File>, PgError> {
    let client = pool.client().await?;
    let query = format!("SELECT {COLUMNS} FROM files WHERE {IS_NAMED} AND deleted_at IS NULL");
    let row = client.query_opt(&query, &[&name]).await?;
    Ok(row.as_ref().map(file))
}

/// The size of a file and its object, if it has one. The object of a deleted file outlives its row.
pub(crate) async fn locate(pool: &Pool, id: Uuid) -> Result<Option<(u64, Option<Uuid>)>, PgError> {
    let query = "SELECT size, object_id, 'infinity'::timestamptz AS since FROM files WHERE file_id = $1 \
         UNION ALL SELECT size, object_id, created_at FROM objects WHERE file_id = $1 AND size IS NOT NULL \
         ORDER BY since DESC LIMIT 1";
    let row = pool.client().await?.query_opt(query, &[&id]).await?;
    Ok(row.map(|row| (u64::try_from(row.get::<_, i64>(0)).unwrap_or(0), row.get(1))))
}

/// The names directly below `dir` (without a trailing slash; empty for the root), sorted by bytes.
/// Directories end with a slash.
pub(crate) async fn list(pool: &Pool, dir: &str) -> Result<Vec<String>, PgError> {
    let client = pool.client().await?;
    let query = format!(
        "SELECT DISTINCT CASE WHEN position('/' in rest) > 0 \
           THEN $1::text || '/' || left(rest, position('/' in rest)) \
           ELSE $1::text || '/' || rest END COLLATE \"C\" AS entry \
         FROM (SELECT substr(name, length($1::text) + 2) AS rest FROM files \
           WHERE deleted_at IS NULL AND {IS_BELOW}) AS below \
         ORDER BY entry"
    );
    let rows = client.query(&query, &[&dir]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// A finished upload and its name.
#[derive(Debug)]
pub(crate) struct NewFile<'a> {
    pub id: Uuid,
    pub place: Place,
    pub name: &'a str,
    pub content_type: &'a str,
    pub size: u64,
    pub sha512: &'a [u8],
}

/// The file that the name must have for a swap.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Expected {
    Anything,
    Absent,
    File(Uuid),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Swap {
    Done,
    /// The name has another file than expected.
    Unexpected,
    /// The database lost chunks of the upload in a crash or a failover, or its bucket has a new address.
    Incomplete,
}

/// Points a name to a new file.
pub(crate) async fn swap(
    pool: &Pool,
    new: &NewFile<'_>,
    expected: Expected,
) -> Result<Swap, PgError> {
    let mut client = pool.client().await?;
    let transaction = client.transaction().await?;
    // An advisory lock, because a name without a row has none that could be locked.
    let lock = "SELECT pg_advisory_xact_lock(hashtextextended($1, 0))";
    transaction.execute(lock, &[&new.name]).await?;
    let query =
        format!("SELECT file_id FROM files WHERE {IS_NAMED} AND deleted_at IS NULL FOR UPDATE");
    let row = transaction.query_opt(&query, &[&new.name]).await?;
    let current: Option<Uuid> = row.map(|row| row.get(0));
    let fits = match expected {
        Expected::Anything => true,
        Expected::Absent => current.is_none(),
        Expected::File(id) => current == Some(id),
    };
    if !fits {
        return Ok(Swap::Unexpected);
    }
    if !confirm(&transaction, new.id, new.place, new.size).await? {
        return Ok(Swap::Incomplete);
    }
    if let Some(current) = current {
        let query = "UPDATE files SET deleted_at = now() WHERE file_id = $1";
        transaction.execute(query, &[&current]).await?;
    }
    insert(&transaction, new).await?;
    transaction.commit().await?;
    Ok(Swap::Done)
}

/// Whether all contents of a file are in `place`. An object is published by this.
pub(crate) async fn confirm(
    transaction: &Transaction<'_>,
    id: Uuid,
    place: Place,
    size: u64,
) -> Result<bool, PgError> {
    let size = i64::try_from(size).unwrap_or(i64::MAX);
    match place {
        Place::Postgres => {
            let query =
                "SELECT coalesce(sum(octet_length(data)), 0) FROM file_chunks WHERE file_id = $1";
            Ok(transaction.query_one(query, &[&id]).await?.get::<_, i64>(0) == size)
        }
        Place::Fs => Ok(true),
        Place::Bucket(object) => object.publish(transaction, size).await,
    }
}

async fn insert(transaction: &Transaction<'_>, new: &NewFile<'_>) -> Result<(), PgError> {
    let query = "INSERT INTO files (file_id, backend, name, type, size, sha512, object_id) \
                 VALUES ($1, $2, $3, $4, $5, $6, $7)";
    let size = i64::try_from(new.size).unwrap_or(i64::MAX);
    let (backend, object) = (new.place.backend(), new.place.object());
    transaction
        .execute(
            query,
            &[&new.id, &backend, &new.name, &new.content_type, &size, &new.sha512, &object],
        )
        .await?;
    Ok(())
}

pub(crate) async fn delete(pool: &Pool, name: &str) -> Result<(), PgError> {
    mark_deleted(pool, IS_NAMED, name).await
}

/// Removes every name below a directory.
pub(crate) async fn delete_below(pool: &Pool, dir: &str) -> Result<(), PgError> {
    mark_deleted(pool, IS_BELOW, dir).await
}

async fn mark_deleted(pool: &Pool, which: &str, name: &str) -> Result<(), PgError> {
    let client = pool.client().await?;
    let query = format!("UPDATE files SET deleted_at = now() WHERE deleted_at IS NULL AND {which}");
    client.execute(&query, &[&name]).await?;
    Ok(())
}

/// Up to a hundred files that have had no name for longer than readers need.
pub(crate) async fn unreferenced(
    client: &Client,
    grace_seconds: f64,
) -> Result<Vec<File>, PgError> {
    let query = format!(
        "SELECT {COLUMNS} FROM files WHERE deleted_at < now() - make_interval(secs => $1) LIMIT 100"
    );
    let rows = client.query(&query, &[&grace_seconds]).await?;
    Ok(rows.iter().map(file).collect())
}

/// Removes the row of a file whose contents are deleted.
pub(crate) async fn forget(client: &Client, id: Uuid) -> Result<(), PgError> {
    client.execute("DELETE FROM files WHERE file_id = $1", &[&id]).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use kit_pg::test_server::TestDatabase;

    use super::*;
    use crate::server::MIGRATIONS;

    #[tokio::test]
    async fn look_ups_by_name_use_the_index() {
        let database = TestDatabase::create().await;
        kit_pg::migrate(database.settings(), MIGRATIONS).await.unwrap();
        let client = database.pool().client().await.unwrap();
        let files = "INSERT INTO files (file_id, backend, name, type, size, sha512) \
             SELECT gen_random_uuid(), 'fs', '/slugs/' || n, '', 0, '' FROM generate_series(1, 5000) AS n; \
             ANALYZE files";
        client.batch_execute(files).await.unwrap();
        for which in [IS_NAMED, IS_BELOW] {
            let plan = format!(
                "EXPLAIN SELECT 1 FROM files WHERE deleted_at IS NULL AND {}",
                which.replace("$1", "'/slugs/7'")
            );
            let plan = client.query(&plan, &[]).await.unwrap();
            let plan: Vec<String> = plan.iter().map(|row| row.get(0)).collect();
            assert!(plan.iter().any(|line| line.contains("Index Cond")), "{which}: {plan:#?}");
        }
    }
}
