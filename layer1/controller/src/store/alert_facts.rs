//! The queries for the facts that alert rules need. All leave out deleted apps.

use std::collections::BTreeMap;

use alerting::{
    App, Backups, CRASH_WINDOW, Certificate, ContinuousBackup, Exit, FailedDeployment,
    MEMORY_WINDOW, Process, TRAFFIC_WINDOW,
};
use controller_api::{META_SYSTEM_APP, OUT_OF_MEMORY, UNHEALTHY_PREFIX};
use kit_pg::Row;

use super::alerts::{maybe_wall, wall};
use super::encryption::columns::RELEASE_ENV;
use super::{Db, all, first, rows};
use crate::error::Result;

/// An exit is a crash unless the scheduler stopped the job, its host restarted it as unhealthy, or it exited on the
/// SIGTERM of `flynn kill`.
pub(super) fn is_crash() -> String {
    format!(
        "coalesce(NOT starts_with(host_error, '{UNHEALTHY_PREFIX}'), exit_status <> 143) \
         AND NOT EXISTS (SELECT 1 FROM events WHERE unique_id = uuid::text || '|stopping')"
    )
}

/// Whether a job of the app's current release has recently exited at its memory limit.
pub(crate) async fn was_killed_for_memory(db: &impl Db, app: &controller_api::App) -> Result<bool> {
    let query = "SELECT 1 FROM jobs JOIN apps ON apps.id = jobs.app_id AND apps.release_id = jobs.release_id \
         WHERE apps.name = $1 AND apps.deleted_at IS NULL AND type <> 'web' AND strpos(host_error, $2) > 0 \
           AND strpos(host_error, $3) = 0 AND jobs.updated_at > now() - make_interval(secs => $4)";
    let window = MEMORY_WINDOW.as_secs_f64();
    let values = params! { app.name, OUT_OF_MEMORY, host_api::HOST_OUT_OF_MEMORY, window };
    super::exists(db, query, values).await
}

pub(crate) async fn processes(db: &impl Db) -> Result<Vec<Process>> {
    let is_crash = is_crash();
    let query = format!(
        "WITH exits AS ( \
           SELECT jobs.app_id, type, jobs.number, jobs.updated_at AS at, \
             coalesce(host_error, 'exited with status ' || exit_status, 'unknown') AS reason, \
             coalesce(strpos(host_error, $3) > 0, false) AS is_oom, \
             EXISTS (SELECT 1 FROM formations WHERE formations.app_id = jobs.app_id \
               AND formations.release_id = jobs.release_id AND formations.deleted_at IS NULL \
               AND formations.processes -> type > '0'::jsonb) AS is_wanted \
           FROM jobs JOIN releases ON releases.id = jobs.release_id \
           WHERE state IN ('down', 'crashed', 'failed') AND releases.processes ? type \
             AND jobs.updated_at > now() - make_interval(secs => $2) AND {is_crash}), \
         counts AS (SELECT app_id, type, max(count) AS crashes FROM ( \
           SELECT app_id, type, count(*) FROM exits \
           WHERE is_wanted AND NOT is_oom AND at > now() - make_interval(secs => $1) \
           GROUP BY app_id, type, number) AS by_job GROUP BY app_id, type), \
         crash AS (SELECT DISTINCT ON (app_id, type) app_id, type, at AS crash_at, reason AS crash_reason \
           FROM exits WHERE NOT is_oom ORDER BY app_id, type, at DESC), \
         oom AS (SELECT DISTINCT ON (app_id, type) app_id, type, at AS oom_at, reason AS oom_reason \
           FROM exits WHERE is_oom ORDER BY app_id, type, at DESC), \
         unhealthy AS (SELECT DISTINCT ON (app_id, type) app_id, type, updated_at AS unhealthy_at, \
             host_error AS unhealthy_reason FROM jobs \
           WHERE state IN ('stopping', 'down') AND updated_at > now() - make_interval(secs => $2) \
             AND starts_with(host_error, $4) ORDER BY app_id, type, updated_at DESC), \
         waiting AS (SELECT DISTINCT app_id, type, true AS is_waiting FROM jobs \
           WHERE state IN ('pending', 'starting')) \
         SELECT app_id::text AS app_id, apps.name AS app, type, coalesce(crashes, 0) AS crashes, crash_at, \
           crash_reason, oom_at, oom_reason, unhealthy_at, unhealthy_reason, \
           coalesce(is_waiting, false) AS is_waiting \
         FROM crash FULL JOIN oom USING (app_id, type) FULL JOIN waiting USING (app_id, type) \
           FULL JOIN unhealthy USING (app_id, type) \
           LEFT JOIN counts USING (app_id, type) JOIN apps ON apps.id = app_id WHERE deleted_at IS NULL"
    );
    let (crashes, memory) = (CRASH_WINDOW.as_secs_f64(), MEMORY_WINDOW.as_secs_f64());
    all(db, &query, params! { crashes, memory, OUT_OF_MEMORY, UNHEALTHY_PREFIX }, process).await
}

