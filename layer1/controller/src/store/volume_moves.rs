//! Queries of the moves of volumes, and of the volumes' part in them.

use std::time::Duration;

use controller_api::{Job, META_VOLUME_ORIGIN, MoveStep, MovedVolume, Volume, VolumeMove};
use kit_ids::{AppId, HostId, OperationId, VolumeId};
use kit_pg::{Json as Jsonb, Row};

use super::change::Change;
use super::{Db, all, execute, exists, first, jobs, one, rows, scalar, uncached, volumes};
use crate::error::Result;

const COLUMNS: &str = "id::text AS id, app_id::text AS app_id, source, target, volumes, step, note, error, \
     created_at, finished_at";

/// For the queue: the task is a deployment that waits, because a move has stopped the jobs of its app.
pub(super) const DELAYS_DEPLOYMENT: &str = "EXISTS (SELECT 1 FROM volume_moves AS moves \
     JOIN deployments ON moves.apps @> ARRAY[deployments.app_id] \
     WHERE moves.finished_at IS NULL AND moves.step IN ('stop', 'sync', 'switch') \
       AND deployments.finished_at IS NULL AND deployments.id::text = task ->> 'id')";

/// A move with what only the worker needs.
#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) report: VolumeMove,
    /// The apps whose jobs may use the volumes.
    pub(crate) apps: Vec<AppId>,
    /// The time since the step began.
    pub(crate) elapsed: Duration,
    /// For how long the step's attempts have found a host unavailable.
    pub(crate) unavailable_for: Duration,
    pub(crate) has_stopped_jobs: bool,
    pub(crate) is_cancelled: bool,
}

fn from_row(row: &Row) -> Result<VolumeMove> {
    Ok(VolumeMove {
        id: rows::parsed(row, "id")?,
        app: rows::parsed(row, "app_id")?,
        from: rows::parsed(row, "source")?,
        to: rows::parsed(row, "target")?,
        volumes: rows::json(row, "volumes")?,
        step: rows::parsed(row, "step")?,
        note: row.try_get("note")?,
        error: row.try_get("error")?,
        created_at: rows::time(row, "created_at")?,
        finished_at: rows::maybe_time(row, "finished_at")?,
    })
}

/// The newest moves that concern an app, the newest first.
pub(crate) async fn of_app(db: &impl Db, app: &AppId) -> Result<Vec<VolumeMove>> {
    let query = format!(
        "SELECT {COLUMNS} FROM volume_moves WHERE apps @> ARRAY[$1::text::uuid] ORDER BY created_at DESC LIMIT 100"
    );
    all(db, &query, &[&app.as_str()], from_row).await
}

pub(crate) async fn find(db: &impl Db, id: &OperationId) -> Result<Stored> {
    let query = format!(
        "SELECT {COLUMNS}, apps::text[] AS apps, has_stopped_jobs, is_cancelled, \
           extract(epoch FROM now() - step_at)::float8 AS elapsed, \
           coalesce(extract(epoch FROM now() - unavailable_at), 0)::float8 AS unavailable_for \
         FROM volume_moves WHERE id = $1::text::uuid"
    );
    one(db, &query, &[&id.as_str()], |row| {
        let duration = |seconds: f64| Duration::try_from_secs_f64(seconds).unwrap_or_default();
        let apps: Vec<String> = row.try_get("apps")?;
        Ok(Stored {
            report: from_row(row)?,
            apps: apps.iter().map(|app| rows::parse("apps", app)).collect::<Result<_>>()?,
            elapsed: duration(row.try_get("elapsed")?),
            unavailable_for: duration(row.try_get("unavailable_for")?),
            has_stopped_jobs: row.try_get("has_stopped_jobs")?,
            is_cancelled: row.try_get("is_cancelled")?,
        })
    })
    .await
}

/// Serializes the changes of all moves, of which there are few.
pub(crate) async fn lock(change: &Change<'_>) -> Result<()> {
    let query = "SELECT pg_advisory_xact_lock(hashtextextended('volume moves', 0))";
    execute(change.tx(), query, &[]).await
}

/// The number of moves that occupy a worker. An undo may wait for a host that never returns.
pub(crate) async fn count_active(db: &impl Db) -> Result<i64> {
    let query = "SELECT count(*) FROM volume_moves WHERE finished_at IS NULL AND step <> 'undo'";
    scalar(db, query, &[]).await
}

