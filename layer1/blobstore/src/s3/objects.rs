//! Writes and reads the contents of a file as parts, each of which is one S3 object with its digest in the database.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kit_pg::{PgError, Pool, Transaction};
use kit_storage::{Bucket, StorageError};
use sha2::{Digest as _, Sha256};
use tokio::sync::{Semaphore, SemaphorePermit};
use uuid::Uuid;

use super::{ALWAYS_IN_DATABASE, Buckets, Directory, part_name};
use crate::contents::{CHUNK, ContentsError};

/// The size of a part: a whole number of chunks.
const PART: usize = 4 * CHUNK;
/// How long a transfer waits for its turn.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);

/// Contents that are being written to a bucket, and the revision of its address at the beginning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Object {
    pub id: Uuid,
    revision: i32,
}

impl Object {
    /// Lets a file point to this object. False if a part is unknown, the sweep has given the upload up, or the
    /// directory has a new address.
    pub(crate) async fn publish(self, tx: &Transaction<'_>, size: i64) -> Result<bool, PgError> {
        let query = "UPDATE objects SET size = $2 WHERE object_id = $1 AND released_at IS NULL \
             AND $2 = (SELECT coalesce(sum(size), 0) FROM object_parts WHERE object_id = $1) \
             AND EXISTS (SELECT 1 FROM buckets WHERE bucket_id = objects.bucket_id AND revision = $3 FOR SHARE)";
        Ok(tx.execute(query, &[&self.id, &size, &self.revision]).await? == 1)
    }

    /// Leaves the object to the sweep, unless it was published.
    pub(crate) async fn abandon(self, pool: &Pool) -> Result<(), PgError> {
        let query = "UPDATE objects SET released_at = now() WHERE object_id = $1 AND size IS NULL";
        pool.client().await?.execute(query, &[&self.id]).await?;
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct ObjectWriter {
    pub object: Object,
    pool: Pool,
    bucket: Arc<Bucket>,
    /// The bytes that are stored, and those that follow them.
    at: i64,
    waiting: Vec<u8>,
    turns: Arc<Semaphore>,
}

impl ObjectWriter {
    /// None if the file does not belong in a bucket.
    pub(crate) async fn begin(
        pool: &Pool,
        buckets: &Buckets,
        file: Uuid,
        name: &str,
    ) -> Result<Option<Self>, ContentsError> {
        if name.starts_with(ALWAYS_IN_DATABASE) {
            return Ok(None);
        }
        let query = format!(
            "WITH target AS (SELECT {}, revision FROM buckets WHERE is_target AND NOT is_foreign), \
             added AS (INSERT INTO objects (object_id, bucket_id, file_id) \
                       SELECT $1::uuid, bucket_id, $2::uuid FROM target) \
             TABLE target",
            Directory::COLUMNS
        );
        let id = Uuid::new_v4();
        let row = pool.client().await?.query_opt(&query, &[&id, &file]).await;
        let Some(row) = row.map_err(PgError::from)? else { return Ok(None) };
        Ok(Some(Self {
            object: Object { id, revision: row.get("revision") },
            pool: pool.clone(),
            bucket: buckets.client(&Directory::from_row(&row))?,
            at: 0,
            waiting: Vec::new(),
            turns: buckets.writers.clone(),
        }))
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<(), ContentsError> {
        self.waiting.extend_from_slice(bytes);
        if self.waiting.len() >= PART { self.flush().await } else { Ok(()) }
    }

    /// Stores the waiting bytes as a part, and reads it back.
    pub(crate) async fn flush(&mut self) -> Result<(), ContentsError> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        let part = Bytes::from(std::mem::take(&mut self.waiting));
        let (size, digest) = (i32::try_from(part.len()).unwrap_or(i32::MAX), Sha256::digest(&part));
        let query =
            "INSERT INTO object_parts (object_id, at, size, sha256) VALUES ($1, $2, $3, $4)";
        let client = self.pool.client().await?;
        let added = client.execute(query, &[&self.object.id, &self.at, &size, &&digest[..]]).await;
        added.map_err(PgError::from)?;
        drop(client);
        let name = part_name(self.object.id, self.at);
        let _turn = wait_for_turn(&self.turns).await?;
        let stored = async {
            self.bucket.put(&name, part.clone()).await?;
            self.bucket.get(&name, part.len()).await
        };
        if report_failure(&self.pool, self.object.id, stored.await).await? != Some(part) {
            return Err(ContentsError::Damaged(name));
        }
        self.at += i64::from(size);
        Ok(())
    }
}

/// Shows a failed request in the status at once. The worker's next check replaces it.
async fn report_failure<T>(
    pool: &Pool,
    object: Uuid,
    result: Result<T, StorageError>,
) -> Result<T, ContentsError> {
    if let Err(error) = &result {
        let query = "UPDATE buckets SET problem = $2 WHERE problem IS NULL \
                     AND bucket_id = (SELECT bucket_id FROM objects WHERE object_id = $1)";
        record(pool, query, object, error.to_string()).await;
    }
    Ok(result?)
}

/// The caller's error matters more than a failure to record it.
async fn record(pool: &Pool, query: &str, object: Uuid, problem: String) {
    if let Ok(client) = pool.client().await {
        drop(client.execute(query, &[&object, &problem]).await);
    }
}

/// A turn lasts for one part, so that a slow client delays nobody else.
async fn wait_for_turn(turns: &Semaphore) -> Result<SemaphorePermit<'_>, ContentsError> {
    let turn = tokio::time::timeout(QUEUE_TIMEOUT, turns.acquire()).await;
    turn.ok().and_then(Result::ok).ok_or(ContentsError::Busy)
}

/// The bytes from `at` to the end of their part, which is verified first.
pub(crate) async fn read(
    pool: &Pool,
    buckets: &Buckets,
    object: Uuid,
    at: u64,
) -> Result<Bytes, ContentsError> {
    let query = format!(
        "SELECT {}, at, object_parts.size, sha256 FROM object_parts JOIN objects USING (object_id) \
         JOIN buckets USING (bucket_id) WHERE object_id = $1 AND at <= $2 ORDER BY at DESC LIMIT 1",
        Directory::COLUMNS
    );
    let at = i64::try_from(at).unwrap_or(i64::MAX);
    let row = pool.client().await?.query_opt(&query, &[&object, &at]).await;
    let row = row.map_err(PgError::from)?.ok_or(ContentsError::Truncated(object))?;
    let (begin, size, digest): (i64, i32, &[u8]) =
        (row.get("at"), row.get("size"), row.get("sha256"));
    let (bucket, name) = (buckets.client(&Directory::from_row(&row))?, part_name(object, begin));
    let _turn = wait_for_turn(&buckets.readers).await?;
    let part = bucket.get(&name, usize::try_from(size).unwrap_or(0)).await;
    let part = report_failure(pool, object, part).await?;
    let Some(part) = part.filter(|part| Sha256::digest(part)[..] == *digest) else {
        let error = ContentsError::Damaged(name);
        let query = "UPDATE files SET move_error = $2, move_failed_at = now() \
                     WHERE object_id = $1 AND move_error IS NULL";
        record(pool, query, object, error.to_string()).await;
        return Err(error);
    };
    Ok(part.slice(usize::try_from(at - begin).unwrap_or(usize::MAX).min(part.len())..))
}
