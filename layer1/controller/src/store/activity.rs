//! Reads the events that appear in apps' logs, with the release that each refers to.

use std::collections::BTreeMap;

use controller_api::{App, EventType, Restart, Timestamp};
use host_api::LogRange;
use kit_ids::AppId;
use kit_pg::Row;

use super::change::{Change, Op};
use super::encryption::columns::EVENT_DATA;
use super::{Db, all, execute, first, rows};
use crate::error::Result;

/// An event about a deployment, the current release, a formation or a job, or a [`notice`].
#[derive(Clone, Debug)]
pub(crate) struct Activity {
    pub(crate) id: i64,
    pub(crate) app: AppId,
    pub(crate) time: Timestamp,
    pub(crate) kind: EventType,
    /// Whether it is the first event of its object.
    pub(crate) is_creation: bool,
    /// Null for `app_release`, whose data is large and contains secrets.
    pub(crate) data: serde_json::Value,
    pub(crate) number: i64,
    pub(crate) author: String,
    pub(crate) description: String,
    /// Whether the event's deployment is to an earlier release.
    pub(crate) is_rollback: bool,
    /// Present if the event's deployment is a restart.
    pub(crate) restart: Option<Restart>,
}

const SELECT: &str = "SELECT events.id, events.app_id::text AS app_id, events.created_at, object_type, \
       op IS NOT DISTINCT FROM 'create' AS is_creation, \
       CASE WHEN object_type <> 'app_release' THEN data END AS data, \
       coalesce(releases.number, 0)::int8 AS number, coalesce(author, '') AS author, \
       coalesce(description, '') AS description, deployments.restart, \
       EXISTS (SELECT 1 FROM releases AS previous WHERE previous.id = deployments.old_release_id \
         AND previous.number > releases.number) AS is_rollback \
     FROM events LEFT JOIN releases ON releases.id = CASE \
       WHEN object_type = 'app_release' THEN object_id \
       WHEN object_type IN ('deployment', 'job', 'scale') THEN nullif(data ->> 'release', '') \
       END::uuid \
     LEFT JOIN deployments \
       ON deployments.id = CASE WHEN object_type = 'deployment' THEN object_id END::uuid \
     WHERE (releases.id IS NOT NULL OR (object_type = 'app' AND data ? 'notice'))";

/// Writes a line to the app's log. Clients refuse unknown types of events, so it is a field of an `app` event.
pub(crate) async fn notice(change: &mut Change<'_>, id: &AppId, notice: &str) -> Result<()> {
    #[derive(serde::Serialize)]
    struct Data<'a> {
        #[serde(flatten)]
        app: App,
        notice: &'a str,
    }
    let app = super::apps::lock(change, id).await?;
    change.announce(Some(id), EventType::App, id, Op::Other, &Data { app, notice })
}

/// The activity with `after` < id <= `until`, oldest first.
pub(crate) async fn between(db: &impl Db, after: i64, until: i64) -> Result<Vec<Activity>> {
    let query = format!(
        "{SELECT} AND events.id > $1 AND events.id <= $2 AND events.app_id IS NOT NULL ORDER BY events.id"
    );
    all(db, &query, &[&after, &until], from_row).await
}

/// The first events of an app's activity in a range, in which the sequence numbers are the events' IDs.
pub(crate) async fn of_app(
    db: &impl Db,
    app: &AppId,
    LogRange { after, before }: LogRange,
    newest_first: bool,
    limit: usize,
) -> Result<Vec<Activity>> {
    let order = if newest_first { "DESC" } else { "ASC" };
    let query = format!(
        "{SELECT} AND events.app_id = $1::text::uuid \
           AND (events.created_at, events.id) > ($2, $3) AND (events.created_at, events.id) < ($4, $5) \
         ORDER BY events.created_at {order}, events.id {order} LIMIT {limit}"
    );
    let [low, high] = [after.seq, before.seq].map(u64::cast_signed);
    all(db, &query, params! { app.as_str(), after.time, low, before.time, high }, from_row).await
}

fn from_row(row: &Row) -> Result<Activity> {
    Ok(Activity {
        id: row.try_get("id")?,
        app: rows::parsed(row, "app_id")?,
        time: rows::time(row, "created_at")?,
        kind: rows::parsed(row, "object_type")?,
        is_creation: row.try_get("is_creation")?,
        data: EVENT_DATA.json(row)?,
        number: row.try_get("number")?,
        author: rows::text(row, "author")?,
        description: rows::text(row, "description")?,
        is_rollback: row.try_get("is_rollback")?,
        restart: rows::maybe_json(row, "restart")?,
    })
}

/// When the first drain of each app was created. The key `None` is for drains of all apps.
pub(crate) async fn drained_since(db: &impl Db) -> Result<BTreeMap<Option<AppId>, Timestamp>> {
    let query = "SELECT app_id::text AS app_id, min(created_at) AS since FROM drains GROUP BY 1";
    let read = |row: &Row| Ok((rows::maybe(row, "app_id")?, rows::time(row, "since")?));
    Ok(all(db, query, &[], read).await?.into_iter().collect())
}

/// Locks the ID of the last event that was forwarded to drains. `None` if another controller has the lock.
pub(crate) async fn lock_forwarded(tx: &impl Db) -> Result<Option<i64>> {
    // A controller that is paused or partitioned loses the lock.
    execute(tx, "SET LOCAL idle_in_transaction_session_timeout = '60s'", &[]).await?;
    let query = "SELECT event_id FROM forwarded_activity FOR UPDATE SKIP LOCKED";
    first(tx, query, &[], |row| Ok(row.try_get("event_id")?)).await
}

pub(crate) async fn set_forwarded(tx: &impl Db, event: i64) -> Result<()> {
    execute(tx, "UPDATE forwarded_activity SET event_id = $1", &[&event]).await
}
