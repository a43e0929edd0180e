//! Queries for the status of apps. Each covers any number of apps.

use alerting::{CRASH_WINDOW, MEMORY_WINDOW};
use controller_api::{AppProblem, FailureKind, OUT_OF_MEMORY, ProcessSummary, Timestamp};
use kit_ids::AppId;
use kit_pg::Row;

use super::alert_facts::is_crash;
use super::{Db, all, rows, uncached};
use crate::error::Result;

/// The selected apps, and the process types of their current releases that should have jobs.
const SELECTED: &str = "selected AS (SELECT id AS app_id, release_id FROM apps WHERE id = ANY($1::text[]::uuid[])), \
     wanted AS (SELECT app_id, release_id, key AS type, value::int AS count \
       FROM selected JOIN formations USING (app_id, release_id), jsonb_each_text(nullif(processes, 'null')) \
       WHERE deleted_at IS NULL AND value::int > 0 \
         AND (app_id, key) NOT IN (SELECT app_id, type FROM scaling_policies WHERE sleeping))";

/// The subject of the problems of [`failed_services`].
pub(crate) const NOT_RESTARTED: &str = "A job has failed, and is not restarted";

#[derive(Default)]
pub(crate) struct Facts {
    pub(crate) jobs: ProcessSummary,
    pub(crate) has_code: bool,
    pub(crate) is_deploying: bool,
    pub(crate) in_maintenance: bool,
    pub(crate) release_number: i64,
    pub(crate) release_description: String,
    pub(crate) deployed_at: Option<Timestamp>,
}

pub(crate) async fn facts(db: &impl Db, apps: &[String]) -> Result<Vec<(AppId, Facts)>> {
    let query = format!(
        "WITH {SELECTED} SELECT app_id::text AS app_id, coalesce(goal, desired, 0) AS desired, coalesce(up, 0) AS up, \
           coalesce(releases.number, 0)::int8 AS number, coalesce(releases.description, '') AS description, \
           EXISTS (SELECT 1 FROM release_artifacts WHERE release_id = selected.release_id) AS has_code, \
           app_id IN (SELECT app_id FROM builds WHERE finished_at IS NULL \
             UNION ALL SELECT app_id FROM deployments WHERE finished_at IS NULL) AS is_deploying, \
           app_id IN (SELECT app_id FROM maintenance WHERE since IS NOT NULL) AS in_maintenance, \
           EXISTS (SELECT 1 FROM scaling_policies AS policy JOIN formations USING (app_id) \
             WHERE app_id = selected.app_id AND formations.release_id = selected.release_id AND policy.sleeping \
             AND formations.deleted_at IS NULL AND (formations.processes ->> policy.type)::int > 0) AS sleeping, \
           coalesce((SELECT max(finished_at) FROM deployments WHERE new_release_id = selected.release_id \
             AND status = 'complete' AND restart IS NULL), releases.created_at) AS deployed_at \
         FROM selected \
         LEFT JOIN (SELECT app_id, sum(count)::int AS desired FROM wanted GROUP BY app_id) AS sums USING (app_id) \
         LEFT JOIN (SELECT deployments.app_id, sum(value::int)::int AS goal \
           FROM deployments JOIN releases AS new ON new.id = new_release_id, \
             jsonb_each_text(nullif(deployments.processes, 'null')) \
           WHERE finished_at IS NULL AND new.processes ? key GROUP BY 1) AS deploying USING (app_id) \
         LEFT JOIN (SELECT app_id, count(*)::int AS up FROM jobs WHERE state = 'up' AND number IS NOT NULL \
           AND type <> 'slugbuilder' GROUP BY app_id) AS running USING (app_id) \
         LEFT JOIN (SELECT id, number, description, created_at FROM releases) AS releases \
           ON releases.id = selected.release_id"
    );
    let read = |row: &Row| {
        let count = |column| row.try_get(column).map(i32::unsigned_abs);
        let facts = Facts {
            jobs: ProcessSummary {
                desired: count("desired")?,
                up: count("up")?,
                sleeping: row.try_get("sleeping")?,
            },
            has_code: row.try_get("has_code")?,
            is_deploying: row.try_get("is_deploying")?,
            in_maintenance: row.try_get("in_maintenance")?,
            release_number: row.try_get("number")?,
            release_description: row.try_get("description")?,
            deployed_at: rows::maybe_time(row, "deployed_at")?,
        };
        Ok((rows::parsed(row, "app_id")?, facts))
    };
    uncached::all(db, &query, &[&apps], read).await
}