fn process(row: &Row) -> Result<Process> {
    let exit = |at, reason| -> Result<_> {
        let reason: Option<String> = row.try_get(reason)?;
        Ok(maybe_wall(row, at)?.zip(reason).map(|(at, reason)| Exit { at, reason }))
    };
    Ok(Process {
        app: app(row)?,
        name: row.try_get("type")?,
        crashes: u32::try_from(row.try_get::<_, i64>("crashes")?).unwrap_or(u32::MAX),
        last_crash: exit("crash_at", "crash_reason")?,
        last_out_of_memory: exit("oom_at", "oom_reason")?,
        is_host_out_of_memory: row
            .try_get::<_, Option<String>>("oom_reason")?
            .is_some_and(|reason| reason.contains(host_api::HOST_OUT_OF_MEMORY)),
        last_unhealthy: exit("unhealthy_at", "unhealthy_reason")?,
        is_waiting: row.try_get("is_waiting")?,
    })
}

pub(crate) async fn failed_deployments(db: &impl Db) -> Result<Vec<FailedDeployment>> {
    let query = "SELECT apps.id::text AS app_id, apps.name AS app, last.id::text AS id, finished_at, \
           coalesce(failure, '') AS failure, coalesce(releases.number, 0)::int8 AS number \
         FROM apps CROSS JOIN LATERAL (SELECT * FROM deployments WHERE app_id = apps.id \
           AND finished_at IS NOT NULL AND cancellation IS NULL ORDER BY created_at DESC LIMIT 1) AS last \
         JOIN releases ON releases.id = new_release_id \
         WHERE apps.deleted_at IS NULL AND status = 'failed'";
    let read = |row: &Row| {
        Ok(FailedDeployment {
            app: app(row)?,
            id: row.try_get("id")?,
            release: row.try_get("number")?,
            at: wall(row, "finished_at")?,
            reason: row.try_get("failure")?,
        })
    };
    all(db, query, &[], read).await
}

/// The certificates of routes, and the cluster's. Those that cannot be parsed are left out.
pub(crate) async fn certificates(db: &impl Db) -> Result<Vec<Certificate>> {
    let query = "SELECT apps.id::text AS app_id, apps.name AS app, routes.id::text AS route, routes.domain, \
           cert, routes.certificate_id IS NULL AS is_automatic, problem, NULL::jsonb AS env \
         FROM routes JOIN apps ON parent_ref = 'controller/apps/' || apps.id::text \
         LEFT JOIN managed_certificates AS managed ON managed.domain = routes.domain \
           AND (routes.certificate_id IS NULL OR replaces_upload) \
           AND settings ->> 'auto_certificate' IS DISTINCT FROM 'false' \
         JOIN certificates ON certificates.id = coalesce(routes.certificate_id, managed.certificate_id) \
         WHERE routes.deleted_at IS NULL AND path = '/' AND NOT shadowed \
         UNION ALL SELECT NULL, NULL, NULL, '', NULL, false, NULL, env \
         FROM apps JOIN releases ON releases.id = release_id \
         WHERE name = 'router' AND apps.deleted_at IS NULL AND apps.meta ->> $1 = 'true'";
    let read = |row: &Row| {
        let mut env: BTreeMap<String, String> = RELEASE_ENV.json(row)?;
        let pem = row.try_get::<_, Option<String>>("cert")?.or_else(|| env.remove("TLSCERT"));
        let Ok(leaf) = kit_tls::Leaf::from_pem(&pem.unwrap_or_default()) else { return Ok(None) };
        let route = match row.try_get("route")? {
            Some(route) => Some((app(row)?, route)),
            None => None,
        };
        Ok(Some(Certificate {
            route,
            domain: row.try_get("domain")?,
            not_before: leaf.not_before,
            not_after: leaf.not_after,
            is_automatic: row.try_get("is_automatic")?,
            renewal_error: row.try_get("problem")?,
        }))
    };
    Ok(all(db, query, &[&META_SYSTEM_APP], read).await?.into_iter().flatten().collect())
}

