//! Queries of runs, and the claims of workers on them.

use std::time::Duration;

use controller_api::{Concurrency, NewJob, Run, RunState};
use kit_clock::Wall;
use kit_ids::AppId;
use kit_pg::Row;

use super::alerts::{maybe_wall, wall};
use super::change::Change;
use super::encryption::columns::{RUN_COMMAND, RUN_OUTPUT, RUN_REQUEST};
use super::encryption::keys::ActiveKey;
use super::old_formats::StoredJob;
use super::schedules::{resolve, time};
use super::{Db, all, execute, exists, first, one, rows, scalar, uncached};
use crate::error::Result;

const COLUMNS: &str = "id::text AS id, schedule_id::text AS schedule_id, command, state, due_at, attempt, retries, \
     job_id, release_id::text AS release_id, exit_status, started_at, error, created_at, finished_at";
/// The runs of the app `$1` and the schedule `$2`, or those without a schedule if that is null.
const OF_SCHEDULE: &str =
    "app_id = $1::text::uuid AND schedule_id IS NOT DISTINCT FROM $2::text::uuid";
const IS_EARLIER: &str = "schedule_id = $1::text::uuid AND position < $2 AND finished_at IS NULL";
/// How many runs are kept of each schedule, and of an app's other runs. It is also the length of a listing.
const KEPT: i64 = 100;

/// A run to insert.
#[derive(Clone, Debug)]
pub(crate) struct Order {
    pub(crate) app: AppId,
    pub(crate) schedule: Option<String>,
    pub(crate) due_at: Option<Wall>,
    pub(crate) command: String,
    /// Without a release, the app's current one runs `command`.
    pub(crate) request: NewJob,
    pub(crate) policy: Concurrency,
    pub(crate) retries: u32,
    pub(crate) start_by: Wall,
    /// Why it is missed from the start.
    pub(crate) missed: Option<String>,
}

/// An active run that this worker has claimed. [`save`] stores its changes.
#[derive(Debug)]
pub(crate) struct Claimed {
    pub(crate) run: Run,
    pub(crate) app: AppId,
    pub(crate) request: NewJob,
    pub(crate) policy: Concurrency,
    /// The time of the claim.
    pub(crate) now: Wall,
    pub(crate) created_at: Wall,
    pub(crate) not_before: Wall,
    pub(crate) start_by: Wall,
    pub(crate) sent_at: Option<Wall>,
    /// Whether the host is known to have the job.
    pub(crate) is_accepted: bool,
    pub(crate) canceled_at: Option<Wall>,
    /// Whether a later run canceled it.
    pub(crate) is_replaced: bool,
    /// Replaces the stored output.
    pub(crate) output: Option<String>,
    position: i64,
    claim: i64,
}

/// Returns `None` if the due time already has a run.
pub(crate) async fn insert(change: &Change<'_>, order: &Order) -> Result<Option<Run>> {
    let query = format!(
        "INSERT INTO runs (app_id, schedule_id, due_at, command, request, policy, retries, start_by, error, state, \
           finished_at) \
         VALUES ($1::text::uuid, $2::text::uuid, $3, $4, $5, $6, $7::int8, $8, $9::text, \
           CASE WHEN $9::text IS NULL THEN 'pending' ELSE 'missed' END, CASE WHEN $9::text IS NOT NULL THEN now() END) \
         ON CONFLICT DO NOTHING RETURNING {COLUMNS}"
    );
    let command = match RUN_COMMAND.is_secret_for(&order.command) {
        true => RUN_COMMAND.encrypt_text(change, &order.command)?,
        false => order.command.clone(),
    };
    let request = RUN_REQUEST.encrypt(change, &order.request)?;
    let values = params! {
        order.app.as_str(), order.schedule, order.due_at.map(time), command, request,
        order.policy.as_str(), i64::from(order.retries), time(order.start_by), order.missed,
    };
    first(change.tx(), &query, values, from_row).await
}