/// Unlike alerts, these need no channel, and those of jobs end as soon as another release is current.
/// Exits do not explain why a later job is missing that was lost with its host, and are then left out. So are the crashes
/// of jobs at their start, once their replacement has been up for a minute or has passed a deployment.
pub(crate) async fn job_problems(
    db: &impl Db,
    apps: &[String],
) -> Result<Vec<(AppId, AppProblem)>> {
    let is_crash = is_crash();
    let query = format!(
        "WITH {SELECTED}, exits AS (SELECT app_id, type, number, updated_at AS at, \
             coalesce(host_error, 'exited with status ' || exit_status) AS cause, \
             coalesce(strpos(host_error, $4) > 0, false) AS is_oom, \
             updated_at < greatest(created_at, run_at) + interval '1 minute' AND EXISTS (SELECT 1 FROM jobs AS up \
               WHERE (up.app_id, up.release_id, up.type, up.number) \
                 = (jobs.app_id, jobs.release_id, jobs.type, jobs.number) AND up.state = 'up' \
               AND (up.updated_at < now() - interval '1 minute' OR EXISTS (SELECT 1 FROM deployments \
                 WHERE new_release_id = up.release_id AND status = 'complete' AND finished_at > up.created_at)) \
             ) AS has_recovered \
           FROM jobs JOIN wanted USING (app_id, release_id, type) \
           WHERE state IN ('down', 'crashed', 'failed') AND updated_at > now() - make_interval(secs => $3) \
             AND {is_crash} AND NOT EXISTS (SELECT 1 FROM jobs AS lost \
               WHERE (lost.app_id, lost.release_id, lost.type, lost.number) \
                 = (jobs.app_id, jobs.release_id, jobs.type, jobs.number) \
               AND lost.state = 'down' AND lost.cluster_id IS NOT NULL AND lost.exit_status IS NULL \
               AND lost.host_error IS NULL AND lost.updated_at > jobs.updated_at)), \
         found AS (SELECT app_id, 'out-of-memory' AS kind, type, cause, at FROM exits WHERE is_oom \
           UNION ALL SELECT app_id, 'crash-loop', type, (array_agg(cause ORDER BY at DESC))[1], max(at) FROM exits \
             WHERE NOT is_oom AND NOT has_recovered AND at > now() - make_interval(secs => $2) \
             GROUP BY app_id, type, number \
             HAVING count(*) >= 3 AND max(at) > now() - make_interval(secs => $2) / 2 \
           UNION ALL SELECT app_id, CASE state WHEN 'pending' THEN 'unplaced' ELSE 'not-ready' END, type, \
               host_error, updated_at FROM jobs JOIN wanted USING (app_id, release_id, type) \
             WHERE host_error <> '' AND (state = 'pending' AND coalesce(run_at < now() - interval '10 seconds', true) \
               OR state = 'starting' AND created_at < now() - interval '30 seconds')) \
         SELECT DISTINCT ON (app_id, kind, type) app_id::text AS app_id, kind, type AS subject, cause, \
           '' AS failure \
         FROM found ORDER BY app_id, kind, type, at DESC"
    );
    let (crashes, memory) = (CRASH_WINDOW.as_secs_f64(), MEMORY_WINDOW.as_secs_f64());
    uncached::all(db, &query, params! { apps, crashes, memory, OUT_OF_MEMORY }, problem).await
}

/// Compose services with a job that has failed, whose policy is not to replace it. That counts until they are scaled or
/// deployed, and for a day at most. Released clients reject an unknown kind of problem, so it is reported as an alert.
pub(crate) async fn failed_services(
    db: &impl Db,
    apps: &[String],
) -> Result<Vec<(AppId, AppProblem)>> {
    let is_crash = is_crash();
    let query = format!(
        "WITH {SELECTED} SELECT app_id::text AS app_id, 'alert' AS kind, '' AS failure, \
           '{NOT_RESTARTED}' AS subject, \
           coalesce(host_error, 'exited with status ' || exit_status) AS cause \
         FROM selected JOIN compose_services AS service USING (app_id) LEFT JOIN wanted USING (app_id), LATERAL ( \
           SELECT host_error, exit_status FROM jobs WHERE app_id = selected.app_id AND release_id = selected.release_id \
             AND type = 'web' AND jobs.state IN ('down', 'crashed', 'failed') AND updated_at > now() - interval '1 day' \
             AND exit_status <> 0 AND {is_crash} AND NOT EXISTS (SELECT 1 FROM jobs AS later \
               WHERE (later.app_id, later.type, later.number) = (jobs.app_id, jobs.type, jobs.number) \
               AND later.created_at > jobs.created_at) \
           ORDER BY updated_at DESC LIMIT 1) AS last \
         WHERE (service.state -> 'reduced' ->> 1)::int = coalesce(wanted.count, 0)"
    );
    uncached::all(db, &query, &[&apps], problem).await
}