pub(crate) async fn insert(
    change: &Change<'_>,
    (app, apps): (&AppId, &[AppId]),
    (from, to): (&HostId, &HostId),
    moved: &[MovedVolume],
) -> Result<VolumeMove> {
    let query = format!(
        "INSERT INTO volume_moves (app_id, apps, source, target, volumes) \
         VALUES ($1::text::uuid, $2::text[]::uuid[], $3, $4, $5) RETURNING {COLUMNS}"
    );
    let (apps, moved) = (rows::texts(apps), Jsonb(moved));
    let values = params! { app.as_str(), apps, from.as_str(), to.as_str(), moved };
    let report = one(change.tx(), &query, values, from_row).await?;
    let query = "UPDATE volumes SET move_target = $2 WHERE id = ANY($1::text[]::uuid[])";
    uncached::execute(change.tx(), query, &[&source_ids(&report), &to.as_str()]).await?;
    Ok(report)
}

pub(crate) async fn cancel(change: &Change<'_>, id: &OperationId) -> Result<()> {
    let query = "UPDATE volume_moves SET is_cancelled = true WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&id.as_str()]).await
}

/// Records an attempt after which the step continues.
pub(crate) async fn set_waiting(
    change: &Change<'_>,
    id: &OperationId,
    note: Option<&str>,
    is_unavailable: bool,
) -> Result<()> {
    let query = "UPDATE volume_moves SET note = $2, \
         unavailable_at = CASE WHEN $3 THEN coalesce(unavailable_at, now()) END WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&id.as_str(), &note, &is_unavailable]).await
}

/// Begins a step, or records the result. An earlier error is kept.
pub(crate) async fn set_step(
    change: &Change<'_>,
    id: &OperationId,
    step: MoveStep,
    (note, error): (Option<&str>, Option<&str>),
) -> Result<()> {
    let query = "UPDATE volume_moves SET step = $2, step_at = now(), unavailable_at = NULL, note = $3, \
         error = coalesce(error, $4), finished_at = CASE WHEN $2::text IN ('done', 'failed', 'cancelled') THEN now() END \
         WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&id.as_str(), &step.as_str(), &note, &error]).await
}

fn source_ids(report: &VolumeMove) -> Vec<&str> {
    report.volumes.iter().map(|it| it.source.as_str()).collect()
}

fn copy_ids(report: &VolumeMove) -> Vec<&str> {
    report.volumes.iter().map(|it| it.copy.as_str()).collect()
}

/// The records of the sources and, after the switch, of the copies. In a transaction they stay locked.
pub(crate) async fn lock_volumes(db: &impl Db, report: &VolumeMove) -> Result<Vec<Volume>> {
    let query = format!(
        "SELECT {} FROM volumes WHERE id = ANY($1::text[]::uuid[]) AND app_id IS NOT NULL ORDER BY id FOR UPDATE",
        volumes::COLUMNS
    );
    let ids = [source_ids(report), copy_ids(report)].concat();
    uncached::all(db, &query, &[&ids], volumes::from_row).await
}

/// A table for joins: the sources in `$1` and their copies in `$2`.
const PAIRS: &str = "unnest($1::text[]::uuid[], $2::text[]::uuid[]) AS pairs (source, copy_id)";

/// Records that the hosts may seal the sources from now on.
pub(crate) async fn seal(change: &Change<'_>, report: &VolumeMove) -> Result<()> {
    let query = format!("UPDATE volumes SET sealed_for = copy_id FROM {PAIRS} WHERE id = source");
    execute(change.tx(), &query, &[&source_ids(report), &copy_ids(report)]).await
}

/// Replaces the sources by their copies, and keeps them as removed volumes. A copy takes over the time of the last
/// use, which decides which volume the next job gets.
pub(crate) async fn switch(change: &Change<'_>, report: &VolumeMove) -> Result<()> {
    let (sources, copies) = (source_ids(report), copy_ids(report));
    let query = "UPDATE volumes SET decommissioned_at = now(), kept_until = now() + make_interval(days => $2) \
         WHERE id = ANY($1::text[]::uuid[])";
    uncached::execute(change.tx(), query, &[&sources, &volumes::KEPT_DAYS]).await?;
    let query = format!(
        "INSERT INTO volumes (id, host_id, type, state, app_id, release_id, job_id, job_type, path, size, name, \
           created_at, updated_at, meta) \
         SELECT copy_id, $3::text, type, state, app_id, release_id, job_id, job_type, path, size, name, \
           created_at, updated_at, jsonb_build_object('{META_VOLUME_ORIGIN}', id) || meta \
         FROM volumes JOIN {PAIRS} ON id = source"
    );
    execute(change.tx(), &query, &[&sources, &copies, &report.to.as_str()]).await
}

