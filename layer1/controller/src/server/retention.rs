//! Deletes old rows: events, ended jobs, old scale requests and deployments, releases far behind the one
//! that runs, and what remains of deleted objects. Secrets of deleted objects go an hour after the deletion,
//! when no client waits for its event any more.
//!
//! It works in small batches beside requests. Several controllers may do it at once: each locks the rows it
//! deletes and skips those of others. What runs, the releases an app can be rolled back to, and the latest
//! scale request and deployment of each release stay, however old they are.

use std::time::Duration;

use controller_api::META_GC_MAX_INACTIVE;
use kit_pg::PgError;

use crate::error::Result;
use crate::resources::requests;
use crate::state::Controller;
use crate::{apps, releases, rows};

/// Time between two rounds.
const INTERVAL: Duration = Duration::from_secs(600);
/// Rows that one statement takes.
const BATCH: i64 = 500;
/// Time for other work between two batches.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a client may wait for the events of a deletion.
const EVENT_WAIT: Duration = Duration::from_secs(3600);
/// This many of an app's newest releases stay, and as many of those that served last, however old they are.
const KEPT_RELEASES: i64 = 50;

/// How old a row has to be to be deleted.
#[derive(Clone, Copy, Debug)]
enum Age {
    /// The operator's setting, `HISTORY_DAYS`.
    History,
    /// [`EVENT_WAIT`].
    EventWait,
}

