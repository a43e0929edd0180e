//! Queries of jobs, and the scheduler's fencing token.

use controller_api::{App, Job, JobState, JobUuid, Release};
use kit_ids::{AppId, HostId, JobId};
use kit_pg::{Json as Jsonb, Row};

use super::change::{Change, LIMIT_IDLE_TIME};
use super::encryption::columns::JOB_ARGS;
pub(crate) use super::job_names::{last_started, resolve, running, with_successors};
use super::{
    AppFilter, Db, Keys, OF_APPS, PAGE, all, apps, job_names, key_and_size, one, rows, scalar,
    single_row, uncached,
};
use crate::error::{Error, Result};

pub(super) const COLUMNS: &str = "cluster_id, uuid::text AS uuid, host_id, app_id::text AS app_id, \
     release_id::text AS release_id, type, state, args, volumes, meta, exit_status, host_error, run_at, \
     restarts, number, created_at, updated_at";

/// How many of an app's newest jobs are listed. Active jobs are always included.
const MAX_LISTED: i64 = 1000;

/// The states of active jobs.
const IS_ACTIVE: &str = "state IN ('pending', 'starting', 'up', 'stopping')";

const SELECT_KEYS: &str = "SELECT uuid::text, octet_length(jobs::text)::bigint FROM jobs";

pub(crate) async fn keys_of_app(db: &impl Db, app: &AppId) -> Result<Keys> {
    let query = format!(
        "{SELECT_KEYS} WHERE uuid IN ( \
           SELECT uuid FROM jobs WHERE app_id = $1::text::uuid AND {IS_ACTIVE} UNION \
           (SELECT uuid FROM jobs WHERE app_id = $1::text::uuid ORDER BY created_at DESC LIMIT $2)) \
         ORDER BY created_at DESC"
    );
    all(db, &query, &[&app.as_str(), &MAX_LISTED], key_and_size).await
}

pub(crate) async fn active_keys(db: &impl Db, apps: AppFilter<'_>) -> Result<Keys> {
    let query = format!("{SELECT_KEYS} WHERE {IS_ACTIVE} AND {OF_APPS} ORDER BY updated_at DESC");
    uncached::all(db, &query, &[&apps], key_and_size).await
}

/// The jobs with these UUIDs, in that order.
pub(crate) async fn page(db: kit_pg::Client, uuids: Vec<String>) -> Result<Vec<Job>> {
    let query = format!("SELECT {COLUMNS} FROM {PAGE} JOIN jobs ON uuid = key ORDER BY position");
    all(&db, &query, &[&uuids], from_row).await
}

/// The active jobs with their states, for [`page_in_states`].
pub(crate) async fn active_states(
    db: &impl Db,
    apps: AppFilter<'_>,
) -> Result<Vec<((String, JobState), i64)>> {
    let query = format!(
        "SELECT uuid::text, octet_length(jobs::text)::bigint, state FROM jobs \
         WHERE {IS_ACTIVE} AND {OF_APPS} ORDER BY updated_at DESC"
    );
    let read = |row: &Row| Ok(((row.try_get(0)?, rows::parsed(row, "state")?), row.try_get(1)?));
    uncached::all(db, &query, &[&apps], read).await
}

/// These jobs in their earlier states, which match the formations of that time: a job's completion reduces the count.
pub(crate) async fn page_in_states(
    db: kit_pg::Client,
    keys: Vec<(String, JobState)>,
) -> Result<Vec<Job>> {
    let mut jobs = page(db, keys.iter().map(|(uuid, _)| uuid.clone()).collect()).await?;
    let states = std::collections::BTreeMap::from_iter(keys);
    for job in &mut jobs {
        job.state = job.uuid.as_ref().and_then(|uuid| states.get(uuid.as_str())).copied();
    }
    Ok(jobs)
}

