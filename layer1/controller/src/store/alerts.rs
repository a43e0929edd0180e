//! Queries of the states of alerts, and of the rounds in which workers evaluate them.

use std::time::{Duration, SystemTime};

use alerting::{Key, Kind, Problem, State, States};
use controller_api::Alert;
use kit_clock::Wall;
use kit_pg::Row;

use super::change::Change;
use super::{Db, all, execute, exists, first, one, rows, uncached};
use crate::error::Result;

const SELECT: &str = "SELECT kind, app_id::text AS app_id, apps.name AS app, subject, summary, cause, command, \
     occurrence, since, is_firing, good_since FROM alerts LEFT JOIN apps ON apps.id = app_id";
/// The table `watched`: for each app, the app of each team's server that it has a database on. The app's channels get
/// that server's alerts.
pub(super) const WATCHED: &str = "(SELECT link.app_id AS user_id, server.id AS server_id FROM app_resources AS link \
     JOIN resources ON resources.id = link.resource_id AND resources.deleted_at IS NULL \
     JOIN apps AS server ON server.name = resources.server AND server.deleted_at IS NULL) AS watched";
const IS_KEY: &str = "kind = $1 AND app_id IS NOT DISTINCT FROM $2::text::uuid AND subject = $3";

/// Starts a round unless one started within `interval`, and returns the database's time.
pub(crate) async fn start_round(db: &impl Db, interval: Duration) -> Result<Option<Wall>> {
    // A start in the future means that the database's clock was set back.
    let query = "UPDATE alert_rounds SET started_at = now(), stored_at = least(stored_at, now() - interval '1 ms') \
         WHERE started_at NOT BETWEEN now() - make_interval(secs => $1) AND now() + interval '1 minute' \
         RETURNING started_at";
    first(db, query, &[&interval.as_secs_f64()], |row| wall(row, "started_at")).await
}

/// Takes the lock. Returns false if a later round has stored its result, which makes this one's facts stale.
pub(crate) async fn finish_round(change: &Change<'_>, started: Wall) -> Result<bool> {
    let query = "UPDATE alert_rounds SET stored_at = $1 WHERE stored_at < $1 RETURNING 1";
    exists(change.tx(), query, &[&time(started)]).await
}

/// Serializes changes of alerts and of the set of channels.
pub(crate) async fn lock(change: &Change<'_>) -> Result<()> {
    execute(change.tx(), "SELECT 1 FROM alert_rounds FOR UPDATE", &[]).await
}

/// The firing alerts of one app and its database servers, or of all, oldest first.
pub(crate) async fn firing(db: &impl Db, app: Option<&str>) -> Result<Vec<Alert>> {
    let query = format!(
        "{SELECT} WHERE is_firing AND ($1::text IS NULL OR app_id = $1::text::uuid \
           OR app_id IN (SELECT server_id FROM {WATCHED} WHERE user_id = $1::text::uuid)) \
         ORDER BY since, kind, subject"
    );
    uncached::all(db, &query, &[&app], alert).await
}

pub(crate) async fn find(db: &impl Db, key: &Key) -> Result<Alert> {
    let query = format!("{SELECT} WHERE {IS_KEY}");
    one(db, &query, params! { key.kind.as_str(), key.app, key.subject }, alert).await
}

/// Leaves out the kinds of later versions.
pub(crate) async fn states(db: &impl Db) -> Result<States> {
    let state = |row: &Row| {
        let Some(kind) = Kind::from_name(row.try_get("kind")?) else { return Ok(None) };
        let key = Key { kind, app: row.try_get("app_id")?, subject: row.try_get("subject")? };
        let problem = Problem {
            summary: row.try_get("summary")?,
            cause: row.try_get("cause")?,
            command: row.try_get("command")?,
            occurrence: row.try_get("occurrence")?,
        };
        let (since, good_since) = (wall(row, "since")?, maybe_wall(row, "good_since")?);
        Ok(Some((key, State { problem, since, is_firing: row.try_get("is_firing")?, good_since })))
    };
    Ok(all(db, SELECT, &[], state).await?.into_iter().flatten().collect())
}

pub(crate) async fn put(change: &Change<'_>, key: &Key, state: &State) -> Result<()> {
    delete(change, key).await?;
    let query = "INSERT INTO alerts (kind, app_id, subject, summary, cause, command, occurrence, since, \
         is_firing, good_since) VALUES ($1, $2::text::uuid, $3, $4, $5, $6, $7, $8, $9, $10)";
    let Problem { summary, cause, command, occurrence } = &state.problem;
    let (since, good_since) = (time(state.since), state.good_since.map(time));
    let values = params! {
        key.kind.as_str(), key.app, key.subject, summary, cause, command, occurrence, since,
        state.is_firing, good_since,
    };
    execute(change.tx(), query, values).await
}

pub(crate) async fn delete(change: &Change<'_>, key: &Key) -> Result<()> {
    let query = format!("DELETE FROM alerts WHERE {IS_KEY}");
    execute(change.tx(), &query, params! { key.kind.as_str(), key.app, key.subject }).await
}

/// Deletes the alerts that no channel gets: they are not evaluated any more.
pub(crate) async fn delete_unwatched(change: &Change<'_>) -> Result<()> {
    let query = format!(
        "DELETE FROM alerts WHERE kind <> 'error-rate' AND NOT EXISTS (SELECT 1 FROM alert_channels WHERE app_id IS NULL \
           OR app_id = alerts.app_id OR app_id IN (SELECT user_id FROM {WATCHED} WHERE server_id = alerts.app_id))"
    );
    execute(change.tx(), &query, &[]).await
}

fn alert(row: &Row) -> Result<Alert> {
    Ok(Alert {
        kind: row.try_get("kind")?,
        app: row.try_get("app")?,
        subject: row.try_get("subject")?,
        summary: row.try_get("summary")?,
        cause: row.try_get("cause")?,
        command: row.try_get("command")?,
        started_at: rows::time(row, "since")?,
    })
}

pub(super) fn wall(row: &Row, column: &str) -> Result<Wall> {
    Ok(from_time(row.try_get(column)?))
}

pub(super) fn maybe_wall(row: &Row, column: &str) -> Result<Option<Wall>> {
    Ok(row.try_get::<_, Option<SystemTime>>(column)?.map(from_time))
}

fn from_time(time: SystemTime) -> Wall {
    Wall::from_epoch(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

fn time(wall: Wall) -> SystemTime {
    SystemTime::UNIX_EPOCH + wall.since_epoch()
}
