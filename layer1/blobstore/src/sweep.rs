//! Removes contents without a name: those of replaced and deleted files, and of interrupted uploads.

use std::time::Duration;

use kit_pg::PgError;
use kit_tasks::Tasks;

use crate::catalogue;
use crate::contents::ContentsError;
use crate::server::Store;

const INTERVAL: Duration = Duration::from_secs(60);
/// How long a reader may take to finish a file that has lost its name.
pub(crate) const READER_TIMEOUT: Duration = Duration::from_secs(600);
/// How long an upload may take before it counts as interrupted.
pub(crate) const UPLOAD_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// By default, PostgreSQL skips the indexes if under 2 % of the pages have dead rows. Their line pointers then remain, and
/// no later `VACUUM` truncates the table below them.
pub(crate) const VACUUM: &str = "VACUUM (INDEX_CLEANUP ON) file_chunks";

/// Starts the periodic sweep.
pub(crate) fn start(store: Store, tasks: &Tasks) {
    tasks.spawn_until_stop("sweep", async move {
        loop {
            tokio::time::sleep(INTERVAL).await;
            if let Err(error) = once(&store, READER_TIMEOUT, UPLOAD_TIMEOUT).await {
                tracing::warn!(%error, "cannot remove unreferenced files, will retry");
            }
        }
    });
}

async fn once(store: &Store, readers: Duration, uploads: Duration) -> Result<(), ContentsError> {
    let client = store.pool.client().await?;
    loop {
        let files = catalogue::unreferenced(&client, readers.as_secs_f64()).await?;
        for file in &files {
            store.contents.remove(file.id, &file.backend).await?;
            catalogue::forget(&client, file.id).await?;
        }
        if files.is_empty() {
            break;
        }
    }
    crate::builds::sweep(&client).await?;
    let query = "DELETE FROM file_chunks AS chunk \
                 WHERE written_at < now() - make_interval(secs => $1) \
                 AND NOT EXISTS (SELECT 1 FROM files WHERE files.file_id = chunk.file_id)";
    client.execute(query, &[&uploads.as_secs_f64()]).await.map_err(PgError::from)?;
    if crate::reserve::size_if_reached(&client).await?.is_some() {
        // The server would wait until a fifth of all chunks is deleted.
        client.batch_execute(VACUUM).await.map_err(PgError::from)?;
    }
    store.contents.remove_orphans(&client, uploads).await
}