/// Deletes the finished runs that are not among the newest.
pub(crate) async fn trim(change: &Change<'_>, app: &AppId, schedule: Option<&str>) -> Result<()> {
    let query = format!(
        "DELETE FROM runs WHERE finished_at IS NOT NULL AND id IN \
           (SELECT id FROM runs WHERE {OF_SCHEDULE} ORDER BY position DESC OFFSET $3)"
    );
    execute(change.tx(), &query, params! { app.as_str(), schedule, KEPT }).await
}

pub(crate) async fn count_active(
    db: &impl Db,
    app: &AppId,
    schedule: Option<&str>,
) -> Result<usize> {
    let query = format!("SELECT count(*) FROM runs WHERE {OF_SCHEDULE} AND finished_at IS NULL");
    let count: i64 = scalar(db, &query, params! { app.as_str(), schedule }).await?;
    Ok(usize::try_from(count).unwrap_or(usize::MAX))
}

/// The newest runs of the app or of one schedule, and all active ones, newest first.
pub(crate) async fn list(db: &impl Db, app: &AppId, schedule: Option<&str>) -> Result<Vec<Run>> {
    let selected = "app_id = $1::text::uuid AND ($2::text IS NULL OR schedule_id = $2::text::uuid)";
    let query = format!(
        "SELECT {COLUMNS} FROM runs WHERE {selected} AND (finished_at IS NULL OR id IN \
           (SELECT id FROM runs WHERE {selected} ORDER BY position DESC LIMIT $3)) ORDER BY position DESC"
    );
    uncached::all(db, &query, params! { app.as_str(), schedule, KEPT }, from_row).await
}

/// The newest run of each of the app's schedules.
pub(crate) async fn last_of_schedules(db: &impl Db, app: &AppId) -> Result<Vec<Run>> {
    let query = format!(
        "SELECT {COLUMNS} FROM runs WHERE app_id = $1::text::uuid AND position IN (SELECT max(position) FROM runs \
           WHERE app_id = $1::text::uuid AND schedule_id IS NOT NULL GROUP BY schedule_id)"
    );
    all(db, &query, &[&app.as_str()], from_row).await
}

/// A run and its stored output.
pub(crate) async fn find(db: &impl Db, app: &AppId, reference: &str) -> Result<(Run, String)> {
    let id = resolve(db, "runs", app, reference).await?;
    let query = format!("SELECT {COLUMNS}, output FROM runs WHERE id = $1::text::uuid");
    one(db, &query, &[&id], |row| Ok((from_row(row)?, RUN_OUTPUT.text(row)?))).await
}

/// Returns false if the run has finished.
pub(crate) async fn cancel(change: &Change<'_>, id: &str) -> Result<bool> {
    let query = "UPDATE runs SET canceled_at = coalesce(canceled_at, now()), is_replaced = false \
         WHERE id = $1::text::uuid AND finished_at IS NULL RETURNING 1";
    exists(change.tx(), query, &[&id]).await
}

/// Claims the run whose check is most overdue. No other worker checks it for `lease`, and the previous claim becomes
/// invalid.
pub(crate) async fn claim(db: &impl Db, lease: Duration) -> Result<Option<Claimed>> {
    let query = format!(
        "UPDATE runs SET claim = claim + 1, check_at = now() + make_interval(secs => $1) WHERE id = \
           (SELECT id FROM runs WHERE finished_at IS NULL AND check_at <= now() ORDER BY check_at LIMIT 1 \
            FOR NO KEY UPDATE SKIP LOCKED) \
         RETURNING {COLUMNS}, app_id::text AS app_id, request, policy, now() AS now, not_before, start_by, sent_at, \
           is_accepted, canceled_at, is_replaced, position, claim"
    );
    let read = |row: &Row| {
        Ok(Claimed {
            run: from_row(row)?,
            app: rows::parsed(row, "app_id")?,
            request: RUN_REQUEST.json::<StoredJob>(row)?.0,
            policy: rows::parsed(row, "policy")?,
            now: wall(row, "now")?,
            created_at: wall(row, "created_at")?,
            not_before: wall(row, "not_before")?,
            start_by: wall(row, "start_by")?,
            sent_at: maybe_wall(row, "sent_at")?,
            is_accepted: row.try_get("is_accepted")?,
            canceled_at: maybe_wall(row, "canceled_at")?,
            is_replaced: row.try_get("is_replaced")?,
            output: None,
            position: row.try_get("position")?,
            claim: row.try_get("claim")?,
        })
    };
    first(db, &query, &[&lease.as_secs_f64()], read).await
}