/// Leaves the copies to the scheduler, which destroys them once their host responds.
pub(crate) async fn abandon_copies(change: &Change<'_>, report: &VolumeMove) -> Result<()> {
    let query = "INSERT INTO volumes (id, host_id, type, state, decommissioned_at, kept_until) \
         SELECT unnest($1::text[]::uuid[]), $2::text, 'data', 'created', now(), now()";
    execute(change.tx(), query, &[&copy_ids(report), &report.to.as_str()]).await
}

/// Records that a volume is not part of a move, and that its host has not sealed it.
pub(crate) async fn release(change: &Change<'_>, id: &VolumeId) -> Result<()> {
    let query =
        "UPDATE volumes SET move_target = NULL, sealed_for = NULL WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&id.as_str()]).await
}

/// Records the jobs that use the sources as stopping, so that the scheduler stops them. Returns those that were not yet.
pub(crate) async fn stop_jobs(change: &Change<'_>, report: &VolumeMove) -> Result<Vec<Job>> {
    let query = format!(
        "UPDATE jobs SET state = 'stopping', updated_at = now() \
         WHERE state IN ('starting', 'up') AND host_id = $1 AND volumes ?| $2::text[] RETURNING {}",
        jobs::COLUMNS
    );
    let (host, sources) = (report.from.as_str(), source_ids(report));
    let stopping = all(change.tx(), &query, &[&host, &sources], jobs::from_row).await?;
    if stopping.iter().any(|job| !job.process_type.is_empty()) {
        let query = "UPDATE volume_moves SET has_stopped_jobs = true WHERE id = $1::text::uuid";
        execute(change.tx(), query, &[&report.id.as_str()]).await?;
    }
    Ok(stopping)
}

/// Whether a job is up with one of the copies.
pub(crate) async fn has_started(db: &impl Db, report: &VolumeMove) -> Result<bool> {
    let query =
        "SELECT 1 FROM jobs WHERE state = 'up' AND host_id = $1 AND volumes ?| $2::text[] LIMIT 1";
    exists(db, query, &[&report.to.as_str(), &copy_ids(report)]).await
}

/// The host of another copy of a volume that jobs can get. All copies have the same origin, however many moves lie
/// between them. For a volume that is not sealed, only a copy under the same name in the same app counts.
pub(crate) async fn host_of_live_copy(db: &impl Db, volume: &Volume) -> Result<Option<String>> {
    let query = format!(
        "SELECT host_id FROM volumes \
         WHERE id::text <> $1 AND decommissioned_at IS NULL AND state <> 'destroyed' \
           AND (id::text = $2 OR coalesce(meta ->> '{META_VOLUME_ORIGIN}', id::text) = $3) \
           AND ($2 IS NOT NULL OR (app_id, job_type, path, name) = ( \
             SELECT app_id, job_type, path, name FROM volumes WHERE id::text = $1)) LIMIT 1"
    );
    let (id, copy) = (rows::text_of(volume.id.as_ref()), rows::text_of(volume.sealed_for.as_ref()));
    let origin = volume.origin();
    first(db, &query, &[&id, &copy, &origin], |row| rows::text(row, "host_id")).await
}

/// Restores the volumes of the other jobs that were removed together with the last copy of a restored volume. Nothing
/// else could restore them without that copy.
pub(crate) async fn restore_siblings(
    change: &Change<'_>,
    app: &AppId,
    restored: &[Volume],
) -> Result<Vec<Volume>> {
    let is_copy = format!("coalesce(meta ->> '{META_VOLUME_ORIGIN}', id::text) = ANY($2::text[])");
    let query = format!(
        "UPDATE volumes SET decommissioned_at = NULL, kept_until = NULL \
         WHERE state <> 'destroyed' AND NOT ({is_copy}) AND (app_id, job_type, path, name, kept_until) = ( \
           SELECT app_id, job_type, path, name, kept_until FROM volumes \
           WHERE app_id = $1::text::uuid AND {is_copy} AND name = '' AND sealed_for IS NULL AND kept_until > now() \
             AND (job_type, path) IN (SELECT job_type, path FROM volumes WHERE id = ANY($3::text[]::uuid[])) \
           ORDER BY kept_until DESC LIMIT 1) \
         RETURNING {}",
        volumes::COLUMNS
    );
    let origins: Vec<&str> = restored.iter().filter_map(Volume::origin).collect();
    let ids: Vec<&str> = restored.iter().filter_map(|it| Some(it.id.as_ref()?.as_str())).collect();
    uncached::all(change.tx(), &query, &[&app.as_str(), &origins, &ids], volumes::from_row).await
}
