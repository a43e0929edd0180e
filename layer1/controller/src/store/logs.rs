//! Queries about apps' logs: whether they have router lines, and which hosts may hold them.

use host_api::LogRange;
use kit_ids::AppId;

use super::change::Change;
use super::{Db, all, execute, rows, scalar};
use crate::error::Result;

pub(crate) async fn has_router_log(db: &impl Db, app: &AppId) -> Result<bool> {
    scalar(db, "SELECT router_log FROM apps WHERE id = $1::text::uuid", &[&app.as_str()]).await
}

pub(crate) async fn set_router_log(change: &Change<'_>, app: &AppId, enabled: bool) -> Result<()> {
    let query = "UPDATE apps SET router_log = $2 WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { app.as_str(), enabled }).await
}

/// The hosts that ran a job of the app, or optionally a router, during a period.
pub(crate) async fn hosts(
    db: &impl Db,
    app: &AppId,
    range: LogRange,
    with_routers: bool,
) -> Result<Vec<String>> {
    let query = "SELECT DISTINCT host_id FROM jobs WHERE host_id <> '' \
           AND app_id IN (SELECT id FROM apps WHERE id = $1::text::uuid OR ($2 AND name = 'router')) \
           AND (updated_at >= $3 OR state IN ('starting', 'up', 'stopping')) AND created_at <= $4 \
         ORDER BY host_id";
    let values = params! { app.as_str(), with_routers, range.after.time, range.before.time };
    all(db, query, values, |row| rows::text(row, "host_id")).await
}
