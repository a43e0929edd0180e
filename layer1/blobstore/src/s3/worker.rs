//! The background work for buckets. One process does it at a time, but every step is safe if two do.

use std::time::Duration;

use kit_pg::{Client, PgError};
use kit_tasks::Tasks;

use super::{Directory, mover, ownership, sweep};
use crate::server::Store;

const INTERVAL: Duration = Duration::from_secs(60);
/// The delay while the database is unavailable or another process works.
const RETRY: Duration = Duration::from_secs(2);
/// The keys of the advisory lock. Names are locked with single keys, which never collide with pairs.
const LOCK: &str = "37, 1";

pub(crate) fn start(store: Store, tasks: &Tasks) {
    tasks.spawn_until_stop("buckets", async move {
        loop {
            let pause = pass(&store).await.unwrap_or_else(|error| {
                let cause = kit_diagnostics::with_causes(&error);
                tracing::warn!(error = cause, "cannot maintain the buckets, will retry");
                if error.is_transient() { 5 * RETRY } else { INTERVAL }
            });
            let _elapsed =
                tokio::time::timeout(pause, store.contents.buckets.changed.notified()).await;
        }
    });
}

/// Returns the time until the next pass.
async fn pass(store: &Store) -> Result<Duration, PgError> {
    let client = store.pool.client().await?;
    let directories = Directory::all(&client).await?;
    if directories.is_empty() {
        return Ok(INTERVAL);
    }
    let lock = client.query_one(&format!("SELECT pg_try_advisory_lock({LOCK})"), &[]).await?;
    if !lock.get::<_, bool>(0) {
        return Ok(RETRY);
    }
    let pause = work(store, &client, &directories).await;
    client
        .batch_execute(&format!("RESET statement_timeout; SELECT pg_advisory_unlock({LOCK})"))
        .await?;
    pause
}

async fn work(store: &Store, client: &Client, all: &[Directory]) -> Result<Duration, PgError> {
    let buckets = &store.contents.buckets;
    client.batch_execute("SET statement_timeout = '30min'").await?;
    sweep::release(client).await?;
    for directory in all {
        if ownership::check(client, buckets, directory).await?
            && let Err(error) = sweep::delete_expired(client, buckets, directory).await
        {
            let problem =
                format!("cannot delete objects: {}", kit_diagnostics::with_causes(&error));
            let query = "UPDATE buckets SET problem = $2 WHERE bucket_id = $1";
            client.execute(query, &[&directory.id, &problem]).await?;
        }
    }
    sweep::forget_unused(client).await?;
    if mover::run(store, client).await? {
        return Ok(Duration::ZERO);
    }
    sweep::shrink_database(client).await?;
    Ok(INTERVAL)
}
