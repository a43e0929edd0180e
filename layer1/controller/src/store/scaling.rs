//! Queries of scaling policies, the state of their process types, and their decisions.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{
    Autoscale, Nanoseconds, ProcessType, ScalingDecision, ScalingPolicy, Timestamp,
};
use kit_ids::{AppId, ReleaseId};
use kit_pg::Row;

use super::change::Change;
use super::{Db, all, execute, exists, routes, rows, uncached};
use crate::error::Result;

/// The decisions that are kept for each app.
const HISTORY: i64 = 100;

/// A process type with a policy, in its app's current release.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub(crate) app: AppId,
    pub(crate) name: String,
    pub(crate) release: Option<ReleaseId>,
    /// Without its command and variables. `None` if the release has no such process type.
    pub(crate) definition: Option<ProcessType>,
    pub(crate) policy: ScalingPolicy,
    pub(crate) state: autoscaler::Process,
    pub(crate) active_at: Timestamp,
    /// The services whose requests routers hold.
    pub(crate) held: Vec<String>,
    /// Its services that a route points to, sorted.
    pub(crate) routed: Vec<String>,
    /// Whether one of these routes is for TCP or UDP.
    pub(crate) has_port_route: bool,
}

/// The process types of one app, or of all.
pub(crate) async fn processes(db: &impl Db, app: Option<&AppId>) -> Result<Vec<Process>> {
    // A request that is still pending after five minutes has no user waiting for it.
    let query = "SELECT apps.id::text AS app_id, type, apps.release_id::text AS release_id, sleep_after, min_count, \
           max_count, target_requests, target_cpu, sleeping, active_at, held_services, \
           extract(epoch FROM clock_timestamp() - active_at)::float8 AS awake_seconds, \
           coalesce((formations.processes ->> type)::int, 0) AS count, \
           (SELECT coalesce(jsonb_object_agg(key, value) \
               FILTER (WHERE key IN ('ports', 'service', 'volumes', 'omni', 'resources')), '{}') \
             FROM jsonb_each(nullif(releases.processes -> type, 'null')) HAVING releases.processes ? type) AS definition, \
           EXISTS (SELECT 1 FROM deployments WHERE deployments.app_id = apps.id AND finished_at IS NULL) AS is_deploying, \
           EXISTS (SELECT 1 FROM scale_requests AS request WHERE request.release_id = apps.release_id \
             AND request.state = 'pending' AND request.created_at > now() - interval '5 minutes') AS is_scaling \
         FROM scaling_policies AS policy JOIN apps ON apps.id = policy.app_id \
           LEFT JOIN releases ON releases.id = apps.release_id \
           LEFT JOIN formations ON formations.app_id = apps.id AND formations.release_id = apps.release_id \
             AND formations.deleted_at IS NULL \
         WHERE apps.deleted_at IS NULL AND ($1::text IS NULL OR policy.app_id = $1::text::uuid) ORDER BY type";
    let mut found = uncached::all(db, query, params! { rows::text_of(app) }, process).await?;
    let services: Vec<&str> =
        found.iter().flat_map(|it| &it.definition).flat_map(ProcessType::services).collect();
    if services.is_empty() {
        return Ok(found);
    }
    let query = "SELECT service, bool_or(type <> 'http') AS is_port FROM routes WHERE service = ANY($1) \
         AND deleted_at IS NULL AND NOT shadowed AND redirect_to IS NULL GROUP BY service";
    let read = |row: &Row| Ok((rows::text(row, "service")?, row.try_get::<_, bool>("is_port")?));
    let routed: BTreeMap<_, _> =
        uncached::all(db, query, &[&services], read).await?.into_iter().collect();
    for process in &mut found {
        let services = process.definition.iter().flat_map(ProcessType::services);
        let own: BTreeMap<_, _> = services.filter_map(|name| routed.get_key_value(name)).collect();
        process.has_port_route = own.values().any(|is_port| **is_port);
        process.routed = own.into_keys().cloned().collect();
    }
    Ok(found)
}

fn process(row: &Row) -> Result<Process> {
    let number =
        |column: &str| row.try_get(column).map(|it: Option<i32>| it.map(i32::unsigned_abs));
    let (requests, cpu) = (number("target_requests")?, number("target_cpu")?);
    let range = number("min_count")?.zip(number("max_count")?);
    Ok(Process {
        app: rows::parsed(row, "app_id")?,
        name: rows::text(row, "type")?,
        release: rows::maybe(row, "release_id")?,
        definition: rows::maybe_json(row, "definition")?,
        policy: ScalingPolicy {
            sleep_after: row.try_get::<_, Option<i64>>("sleep_after")?.map(Nanoseconds),
            autoscale: range.map(|(min, max)| Autoscale { min, max, requests, cpu }),
        },
        state: autoscaler::Process {
            count: number("count")?.unwrap_or(0),
            is_sleeping: row.try_get("sleeping")?,
            is_deploying: row.try_get("is_deploying")?,
            is_scaling: row.try_get("is_scaling")?,
            awake_for: Duration::try_from_secs_f64(row.try_get("awake_seconds")?)
                .unwrap_or_default(),
        },
        active_at: rows::time(row, "active_at")?,
        held: row.try_get("held_services")?,
        routed: Vec::new(),
        has_port_route: false,
    })
}

/// The sleeping process types that requests for these services wait for, each with such a service.
pub(crate) async fn sleeping_for(
    db: &impl Db,
    services: &[&str],
) -> Result<Vec<(AppId, String, String)>> {
    let query = "SELECT app_id::text AS app_id, type, service FROM scaling_policies, unnest(held_services) AS service \
         WHERE sleeping AND service = ANY($1)";
    let read = |row: &Row| {
        Ok((rows::parsed(row, "app_id")?, rows::text(row, "type")?, rows::text(row, "service")?))
    };
    uncached::all(db, query, &[&services], read).await
}