/// All apps, and whether each may have served its maintenance page recently, which has status 503. Turning the mode
/// off leaves no trace but an event for each route.
pub(crate) async fn apps(db: &impl Db) -> Result<Vec<(App, bool)>> {
    let query = "SELECT id::text AS app_id, name AS app, \
           id IN (SELECT app_id FROM maintenance WHERE since IS NOT NULL) \
           OR id IN (SELECT app_id FROM events WHERE object_type = 'route' AND app_id IS NOT NULL \
             AND created_at > now() - make_interval(secs => $1) - interval '1 minute') AS in_maintenance \
         FROM apps WHERE deleted_at IS NULL";
    let read = |row: &Row| Ok((app(row)?, row.try_get("in_maintenance")?));
    all(db, query, &[&TRAFFIC_WINDOW.as_secs_f64()], read).await
}

/// The services of the replicated databases that resources use.
pub(crate) async fn database_services(db: &impl Db) -> Result<Vec<String>> {
    let query = "SELECT 'postgres' AS service UNION SELECT value FROM resources, jsonb_each_text(env) \
         WHERE deleted_at IS NULL AND starts_with(key, 'FLYNN_') AND value ~ '^[a-z0-9-]+$'";
    all(db, query, &[], |row| rows::text(row, "service")).await
}

/// `None` before the first app exists. An enabled continuous backup is `Unavailable` until it has been queried.
pub(crate) async fn backups(db: &impl Db) -> Result<Option<Backups>> {
    let query = "WITH finished AS (SELECT id, created_at, nullif(data ->> 'error', '') AS error FROM events \
           WHERE object_type = 'cluster_backup' AND data ->> 'status' <> 'running' AND NOT data ? 'awaits_outcome') \
         SELECT coalesce((SELECT max(created_at) FROM finished WHERE error IS NULL), min(created_at)) AS protected_at, \
           (SELECT error FROM finished ORDER BY id DESC LIMIT 1) AS last_error, \
           EXISTS (SELECT 1 FROM formations JOIN apps AS owner ON owner.id = app_id \
             WHERE owner.name = 'postgres-backup' AND owner.meta ->> $1 = 'true' \
               AND formations.deleted_at IS NULL AND formations.processes -> 'backup' > '0'::jsonb) AS is_continuous \
         FROM apps HAVING count(*) > 0";
    let read = |row: &Row| {
        let continuous = match row.try_get("is_continuous")? {
            true => ContinuousBackup::Unavailable,
            false => ContinuousBackup::Disabled,
        };
        let protected_at = wall(row, "protected_at")?;
        let last_error = row.try_get("last_error")?;
        Ok(Backups {
            protected_at,
            last_error,
            drill_error: None,
            repository_error: None,
            continuous,
        })
    };
    let schedule = super::backup_schedule::status(db).await?.unwrap_or_default();
    Ok(first(db, query, &[&META_SYSTEM_APP], read).await?.map(|backups| Backups {
        // A backup that somebody has downloaded since does not repair the schedule.
        last_error: schedule.backup_error().or(backups.last_error),
        drill_error: schedule.drill_error(),
        repository_error: schedule.repository_error(),
        ..backups
    }))
}

fn app(row: &Row) -> Result<App> {
    Ok(App { id: row.try_get("app_id")?, name: row.try_get("app")? })
}