/// Stores the run, to be checked again after `delay`. Returns false if the claim is no longer valid.
pub(crate) async fn save(db: &impl Db, claimed: &Claimed, delay: Duration) -> Result<bool> {
    let query = "UPDATE runs SET check_at = now() + make_interval(secs => $3), checked_at = $4, state = $5, \
           attempt = $6::int8, not_before = $7, start_by = $8, job_id = $9, release_id = $10::text::uuid, \
           sent_at = $11, is_accepted = $12, started_at = $13, exit_status = $14, error = $15, \
           output = coalesce(encrypted_with($16::text, $18), output), finished_at = CASE WHEN $17 THEN now() END, \
           request = CASE WHEN $17 THEN '{}' ELSE request END \
         WHERE id = $1::text::uuid AND claim = $2 AND finished_at IS NULL RETURNING 1";
    let run = &claimed.run;
    // PostgreSQL's texts cannot contain NUL.
    let [error, output] = [&run.error, &claimed.output]
        .map(|text| text.as_ref().map(|it| it.replace('\0', "\u{fffd}")));
    let key = ActiveKey::read(db).await?;
    let output = output.map(|text| RUN_OUTPUT.encrypt_text(&key, &text)).transpose()?;
    let (job, release) = (rows::text_of(run.job.as_ref()), rows::text_of(run.release.as_ref()));
    let values = params! {
        run.id, claimed.claim, delay.as_secs_f64(), time(claimed.now), run.state.as_str(), i64::from(run.attempt),
        time(claimed.not_before), time(claimed.start_by), job, release, claimed.sent_at.map(time),
        claimed.is_accepted, run.started_at.map(|at| at.0), run.exit_status, error, output, run.state.is_finished(),
        key.id,
    };
    exists(db, query, values).await
}

/// The active runs of the same schedule that were created before this one, with the time of their last check.
pub(crate) async fn earlier(db: &impl Db, claimed: &Claimed) -> Result<Vec<(Run, Wall)>> {
    let query =
        format!("SELECT {COLUMNS}, checked_at FROM runs WHERE {IS_EARLIER} ORDER BY position");
    let read = |row: &Row| Ok((from_row(row)?, wall(row, "checked_at")?));
    all(db, &query, params! { claimed.run.schedule, claimed.position }, read).await
}

pub(crate) async fn replace_earlier(db: &impl Db, claimed: &Claimed) -> Result<()> {
    let query = format!(
        "UPDATE runs SET canceled_at = now(), is_replaced = true WHERE {IS_EARLIER} AND canceled_at IS NULL"
    );
    execute(db, &query, params! { claimed.run.schedule, claimed.position }).await
}

fn from_row(row: &Row) -> Result<Run> {
    let count = |column| row.try_get(column).map(i32::unsigned_abs);
    Ok(Run {
        id: rows::text(row, "id")?,
        schedule: row.try_get("schedule_id")?,
        command: RUN_COMMAND.text(row)?,
        state: rows::parsed::<RunState>(row, "state")?,
        due_at: rows::maybe_time(row, "due_at")?,
        attempt: count("attempt")?,
        job: rows::maybe(row, "job_id")?,
        release: rows::maybe(row, "release_id")?,
        exit_status: row.try_get("exit_status")?,
        started_at: rows::maybe_time(row, "started_at")?,
        retries: count("retries")?,
        error: row.try_get("error")?,
        created_at: rows::time(row, "created_at")?,
        finished_at: rows::maybe_time(row, "finished_at")?,
    })
}