/// Locks the jobs' apps without waiting, so that a batch cannot deadlock with their other changes. Returns whether it
/// got all locks.
pub(crate) async fn try_lock_apps(change: &Change<'_>, jobs: &[Job]) -> Result<bool> {
    let apps = jobs.iter().filter_map(|job| job.app.as_ref()).map(AppId::as_str);
    let apps = Vec::from_iter(std::collections::BTreeSet::from_iter(apps));
    let mode = if jobs.iter().any(|job| job.completed) { "UPDATE" } else { "KEY SHARE" };
    let query =
        format!("SELECT 1 FROM apps WHERE id = ANY($1::text[]::uuid[]) FOR {mode} SKIP LOCKED");
    Ok(uncached::query_rows(change.tx(), &query, &[&apps]).await?.len() == apps.len())
}

/// A job by its UUID, or by its id on a host.
pub(crate) async fn find(db: &impl Db, id: &str) -> Result<Job> {
    let uuid = parse_id(id).ok_or(Error::NotFound)?;
    let query = format!("SELECT {COLUMNS} FROM jobs WHERE uuid = $1::text::uuid");
    one(db, &query, &[&uuid.as_str()], from_row).await
}

/// The UUID in either form of a job's ID.
pub(crate) fn parse_id(id: &str) -> Option<JobUuid> {
    id.parse().ok().or_else(|| JobUuid::try_from(&id.parse::<JobId>().ok()?).ok())
}

/// App, release, type and meta of the first record are kept. Returns the body with its name and both times.
///
/// A new scheduler leader reports exits again. That keeps `updated_at`, which dates crashes and the last use of volumes.
/// The times differ within a batch, because they also order jobs and pair the volumes of one job.
pub(crate) async fn upsert(change: &Change<'_>, job: Job, uuid: &JobUuid) -> Result<Job> {
    let query = "INSERT INTO jobs (uuid, cluster_id, host_id, app_id, release_id, type, state, args, volumes, \
           meta, exit_status, host_error, run_at, restarts, created_at, updated_at) \
         VALUES ($1::text::uuid, $2, $3, $4::text::uuid, $5::text::uuid, $6, $7, $8, $9, $10, $11, $12, $13, $14, \
           statement_timestamp(), statement_timestamp()) \
         ON CONFLICT (uuid) DO UPDATE SET cluster_id = $2, host_id = $3, state = $7, args = $8, volumes = $9, \
           exit_status = $11, host_error = $12, run_at = $13, restarts = $14, \
           updated_at = CASE WHEN jobs.state = 'down' AND excluded.state = 'down' THEN jobs.updated_at \
             ELSE excluded.updated_at END \
         RETURNING number, created_at, updated_at";
    let required = |field: &str| Error::field(field, "must be an id");
    let app = rows::text_of(job.app.as_ref()).ok_or_else(|| required("app"))?;
    let release = rows::text_of(job.release.as_ref()).ok_or_else(|| required("release"))?;
    let state = job.state.ok_or_else(|| Error::field("state", "must be the job's state"))?.as_str();
    let (cluster, host) = (rows::text_of(job.id.as_ref()), rows::text_of(job.host_id.as_ref()));
    let run_at = job.run_at.map(|at| at.0);
    let args = JOB_ARGS.encrypt(change, &job.args)?;
    let (volumes, meta) = (Jsonb(&job.volumes), Jsonb(&job.meta));
    let values = params! {
        uuid.as_str(), cluster, host, app, release, job.process_type, state, args, volumes, meta,
        job.exit_status, job.host_error, run_at, job.restarts,
    };
    let row = single_row(change.tx(), query, values).await?;
    let created_at = rows::maybe_time(&row, "created_at")?;
    let number = match row.try_get("number")? {
        Some(number) => Some(number),
        None => job_names::assign(change, &job, uuid).await?,
    };
    let name = job_names::name(&job.process_type, number);
    Ok(Job { name, created_at, updated_at: rows::maybe_time(&row, "updated_at")?, ..job })
}

