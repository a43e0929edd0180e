//! The settings and the state of the metrics push.

use std::time::Duration;

use controller_api::{MetricsPush, MetricsPushSettings};

use super::change::Change;
use super::encryption::columns::METRICS_PUSH;
use super::{Db, execute, first, rows};
use crate::error::Result;

/// One push, which this controller has claimed.
#[derive(Debug)]
pub(crate) struct Round {
    pub(crate) id: String,
    /// Whether it follows this controller's last round, with the same settings.
    pub(crate) continues: bool,
    pub(crate) settings: MetricsPushSettings,
}

pub(crate) async fn find(db: &impl Db) -> Result<Option<MetricsPush>> {
    let query =
        "SELECT settings, pushed_at, points, failures, last_error, last_error_at FROM metrics_push";
    first(db, query, &[], |row| {
        let settings: MetricsPushSettings = METRICS_PUSH.json(row)?;
        let url = settings.url.parse::<kit_egress::Url>();
        Ok(MetricsPush {
            url: url.map(|url| url.to_string()).unwrap_or_default(),
            header_names: settings.headers.into_keys().collect(),
            temporality: settings.temporality,
            interval_seconds: settings.interval_seconds,
            pushed_at: rows::maybe_time(row, "pushed_at")?,
            points: row.try_get::<_, i64>("points")?.unsigned_abs(),
            failures: row.try_get::<_, i64>("failures")?.unsigned_abs(),
            last_error: row.try_get("last_error")?,
            last_error_at: rows::maybe_time(row, "last_error_at")?,
        })
    })
    .await
}

/// Replaces the settings and resets the state.
pub(crate) async fn set(change: &Change<'_>, settings: &MetricsPushSettings) -> Result<()> {
    let query = "INSERT INTO metrics_push (settings) VALUES ($1) ON CONFLICT (singleton) DO UPDATE SET \
         settings = $1, round = DEFAULT, due_at = DEFAULT, claimed_until = DEFAULT, pushed_at = NULL, \
         points = 0, failures = 0, last_error = NULL, last_error_at = NULL";
    execute(change.tx(), query, &[&METRICS_PUSH.encrypt(change, settings)?]).await
}

/// Returns whether there was a push.
pub(crate) async fn delete(change: &Change<'_>) -> Result<bool> {
    Ok(change.tx().execute("DELETE FROM metrics_push", &[]).await? > 0)
}

/// Claims a push that is due, if the last round was `previous` or its claim has expired. The new claim lasts until
/// `grace` after the next push is due.
pub(crate) async fn claim(db: &impl Db, previous: &str, grace: Duration) -> Result<Option<Round>> {
    let query = "WITH due AS (SELECT round::text = $1 AS continues, \
             now() + make_interval(secs => (settings ->> 'interval_seconds')::float8) AS next \
           FROM metrics_push WHERE due_at <= now() AND (round::text = $1 OR claimed_until <= now()) \
           FOR UPDATE SKIP LOCKED) \
         UPDATE metrics_push SET round = DEFAULT, due_at = next, claimed_until = next + make_interval(secs => $2) \
         FROM due RETURNING round::text AS round, continues, settings";
    first(db, query, params! { previous, grace.as_secs_f64() }, |row| {
        Ok(Round {
            id: rows::text(row, "round")?,
            continues: row.try_get("continues")?,
            settings: METRICS_PUSH.json(row)?,
        })
    })
    .await
}

pub(crate) async fn record_success(db: &impl Db, round: &str, points: usize) -> Result<()> {
    let query = "UPDATE metrics_push SET pushed_at = now(), points = $2, failures = 0 WHERE round::text = $1";
    execute(db, query, params! { round, i64::try_from(points).unwrap_or(i64::MAX) }).await
}

/// The next push waits for at least `pause`.
pub(crate) async fn record_failure(
    db: &impl Db,
    round: &str,
    error: &str,
    pause: Duration,
) -> Result<()> {
    let query = "UPDATE metrics_push SET failures = failures + 1, last_error = $2, last_error_at = now(), \
           due_at = greatest(due_at, now() + make_interval(secs => $3)), \
           claimed_until = greatest(due_at, now() + make_interval(secs => $3)) + (claimed_until - due_at) \
         WHERE round::text = $1";
    execute(db, query, params! { round, error, pause.as_secs_f64() }).await
}