pub(crate) async fn set_policy(
    change: &Change<'_>,
    app: &AppId,
    name: &str,
    policy: &ScalingPolicy,
) -> Result<()> {
    let query = "INSERT INTO scaling_policies (app_id, type, sleep_after, min_count, max_count, target_requests, target_cpu) \
         VALUES ($1::text::uuid, $2, $3, $4, $5, $6, $7) ON CONFLICT (app_id, type) DO UPDATE SET sleep_after = $3, \
           min_count = $4, max_count = $5, target_requests = $6, target_cpu = $7, active_at = now()";
    let numbers = policy.autoscale.map(|it| [Some(it.min), Some(it.max), it.requests, it.cpu]);
    let [min, max, requests, cpu] = numbers.unwrap_or_default().map(|it| it.map(u32::cast_signed));
    let sleep_after = policy.sleep_after.map(|time| time.0);
    execute(
        change.tx(),
        query,
        params! { app.as_str(), name, sleep_after, min, max, requests, cpu },
    )
    .await
}

/// Also restarts the idle time.
pub(crate) async fn set_sleeping(
    change: &Change<'_>,
    process: &Process,
    is_sleeping: bool,
) -> Result<()> {
    let query = "UPDATE scaling_policies SET sleeping = $3, active_at = clock_timestamp() \
         WHERE app_id = $1::text::uuid AND type = $2";
    execute(change.tx(), query, params! { process.app.as_str(), process.name, is_sleeping }).await
}

pub(super) async fn restart_idle_time(change: &Change<'_>, app: &AppId) -> Result<()> {
    let query =
        "UPDATE scaling_policies SET active_at = clock_timestamp() WHERE app_id = $1::text::uuid";
    execute(change.tx(), query, &[&app.as_str()]).await
}

/// Has the routers hold the requests of these services, and of no others of the process type. The caller has locked
/// the routes.
pub(crate) async fn set_held(
    change: &mut Change<'_>,
    process: &Process,
    services: &[String],
) -> Result<()> {
    let query = "UPDATE scaling_policies SET held_services = $3 WHERE app_id = $1::text::uuid AND type = $2";
    execute(change.tx(), query, params! { process.app.as_str(), process.name, services }).await?;
    delete_unused(change, &process.app).await?;
    routes::announce_services(change, &[services, process.held.as_slice()].concat()).await
}

/// Deletes the rows of removed policies that routers no longer depend on.
pub(crate) async fn delete_unused(change: &Change<'_>, app: &AppId) -> Result<()> {
    let query = "DELETE FROM scaling_policies WHERE app_id = $1::text::uuid AND sleep_after IS NULL \
         AND min_count IS NULL AND NOT sleeping AND held_services = '{}'";
    execute(change.tx(), query, &[&app.as_str()]).await
}

/// Routes of other apps may point to the app's services, and are announced. The caller has locked the routes.
pub(crate) async fn delete_all_of(change: &mut Change<'_>, app: &AppId) -> Result<()> {
    let query = "DELETE FROM scaling_decisions WHERE app_id = $1::text::uuid";
    execute(change.tx(), query, &[&app.as_str()]).await?;
    let query =
        "DELETE FROM scaling_policies WHERE app_id = $1::text::uuid RETURNING held_services";
    let read = |row: &Row| Ok(row.try_get::<_, Vec<String>>(0)?);
    let held = all(change.tx(), query, &[&app.as_str()], read).await?.concat();
    routes::announce_services(change, &held).await
}

/// An app's decisions, the newest first.
pub(crate) async fn decisions(db: &impl Db, app: &AppId) -> Result<Vec<ScalingDecision>> {
    let query = "SELECT type, from_count, to_count, reason, created_at FROM scaling_decisions \
         WHERE app_id = $1::text::uuid ORDER BY id DESC";
    let read = |row: &Row| {
        let count = |column: &str| row.try_get(column).map(i32::unsigned_abs);
        Ok(ScalingDecision {
            created_at: rows::time(row, "created_at")?,
            process_type: rows::text(row, "type")?,
            from: count("from_count")?,
            to: count("to_count")?,
            reason: rows::text(row, "reason")?,
        })
    };
    all(db, query, &[&app.as_str()], read).await
}

/// Whether the process type's last decision, in the last hour, was to stay at its count.
pub(crate) async fn has_stayed(db: &impl Db, process: &Process) -> Result<bool> {
    let query = "SELECT 1 FROM (SELECT * FROM scaling_decisions WHERE app_id = $1::text::uuid AND type = $2 \
           ORDER BY id DESC LIMIT 1) AS last \
         WHERE from_count = to_count AND to_count = $3 AND created_at > now() - interval '1 hour'";
    exists(
        db,
        query,
        params! { process.app.as_str(), process.name, process.state.count.cast_signed() },
    )
    .await
}

pub(crate) async fn add_decision(
    change: &Change<'_>,
    app: &AppId,
    decision: &ScalingDecision,
) -> Result<()> {
    let query = "WITH trimmed AS (DELETE FROM scaling_decisions WHERE id IN (SELECT id FROM scaling_decisions \
           WHERE app_id = $1::text::uuid ORDER BY id DESC OFFSET $6)) \
         INSERT INTO scaling_decisions (app_id, type, from_count, to_count, reason) \
         VALUES ($1::text::uuid, $2, $3, $4, $5)";
    let (from, to) = (decision.from.cast_signed(), decision.to.cast_signed());
    let values =
        params! { app.as_str(), decision.process_type, from, to, decision.reason, HISTORY - 1 };
    execute(change.tx(), query, values).await
}
