//! Dumps a database at one point in time, which `mongodump` can do only for a whole server.

use std::time::{Duration, Instant};

use appliance_provider::{CopyMode, Output, Result};
use serde_json::{Value, json};

use super::archive::{self, Checksum, Collection, Kind};
use super::restore::{self, STAGED};
use super::{MongoDb, RECORDS, RECORDS_DATABASE, server_version};
use crate::extjson::integer;
use crate::wire::{self, Connection, Cursor, code};

/// How long the server keeps old versions of documents by default.
const HISTORY: Duration = Duration::from_secs(300);
const HISTORY_PARAMETER: &str = "minSnapshotHistoryWindowInSeconds";
/// A longer dump extends the history at this interval.
const EXTEND_EVERY: Duration = Duration::from_secs(60);
/// A batch is at most 16 MB, but the disk may be busy.
const BATCH_TIMEOUT: Duration = Duration::from_secs(600);
/// The errors of a cursor whose collection was dropped, renamed or overwritten, or is newer than the snapshot.
const COLLECTION_CHANGED: [i64; 4] = [code::NAMESPACE_NOT_FOUND, 136, 175, 246];

pub(super) async fn write(
    provider: &MongoDb,
    admin: &mut Connection,
    database: &str,
    mode: CopyMode,
    output: &mut Output,
) -> Result<()> {
    admin.timeout = BATCH_TIMEOUT;
    let (time, collections) = {
        let _swapping = provider.swapping.lock().await;
        restore::swap(admin, database).await?;
        (snapshot_time(admin).await?, describe(admin, database).await?)
    };
    let prelude = archive::prelude(&server_version(admin).await?, &collections);
    output.write(prelude.map_err(wire::Error::from)?.into()).await?;

    let (started, mut extended) = (Instant::now(), Instant::now());
    for collection in &collections {
        let (storage, mut checksum) = (collection.storage(""), Checksum::default());
        let find =
            json!({"find": storage, "readConcern": {"level": "snapshot", "atClusterTime": time}});
        let mut cursor = Cursor::new(database, find);
        while collection.kind() != Kind::View
            && let Some(documents) = next_batch(admin, &mut cursor, mode).await?
        {
            checksum.update(&documents);
            output
                .write(
                    archive::block(&storage, &documents, None).map_err(wire::Error::from)?.into(),
                )
                .await?;
            if extended.elapsed() > EXTEND_EVERY {
                keep_history(admin, started.elapsed()).await?;
                extended = Instant::now();
            }
        }
        output
            .write(archive::block(&storage, &[], Some(checksum)).map_err(wire::Error::from)?.into())
            .await?;
    }
    Ok(())
}

/// A rehearsal needs only the documents that are still there.
async fn next_batch(
    admin: &mut Connection,
    cursor: &mut Cursor,
    mode: CopyMode,
) -> Result<Option<Vec<u8>>> {
    match admin.next_batch(cursor).await {
        Err(wire::Error::Command { code, .. })
            if mode == CopyMode::Rehearsal && COLLECTION_CHANGED.contains(&code) =>
        {
            Ok(None)
        }
        batch => Ok(batch?),
    }
}

/// The time of the last write that a majority has.
async fn snapshot_time(admin: &mut Connection) -> Result<Value> {
    let find = json!({"find": RECORDS, "limit": 1, "singleBatch": true, "readConcern": {"level": "snapshot"}});
    Ok(admin.run(RECORDS_DATABASE, find).await?["cursor"]["atClusterTime"].clone())
}

pub(super) async fn describe(admin: &mut Connection, database: &str) -> Result<Vec<Collection>> {
    let mut collections = restore::list(admin, database).await?;
    collections
        .retain(|collection| !collection.is_internal() && !collection.name.starts_with(STAGED));
    let mut described = Vec::new();
    for mut collection in collections {
        if collection.kind() != Kind::View {
            match admin.query(database, json!({"listIndexes": collection.name})).await {
                // The app has dropped it since it was listed.
                Err(error) if error.code() == Some(code::NAMESPACE_NOT_FOUND) => continue,
                indexes => collection.indexes = indexes?,
            }
        }
        described.push(collection);
    }
    Ok(described)
}

/// Keeps the history for `extra` longer than by default, or with zero returns to the default.
pub(super) async fn keep_history(admin: &mut Connection, extra: Duration) -> Result<()> {
    let current = admin.admin(json!({"getParameter": 1, HISTORY_PARAMETER: 1})).await?;
    let current = integer(&current[HISTORY_PARAMETER]).unwrap_or(0);
    let wanted = (HISTORY + extra).as_secs().cast_signed();
    // Another dump may need more.
    if wanted > current || (extra.is_zero() && wanted != current) {
        admin.admin(json!({"setParameter": 1, HISTORY_PARAMETER: wanted})).await?;
    }
    Ok(())
}