/// A failed build or deployment counts until a newer one begins. If the app has code to run, it counts for a day at most.
/// A later `up` or `rollback` of the app's project also ends it, even one that has nothing to deploy.
pub(crate) async fn other_problems(
    db: &impl Db,
    apps: &[String],
) -> Result<Vec<(AppId, AppProblem)>> {
    let query = format!(
        "WITH {SELECTED}, attempts AS (SELECT app_id, release_id, last.* FROM selected, LATERAL ( \
             (SELECT 'build-failed' AS kind, number::text AS subject, error AS cause, \
               coalesce(failure ->> 'kind', '') AS failure, state = 'failed' AS is_failed, \
               coalesce(finished_at, 'infinity') AS at FROM builds WHERE app_id = selected.app_id \
               AND state NOT IN ('canceled', 'superseded') ORDER BY number DESC LIMIT 1) \
             UNION ALL (SELECT 'deployment-failed', \
               'v' || (SELECT coalesce(number, 0) FROM releases WHERE id = new_release_id), coalesce(failure, ''), \
               '', status = 'failed' AND cancellation IS NULL, created_at FROM deployments WHERE app_id = selected.app_id \
               AND EXISTS (SELECT 1 FROM release_artifacts WHERE release_id = new_release_id) \
               ORDER BY created_at DESC LIMIT 1) \
             ORDER BY at DESC LIMIT 1) AS last) \
         SELECT app_id::text AS app_id, kind, subject, cause, failure FROM attempts \
           WHERE is_failed AND (at > now() - interval '1 day' \
             OR NOT EXISTS (SELECT 1 FROM release_artifacts WHERE release_id = attempts.release_id)) \
             AND NOT EXISTS (SELECT 1 FROM compose_services JOIN compose_operations AS later USING (group_id) \
               WHERE compose_services.app_id = attempts.app_id AND later.created_at > attempts.at \
               AND report ->> 'revision' IS NOT NULL) \
         UNION ALL SELECT app_id::text, 'alert', summary, cause, '' FROM alerts JOIN selected USING (app_id) \
           WHERE is_firing AND kind NOT IN ('crash-loop', 'out-of-memory', 'deployment-failed', 'certificate-expiring') \
         UNION ALL SELECT selected.app_id::text, 'certificate', routes.domain, problem, '' \
           FROM managed_certificates AS managed JOIN routes USING (domain) \
             JOIN selected ON parent_ref = 'controller/apps/' || selected.app_id::text \
           WHERE problem IS NOT NULL AND routes.deleted_at IS NULL AND path = '/' AND NOT shadowed \
             AND (routes.certificate_id IS NULL OR replaces_upload) \
             AND settings ->> 'auto_certificate' IS DISTINCT FROM 'false'"
    );
    uncached::all(db, &query, &[&apps], problem).await
}

/// The app, the domain and the PEM text of each certificate that a user has uploaded.
pub(crate) async fn own_certificates(
    db: &impl Db,
    apps: &[String],
) -> Result<Vec<(AppId, String, String)>> {
    let query = "SELECT app_id, domain, cert FROM unnest($1::text[]) AS app_id \
         JOIN routes ON parent_ref = 'controller/apps/' || app_id JOIN certificates ON certificates.id = certificate_id \
         WHERE routes.deleted_at IS NULL AND path = '/' AND NOT shadowed";
    let read = |row: &Row| {
        Ok((rows::parsed(row, "app_id")?, rows::text(row, "domain")?, rows::text(row, "cert")?))
    };
    all(db, query, &[&apps], read).await
}

fn problem(row: &Row) -> Result<(AppId, AppProblem)> {
    let (subject, cause) = (rows::text(row, "subject")?, rows::text(row, "cause")?);
    let failure = rows::text(row, "failure")?.parse().ok();
    let failure = failure.filter(|kind| *kind != FailureKind::Other);
    let title = failure.map(FailureKind::title).unwrap_or_default().to_owned();
    Ok((
        rows::parsed(row, "app_id")?,
        AppProblem { kind: rows::parsed(row, "kind")?, subject, cause, title },
    ))
}
