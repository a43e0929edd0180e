//! Deletes old rows: events, exited jobs, old scale requests and deployments, releases far behind the one
//! that runs, and what remains of deleted objects. Secrets of deleted objects go an hour after the deletion,
//! when no client waits for its event any more.
//!
//! It works in small batches beside requests. Several controllers may do it at once: each locks the rows it
//! deletes and skips those of others. What runs, the releases an app can be rolled back to, and the latest
//! scale request and deployment of each release stay, however old they are.

use std::time::Duration;

use kit_pg::PgError;

use crate::apps::releases;
use crate::apps::resources::requests;
use crate::error::Result;
use crate::integrations::builds::contexts;
use crate::state::Controller;
use crate::store;
use crate::store::retention::{Age, BATCH, STATEMENTS};

/// Time between two rounds.
const INTERVAL: Duration = Duration::from_secs(600);
/// Time for other work between two batches.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a client may wait for the events of a deletion.
const EVENT_WAIT: Duration = Duration::from_secs(3600);
/// How long audit entries are kept, unless `HISTORY_DAYS` is longer.
const AUDIT: Duration = Duration::from_secs(400 * 24 * 3600);

/// Deletes old rows every ten minutes.
pub(crate) async fn keep_deleting(controller: Controller) {
    tokio::time::sleep(controller.config().retention_delay).await;
    loop {
        for (what, age, statement) in STATEMENTS {
            match delete(&controller, *age, statement).await {
                Ok(0) => {}
                Ok(count) => tracing::info!(what, count, "old rows deleted"),
                // The others do not wait for it.
                Err(error) => {
                    tracing::warn!(what, error = %kit_diagnostics::with_causes(&error), "cannot delete old rows, retrying later")
                }
            }
        }
        if let Err(error) = delete_old_releases(&controller).await {
            tracing::warn!(?error, "cannot delete old releases, retrying later");
        }
        if let Err(error) = contexts::delete_old(&controller).await {
            tracing::warn!(?error, "cannot delete old build contexts, retrying later");
        }
        if let Err(error) = requests::settle(&controller).await {
            tracing::warn!(
                ?error,
                "cannot clean up abandoned provisioning requests, retrying later"
            );
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn delete(controller: &Controller, age: Age, statement: &str) -> Result<u64, PgError> {
    let age = match age {
        Age::History => controller.config().history,
        Age::EventWait => EVENT_WAIT,
        Age::Audit => AUDIT.max(controller.config().history),
    };
    let mut count = 0;
    loop {
        let client = controller.client().await?;
        let deleted = store::retention::delete_batch(&client, statement, age).await?;
        drop(client);
        count += deleted;
        if i64::try_from(deleted).is_ok_and(|deleted| deleted < BATCH) {
            return Ok(count);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Deletes releases as their app's owner would, with the files that no other release uses. Keeps those that
/// run or may run again soon, and all of an app that keeps its slugs.
async fn delete_old_releases(controller: &Controller) -> Result<()> {
    let mut client = controller.client().await?;
    let expired = store::retention::old_releases(&client, controller.config().history).await?;
    for (app, release) in expired {
        let app = store::apps::find(&client, &app).await?;
        let release = store::releases::find(&client, &release).await?;
        if let Err(error) = releases::deletion::delete_from(&mut client, &app, &release).await {
            tracing::info!(app = %app.name, release = ?release.id, ?error, "cannot delete an old release");
        }
    }
    Ok(())
}
