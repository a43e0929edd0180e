//! Job names such as `web.1`, and the lookup of jobs by ID, name or process type.
//!
//! A formation job gets the lowest number that no other job of its release and process type holds. A job gives its
//! number up when it is stopping or a restart is replacing it, so its replacement gets the same name. A successor, which a
//! host starts after a crash, keeps its predecessor's name and its place in a restart.

use controller_api::{Job, JobState, JobUuid};
use host_api::META_PREDECESSOR;
use kit_ids::{AppId, ReleaseId};

use super::change::Change;
use super::jobs::{COLUMNS, from_row, parse_id};
use super::{Db, all, execute, first, one, rows, scalar, uncached};
use crate::error::Result;

/// Selects the jobs of app `$1` that have the name or process type `$2`, or the UUID `$3`.
const MATCHES: &str = "app_id = $1::text::uuid \
     AND (uuid = $3::text::uuid OR type <> '' AND $2::text IN (type, type || '.' || number))";
/// Running jobs first, by number. Of two with one name, the newer one replaces the other.
const BEST_FIRST: &str = "array_position(ARRAY['up', 'starting', 'pending', 'stopping'], state), \
     CASE WHEN state IN ('up', 'starting') THEN number END, created_at DESC";

pub(super) fn name(process_type: &str, number: Option<i32>) -> String {
    number.map(|number| format!("{process_type}.{number}")).unwrap_or_default()
}

/// Numbers a stored job that has no number. A job that its host has restarted brings its predecessor's name.
pub(super) async fn assign(change: &Change<'_>, job: &Job, uuid: &JobUuid) -> Result<Option<i32>> {
    let inherited = job.number().and_then(|number| i32::try_from(number).ok());
    let number = match inherited {
        _ if job.process_type.is_empty() => return Ok(None),
        Some(number) => number,
        None if job.state.is_some_and(JobState::is_active) => lowest_free(change, job).await?,
        None => return Ok(None),
    };
    let query = "UPDATE jobs SET number = $2 WHERE uuid = $1::text::uuid";
    execute(change.tx(), query, &[&uuid.as_str(), &number]).await?;
    Ok(Some(number))
}

/// The lock keeps concurrent transactions from choosing the same number.
async fn lowest_free(change: &Change<'_>, job: &Job) -> Result<i32> {
    let app = rows::text_of(job.app.as_ref()).unwrap_or_default();
    let release = rows::text_of(job.release.as_ref()).unwrap_or_default();
    let lock = "SELECT pg_advisory_xact_lock(hashtextextended($1, 0))";
    execute(change.tx(), lock, &[&format!("job names:{release}:{}", job.process_type)]).await?;
    let replaced = lineage(
        "SELECT jsonb_array_elements_text(restart_step -> 'replace') FROM deployments \
         WHERE app_id = $1::text::uuid AND finished_at IS NULL",
    );
    let query = format!(
        "WITH RECURSIVE {replaced}, held AS ( \
           SELECT number FROM jobs WHERE app_id = $1::text::uuid AND release_id = $2::text::uuid \
           AND type = $3 AND state IN ('pending', 'starting', 'up') AND number IS NOT NULL \
           AND uuid::text NOT IN (SELECT uuid FROM lineage)) \
         SELECT min(free) FROM generate_series(1, (SELECT count(*)::int + 1 FROM held)) AS free \
         WHERE free NOT IN (SELECT number FROM held)"
    );
    scalar(change.tx(), &query, &[&app, &release, &job.process_type]).await
}

/// A recursive table of the UUIDs that `first` selects, and of the jobs of release `$2` that hosts have started in
/// their place. A job's ID ends with its UUID.
fn lineage(first: &str) -> String {
    format!(
        "lineage (uuid) AS ({first} UNION SELECT jobs.uuid::text FROM lineage \
           JOIN jobs ON right(meta ->> '{META_PREDECESSOR}', 36) = lineage.uuid \
           WHERE app_id = $1::text::uuid AND release_id = $2::text::uuid AND type <> '')"
    )
}

/// These jobs of a release, and all of their successors.
pub(crate) async fn with_successors(
    db: &impl Db,
    app: &AppId,
    release: &ReleaseId,
    jobs: &[JobUuid],
) -> Result<Vec<JobUuid>> {
    let query =
        format!("WITH RECURSIVE {} SELECT uuid FROM lineage", lineage("SELECT unnest($3::text[])"));
    let uuids = Vec::from_iter(jobs.iter().map(JobUuid::as_str));
    let values = params! { app.as_str(), release.as_str(), uuids };
    uncached::all(db, &query, values, |row| rows::parsed(row, "uuid")).await
}

/// One job of the app by its ID, name or process type. Without an active job, it is the one that was created last.
pub(crate) async fn resolve(db: &impl Db, app: &AppId, reference: &str) -> Result<Job> {
    let query = format!("SELECT {COLUMNS} FROM jobs WHERE {MATCHES} ORDER BY {BEST_FIRST} LIMIT 1");
    let uuid = rows::text_of(parse_id(reference).as_ref());
    one(db, &query, &[&app.as_str(), &reference, &uuid], from_row).await
}

/// The app's starting and running jobs with this ID, name or process type, the best first.
pub(crate) async fn running(db: &impl Db, app: &AppId, reference: &str) -> Result<Vec<Job>> {
    let query = format!(
        "SELECT {COLUMNS} FROM jobs WHERE {MATCHES} AND state IN ('starting', 'up') ORDER BY {BEST_FIRST}"
    );
    let uuid = rows::text_of(parse_id(reference).as_ref());
    all(db, &query, &[&app.as_str(), &reference, &uuid], from_row).await
}

/// The newest job with this name that has been sent to a host.
pub(crate) async fn last_started(db: &impl Db, app: &AppId, name: &str) -> Result<Option<Job>> {
    let query = format!(
        "SELECT {COLUMNS} FROM jobs WHERE {MATCHES} AND cluster_id IS NOT NULL ORDER BY created_at DESC LIMIT 1"
    );
    first(db, &query, &[&app.as_str(), &name, &None::<&str>], from_row).await
}