/// Whether a job that was up has been announced as down without an exit, as when its host is lost. That event gives up
/// its unique ID, so that the job's real exit is announced too.
pub(crate) async fn withdraw_loss(change: &Change<'_>, uuid: &JobUuid) -> Result<bool> {
    let query = "UPDATE events SET unique_id = NULL WHERE unique_id = $1::text || '|down' \
         AND data ->> 'exit_status' IS NULL AND data ->> 'host_error' IS NULL \
         AND EXISTS (SELECT 1 FROM events AS up WHERE up.unique_id = $1::text || '|up') RETURNING id";
    Ok(!super::query_rows(change.tx(), query, &[&uuid.as_str()]).await?.is_empty())
}

pub(super) fn from_row(row: &Row) -> Result<Job> {
    Ok(Job {
        name: job_names::name(row.try_get("type")?, row.try_get("number")?),
        id: rows::maybe(row, "cluster_id")?,
        uuid: Some(rows::parsed(row, "uuid")?),
        host_id: rows::maybe(row, "host_id")?,
        app: Some(rows::parsed(row, "app_id")?),
        release: Some(rows::parsed(row, "release_id")?),
        process_type: rows::text(row, "type")?,
        state: rows::maybe(row, "state")?,
        args: JOB_ARGS.json(row)?,
        volumes: rows::json(row, "volumes")?,
        meta: rows::json(row, "meta")?,
        exit_status: row.try_get("exit_status")?,
        completed: false,
        host_error: row.try_get("host_error")?,
        run_at: rows::maybe_time(row, "run_at")?,
        restarts: row.try_get("restarts")?,
        created_at: rows::maybe_time(row, "created_at")?,
        updated_at: rows::maybe_time(row, "updated_at")?,
    })
}

/// Whether a job of the process type runs on a host that is not in `hosts`.
pub(crate) async fn runs_elsewhere(
    db: &impl Db,
    app: &App,
    kind: &str,
    hosts: &[String],
) -> Result<bool> {
    let query = "SELECT 1 FROM jobs WHERE app_id = $1::text::uuid AND type = $2 \
         AND state IN ('starting', 'up') AND host_id <> ALL($3::text[]) LIMIT 1";
    uncached::exists(db, query, &[&apps::id(app)?.as_str(), &kind, &hosts]).await
}

/// The host of the app's newest job that has this metadata key.
pub(crate) async fn last_host_with_meta(
    db: &impl Db,
    app: &AppId,
    key: &str,
) -> Result<Option<HostId>> {
    let query = "SELECT host_id FROM jobs WHERE app_id = $1::text::uuid AND meta ->> $2::text IS NOT NULL \
         ORDER BY created_at DESC LIMIT 1";
    let found = uncached::query_rows(db, query, &[&app.as_str(), &key]).await?;
    let host = found.first().map(|row| rows::text(row, "host_id")).transpose()?;
    Ok(host.and_then(|host| host.parse().ok()))
}

pub(crate) async fn count_running(db: &impl Db, app: &App, kind: &str) -> Result<u32> {
    let query = "SELECT count(*) FROM jobs WHERE app_id = $1::text::uuid AND type = $2 \
         AND state IN ('starting', 'up')";
    let count: i64 = single_row(db, query, &[&apps::id(app)?.as_str(), &kind]).await?.try_get(0)?;
    Ok(u32::try_from(count).unwrap_or(u32::MAX))
}

/// Whether a healthy job of the process type is up, or a request to `service` would start one.
pub(crate) async fn can_serve(
    db: &impl Db,
    app: &AppId,
    kind: &str,
    service: &str,
) -> Result<bool> {
    let query = "SELECT EXISTS (SELECT 1 FROM jobs WHERE app_id = $1::text::uuid AND type = $2 AND state = 'up' \
           AND NOT starts_with(coalesce(host_error, ''), $4)) \
         OR EXISTS (SELECT 1 FROM scaling_policies WHERE app_id = $1::text::uuid AND type = $2 AND sleeping \
           AND $3 = ANY(held_services))";
    let values = params! { app.as_str(), kind, service, controller_api::UNHEALTHY_PREFIX };
    super::scalar(db, query, values).await
}