/// Statements that each delete up to $2 rows that ended more than $1 seconds ago. Rows that refer to others
/// go before those.
const STATEMENTS: &[(&str, Age, &str)] = &[
    (
        "secrets of deleted releases",
        Age::EventWait,
        "UPDATE releases SET env = '{}', processes = '{}' WHERE id IN ( \
           SELECT id FROM releases WHERE deleted_at < now() - make_interval(secs => $1) \
           AND (env <> '{}' OR processes <> '{}') LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "certificates of deleted routes",
        Age::EventWait,
        "UPDATE routes SET certificate_id = NULL WHERE id IN ( \
           SELECT id FROM routes WHERE deleted_at < now() - make_interval(secs => $1) \
           AND certificate_id IS NOT NULL LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "ordered certificates without a route",
        Age::History,
        "DELETE FROM managed_certificates WHERE domain IN ( \
           SELECT domain FROM managed_certificates AS managed \
           WHERE updated_at < now() - make_interval(secs => $1) AND NOT EXISTS ( \
             SELECT 1 FROM routes WHERE routes.domain = managed.domain AND deleted_at IS NULL) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "certificates without a route",
        Age::EventWait,
        "DELETE FROM certificates WHERE id IN ( \
           SELECT id FROM certificates WHERE updated_at < now() - make_interval(secs => $1) \
           AND NOT EXISTS (SELECT 1 FROM routes WHERE certificate_id = certificates.id) \
           AND NOT EXISTS (SELECT 1 FROM managed_certificates WHERE certificate_id = certificates.id) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "events of deleted apps",
        Age::EventWait,
        "DELETE FROM events WHERE id IN ( \
           SELECT events.id FROM apps JOIN events ON events.app_id = apps.id \
           WHERE apps.deleted_at < now() - make_interval(secs => $1) LIMIT $2)",
    ),
    (
        "events of removed resources",
        Age::EventWait,
        "DELETE FROM events WHERE id IN ( \
           SELECT events.id FROM resources JOIN events ON events.object_id = resources.id::text \
             AND events.object_type IN ('resource', 'resource_deletion', 'resource_app_deletion') \
           WHERE resources.deleted_at < now() - make_interval(secs => $1) LIMIT $2)",
    ),
    // A deployment looks up since when a job is up.
    (
        "events",
        Age::History,
        "DELETE FROM events WHERE id IN ( \
           SELECT id FROM events WHERE created_at < now() - make_interval(secs => $1) \
           AND id < (SELECT max(id) FROM events) AND CASE WHEN object_type = 'job' \
             THEN NOT EXISTS (SELECT 1 FROM jobs WHERE uuid = object_id::uuid \
               AND state NOT IN ('down', 'crashed', 'failed')) ELSE true END \
           ORDER BY created_at LIMIT $2)",
    ),
    (
        "jobs",
        Age::History,
        "DELETE FROM jobs WHERE uuid IN ( \
           SELECT uuid FROM jobs WHERE state IN ('down', 'crashed', 'failed') \
           AND updated_at < now() - make_interval(secs => $1) \
           ORDER BY updated_at LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "scale requests",
        Age::History,
        "DELETE FROM scale_requests WHERE id IN ( \
           SELECT old.id FROM scale_requests AS old JOIN releases ON releases.id = release_id \
           WHERE old.updated_at < now() - make_interval(secs => $1) AND old.state <> 'pending' \
           AND (releases.deleted_at < now() - make_interval(secs => $1) OR EXISTS ( \
             SELECT 1 FROM scale_requests AS new WHERE new.app_id = old.app_id \
             AND new.release_id = old.release_id AND new.created_at > old.created_at)) \
           LIMIT $2 FOR UPDATE OF old SKIP LOCKED)",
    ),
    (
        "deployments",
        Age::History,
        "DELETE FROM deployments WHERE id IN ( \
           SELECT old.id FROM deployments AS old JOIN releases ON releases.id = new_release_id \
           WHERE old.finished_at < now() - make_interval(secs => $1) \
           AND (releases.deleted_at < now() - make_interval(secs => $1) OR EXISTS ( \
             SELECT 1 FROM deployments AS new WHERE new.app_id = old.app_id \
             AND new.new_release_id = old.new_release_id AND new.status = old.status \
             AND new.created_at > old.created_at)) \
           LIMIT $2 FOR UPDATE OF old SKIP LOCKED)",
    ),
    (
        "formations of deleted releases",
        Age::History,
        "DELETE FROM formations WHERE (app_id, release_id) IN ( \
           SELECT formations.app_id, release_id FROM formations \
           JOIN releases ON releases.id = release_id \
           WHERE releases.deleted_at < now() - make_interval(secs => $1) \
           AND formations.deleted_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE OF formations SKIP LOCKED)",
    ),
    (
        "images of deleted releases",
        Age::History,
        "DELETE FROM release_artifacts WHERE (release_id, artifact_id) IN ( \
           SELECT release_id, artifact_id FROM release_artifacts \
           WHERE deleted_at < now() - make_interval(secs => $1) LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "deleted artifacts",
        Age::History,
        "DELETE FROM artifacts WHERE id IN ( \
           SELECT id FROM artifacts WHERE deleted_at < now() - make_interval(secs => $1) \
           AND NOT EXISTS (SELECT 1 FROM release_artifacts WHERE artifact_id = artifacts.id) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "deleted releases",
        Age::History,
        "DELETE FROM releases WHERE id IN ( \
           SELECT id FROM releases WHERE deleted_at < now() - make_interval(secs => $1) \
           AND NOT EXISTS (SELECT 1 FROM release_artifacts WHERE release_id = releases.id) \
           AND NOT EXISTS (SELECT 1 FROM formations WHERE release_id = releases.id) \
           AND NOT EXISTS (SELECT 1 FROM scale_requests WHERE release_id = releases.id) \
           AND NOT EXISTS (SELECT 1 FROM jobs WHERE release_id = releases.id) \
           AND NOT EXISTS (SELECT 1 FROM volumes WHERE release_id = releases.id) \
           AND NOT EXISTS (SELECT 1 FROM deployments WHERE new_release_id = releases.id) \
           AND NOT EXISTS (SELECT 1 FROM deployments WHERE old_release_id = releases.id) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "deleted routes",
        Age::History,
        "DELETE FROM routes WHERE id IN ( \
           SELECT id FROM routes WHERE deleted_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "removed resources",
        Age::History,
        "DELETE FROM resources WHERE id IN ( \
           SELECT id FROM resources WHERE deleted_at < now() - make_interval(secs => $1) \
           AND NOT EXISTS (SELECT 1 FROM app_resources WHERE resource_id = resources.id) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
];

/// Deletes old rows every ten minutes.
pub(crate) async fn keep_deleting(controller: Controller) {
    loop {
        for (what, age, statement) in STATEMENTS {
            match delete(&controller, *age, statement).await {
                Ok(0) => {}
                Ok(count) => tracing::info!(what, count, "old rows deleted"),
                // The others do not wait for it.
                Err(error) => {
                    tracing::warn!(what, error = %kit_diagnostics::with_causes(&error), "old rows not deleted, trying again later")
                }
            }
        }
        if let Err(failure) = delete_old_releases(&controller).await {
            tracing::warn!(?failure, "old releases not deleted, trying again later");
        }
        if let Err(failure) = requests::settle(&controller).await {
            tracing::warn!(?failure, "abandoned orders not settled, trying again later");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn delete(controller: &Controller, age: Age, statement: &str) -> Result<u64, PgError> {
    let age = match age {
        Age::History => controller.config().history,
        Age::EventWait => EVENT_WAIT,
    };
    let mut count = 0;
    loop {
        let client = controller.client().await?;
        let deleted = client.execute(statement, &[&age.as_secs_f64(), &BATCH]).await?;
        drop(client);
        count += deleted;
        if i64::try_from(deleted).is_ok_and(|deleted| deleted < BATCH) {
            return Ok(count);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Deletes releases as their app's owner would, with the files that no other release uses. Those stay that
/// run or may run again soon, and all of an app that keeps its slugs.
async fn delete_old_releases(controller: &Controller) -> Result<()> {
    let query = "SELECT id::text AS id, app_id::text AS app_id FROM ( \
           SELECT releases.id, app_id, releases.created_at, \
             substring(apps.meta ->> $3 FROM '^[0-9]{1,18}$')::bigint AS kept, \
             row_number() OVER (PARTITION BY app_id ORDER BY releases.created_at DESC) AS position \
           FROM releases JOIN apps ON apps.id = app_id WHERE releases.deleted_at IS NULL \
           AND apps.deleted_at IS NULL AND apps.meta ->> $3 IS DISTINCT FROM 'false') AS ranked \
         WHERE position > greatest($2, kept) AND created_at < now() - make_interval(secs => $1) \
         AND NOT EXISTS (SELECT 1 FROM apps WHERE release_id = ranked.id) \
         AND NOT EXISTS (SELECT 1 FROM deployments WHERE finished_at IS NULL \
           AND ranked.id IN (old_release_id, new_release_id)) \
         AND NOT EXISTS (SELECT 1 FROM formations WHERE release_id = ranked.id \
           AND deleted_at IS NULL AND processes IS NOT NULL AND EXISTS ( \
             SELECT 1 FROM jsonb_each_text(processes) WHERE value::int > 0)) \
         AND NOT EXISTS (SELECT 1 FROM formations WHERE release_id = ranked.id AND $2 > ( \
           SELECT count(*) FROM formations AS later \
           WHERE later.app_id = formations.app_id AND later.served > formations.served)) \
         AND NOT EXISTS (SELECT 1 FROM jobs WHERE release_id = ranked.id \
           AND state NOT IN ('down', 'crashed', 'failed')) \
         ORDER BY created_at LIMIT 50";
    let age = controller.config().history.as_secs_f64();
    let mut client = controller.client().await?;
    let found = client.query(query, &[&age, &KEPT_RELEASES, &META_GC_MAX_INACTIVE]).await?;
    for row in found {
        let app = apps::find(&client, &rows::text(&row, "app_id")?).await?;
        let release = releases::find(&client, &rows::text(&row, "id")?).await?;
        if let Err(failure) = releases::deletion::delete_from(&mut client, &app, &release).await {
            tracing::info!(app = %app.name, release = ?release.id, ?failure, "old release not deleted");
        }
    }
    Ok(())
}