/// Jobs of a release in these states, by type and state.
pub(crate) async fn count_in_states(
    db: &impl Db,
    app: &AppId,
    release: &Release,
    states: &[&str],
) -> Result<Vec<(String, String, u32)>> {
    let query = "SELECT type, state, count(*) AS count FROM jobs \
         WHERE release_id = $2::text::uuid AND app_id = $1::text::uuid AND type <> '' \
         AND state = ANY($3) GROUP BY type, state";
    let id = rows::text_of(release.id.as_ref()).unwrap_or_default();
    let found = uncached::query_rows(db, query, &[&app.as_str(), &id, &states]).await?;
    let counted = |row| {
        let count: i64 = Row::try_get(row, "count")?;
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        Ok((rows::text(row, "type")?, rows::text(row, "state")?, count))
    };
    found.iter().map(counted).collect()
}

/// A job's state, and what its events show of its past.
pub(crate) struct JobHistory {
    pub(crate) uuid: String,
    pub(crate) process_type: String,
    pub(crate) state: JobState,
    pub(crate) exit_status: Option<i32>,
    pub(crate) host_error: Option<String>,
    /// Seconds from `up` to the last update.
    pub(crate) up_for: Option<f64>,
    /// Seconds from `starting` to the last update.
    pub(crate) ran_for: Option<f64>,
    pub(crate) stop_requested: bool,
}

/// The release's formation jobs that are active or have an event after `event`.
pub(crate) async fn history(
    db: &impl Db,
    app: &AppId,
    release: &Release,
    event: i64,
) -> Result<Vec<JobHistory>> {
    let query = "SELECT uuid::text AS uuid, type, state, exit_status, host_error, \
           extract(epoch FROM updated_at - (SELECT created_at FROM events \
             WHERE unique_id = uuid::text || '|up'))::float8 AS up_for, \
           extract(epoch FROM updated_at - (SELECT created_at FROM events \
             WHERE unique_id = uuid::text || '|starting'))::float8 AS ran_for, \
           EXISTS (SELECT 1 FROM events WHERE unique_id = uuid::text || '|stopping') AS told \
         FROM jobs WHERE release_id = $2::text::uuid AND app_id = $1::text::uuid AND type <> '' \
           AND uuid IN (SELECT uuid FROM jobs WHERE release_id = $2::text::uuid \
               AND state IN ('pending', 'blocked', 'starting', 'up', 'stopping') \
             UNION SELECT object_id::uuid FROM events \
               WHERE app_id = $1::text::uuid AND id > $3 AND object_type = 'job')";
    let id = rows::text_of(release.id.as_ref()).unwrap_or_default();
    all(db, query, &[&app.as_str(), &id, &event], history_from_row).await
}

fn history_from_row(row: &Row) -> Result<JobHistory> {
    Ok(JobHistory {
        uuid: rows::text(row, "uuid")?,
        process_type: rows::text(row, "type")?,
        state: rows::parsed(row, "state")?,
        exit_status: row.try_get("exit_status")?,
        host_error: row.try_get("host_error")?,
        up_for: row.try_get("up_for")?,
        ran_for: row.try_get("ran_for")?,
        stop_requested: row.try_get("told")?,
    })
}

/// The UUIDs of the release's formation jobs that are on a host.
pub(crate) async fn running_uuids(db: &impl Db, app: &AppId, release: &str) -> Result<Vec<String>> {
    let query = "SELECT uuid::text AS uuid FROM jobs WHERE app_id = $1::text::uuid \
         AND release_id = $2::text::uuid AND type <> '' AND state IN ('starting', 'up', 'stopping')";
    all(db, query, &[&app.as_str(), &release], |row| rows::text(row, "uuid")).await
}

/// Waits for transactions that have locked the current token.
pub(crate) async fn next_fencing_token(db: &impl Db) -> Result<i64> {
    scalar(db, "UPDATE scheduler_turn SET turn = turn + 1 RETURNING turn", &[]).await
}

pub async fn lock_fencing_token(change: &Change<'_>) -> Result<i64> {
    let query = format!("SELECT turn, {LIMIT_IDLE_TIME} FROM scheduler_turn FOR SHARE");
    scalar(change.tx(), &query, &[]).await
}
