//! Queries of the quotas of teams, and of what teams use. Of system apps, only its database servers are counted.

use appliance_api::redis::DEFAULT_MEMORY;
use controller_api::{
    JobUuid, META_DATABASE, META_DATABASE_DISK, META_DATABASE_OF, META_DATABASE_SERVER,
    META_DATABASE_VERSION, QuotaLimits, QuotaUsage,
};
use kit_ids::AppId;
use kit_pg::Row;

use super::change::Change;
use super::{Db, execute, first, one, rows};
use crate::error::Result;

const LIMITS: &str = "max_apps, max_memory, max_databases, max_database_disk";
const NOT_SYSTEM: &str = "apps.meta ->> 'flynn-system-app' IS DISTINCT FROM 'true'";
const JOB_IS_ACTIVE: &str = "jobs.state IN ('pending', 'starting', 'up', 'stopping')";

pub(crate) async fn limits(db: &impl Db, team: &str) -> Result<QuotaLimits> {
    one(db, &format!("SELECT {LIMITS} FROM teams WHERE name = $1"), &[&team], limits_from_row).await
}

/// Locks the team's row until the transaction ends. Foreign keys to it do not wait for this lock.
pub(crate) async fn lock(db: &impl Db, team: &str) -> Result<QuotaLimits> {
    let query = format!("SELECT {LIMITS} FROM teams WHERE name = $1 FOR NO KEY UPDATE");
    one(db, &query, &[&team], limits_from_row).await
}

/// The app's team with its limits. None if the team has none, or the app is not counted.
pub(crate) async fn of_app(db: &impl Db, app: &AppId) -> Result<Option<(String, QuotaLimits)>> {
    let query = format!(
        "SELECT teams.name, {LIMITS} FROM apps JOIN teams ON teams.name = apps.team \
         WHERE apps.id = $1::text::uuid AND apps.deleted_at IS NULL AND {NOT_SYSTEM} \
           AND num_nonnulls(max_apps, max_memory, max_databases) > 0"
    );
    let read = |row: &Row| Ok((rows::text(row, "name")?, limits_from_row(row)?));
    first(db, &query, &[&app.as_str()], read).await
}

pub(crate) async fn set(change: &Change<'_>, team: &str, limits: &QuotaLimits) -> Result<()> {
    let query = "UPDATE teams SET max_apps = $2, max_memory = $3, max_databases = $4, max_database_disk = $5 WHERE name = $1";
    let [apps, memory, databases, disk] =
        [limits.apps, limits.memory, limits.databases, limits.database_disk]
            .map(|limit| limit.map(|limit| i64::try_from(limit).unwrap_or(i64::MAX)));
    execute(change.tx(), query, params! { team, apps, memory, databases, disk }).await
}

/// What a team uses, or one app of it.
///
/// The two formations of a running deployment are replaced by its desired counts, with the limits of whichever
/// release needs more: it ends with one of the two. A one-off job counts while it is active, and for a minute before
/// the scheduler has reported it. A detached resource outlives its app, and keeps counting. The servers of a Redis
/// resource count with the part of their memory limit that is above the default. Other database servers count for the
/// team alone: all their replicas, without their providers.
pub(crate) async fn usage(db: &impl Db, team: &str, app: Option<&AppId>) -> Result<QuotaUsage> {
    let query = format!(
        "WITH owners AS (SELECT id AS app_id, deleted_at IS NULL AS is_live FROM apps \
           WHERE team = $1 AND {NOT_SYSTEM} AND ($2::text IS NULL OR id = $2::text::uuid)), \
         owned AS (SELECT app_id FROM owners WHERE is_live), \
         counted AS (SELECT app_id, 0 AS free FROM owned UNION SELECT servers.id, {DEFAULT_MEMORY} FROM resources \
           JOIN owners ON owners.app_id = owner_id JOIN apps AS servers ON servers.name = resources.env ->> 'FLYNN_REDIS' \
           WHERE resources.deleted_at IS NULL AND servers.deleted_at IS NULL AND servers.meta ? '{META_DATABASE_OF}'), \
         running AS (SELECT * FROM deployments JOIN counted USING (app_id) WHERE finished_at IS NULL), \
         wanted AS ( \
           SELECT app_id, release_id AS slot, release_id, processes FROM formations JOIN counted USING (app_id) \
             WHERE deleted_at IS NULL AND NOT EXISTS (SELECT 1 FROM running WHERE running.app_id = formations.app_id \
               AND formations.release_id IN (old_release_id, new_release_id)) \
           UNION SELECT app_id, id, new_release_id, processes FROM running \
           UNION SELECT app_id, id, old_release_id, processes FROM running WHERE NOT from_nothing), \
         sizes AS ( \
           SELECT wanted.app_id, slot, sum(counts.value::numeric * greatest(0, coalesce( \
             (releases.processes -> counts.key #>> '{{resources,memory,limit}}')::numeric, $3::bigint) - free)) AS memory \
           FROM wanted JOIN counted USING (app_id) JOIN releases ON releases.id = wanted.release_id, jsonb_each_text(wanted.processes) AS counts \
           WHERE releases.processes ? counts.key GROUP BY wanted.app_id, slot, wanted.release_id), \
         team_servers AS ( \
           SELECT releases.processes -> kind AS process, resized, \
             greatest(1, (coalesce(deployments.processes, formations.processes) ->> kind)::numeric) AS replicas \
           FROM (SELECT id, release_id, meta ->> '{META_DATABASE}' AS kind, \
               substring(meta ->> '{META_DATABASE_DISK}' FROM '^[0-9]+$')::numeric AS resized FROM apps \
             WHERE $2::text IS NULL AND team = $1 AND deleted_at IS NULL AND NOT {NOT_SYSTEM} \
               AND meta ? '{META_DATABASE_SERVER}' AND meta ? '{META_DATABASE_VERSION}' \
               AND NOT meta ? 'flynn-database-drill') AS own \
           LEFT JOIN deployments ON deployments.app_id = own.id AND deployments.finished_at IS NULL \
           LEFT JOIN formations ON formations.app_id = own.id AND formations.release_id = own.release_id \
           JOIN releases ON releases.id = coalesce(deployments.new_release_id, own.release_id)), \
         used AS (SELECT max(memory) AS memory FROM sizes GROUP BY app_id, slot \
           UNION ALL SELECT replicas * (process #>> '{{resources,memory,limit}}')::numeric FROM team_servers \
           UNION ALL SELECT memory FROM job_reservations JOIN owned USING (app_id) LEFT JOIN jobs ON jobs.uuid = job \
             WHERE coalesce({JOB_IS_ACTIVE}, job_reservations.created_at > now() - interval '1 minute')) \
         SELECT (SELECT count(*) FROM owned) AS apps, \
           (SELECT least(coalesce(sum(memory), 0), {max})::bigint FROM used) AS memory, \
           (SELECT least(coalesce(sum(replicas * greatest(resized, (process #>> '{{volumes,0,size}}')::numeric)), 0), \
             {max})::bigint FROM team_servers) AS database_disk, \
           (SELECT count(*) FROM resources JOIN owners ON owners.app_id = owner_id WHERE deleted_at IS NULL) AS databases",
        max = i64::MAX
    );
    let defaults = controller_api::with_defaults(controller_api::Resources::default());
    let default_memory = defaults.get(host_api::ResourceKind::Memory).limit;
    let row = db.query_one(&query, params! { team, rows::text_of(app), default_memory }).await?;
    let count = |column: &str| row.try_get(column).map(i64::unsigned_abs);
    Ok(QuotaUsage {
        apps: count("apps")?,
        memory: count("memory")?,
        databases: count("databases")?,
        database_disk: count("database_disk")?,
    })
}

/// Also deletes the reservations of jobs that have exited or never started.
pub(crate) async fn reserve(db: &impl Db, app: &AppId, job: &JobUuid, memory: i64) -> Result<()> {
    let insert = "INSERT INTO job_reservations (job, app_id, memory) VALUES ($1::text::uuid, $2::text::uuid, $3)";
    db.execute(insert, params! { job.as_str(), app.as_str(), memory }).await?;
    let delete = format!(
        "DELETE FROM job_reservations WHERE job IN (SELECT job FROM job_reservations AS stale \
           LEFT JOIN jobs ON jobs.uuid = job WHERE NOT coalesce({JOB_IS_ACTIVE}, stale.created_at > now() - interval '1 hour') \
           FOR UPDATE OF stale SKIP LOCKED)"
    );
    execute(db, &delete, &[]).await
}

pub(crate) async fn cancel_reservation(db: &impl Db, job: &JobUuid) -> Result<()> {
    execute(db, "DELETE FROM job_reservations WHERE job = $1::text::uuid", &[&job.as_str()]).await
}

fn limits_from_row(row: &Row) -> Result<QuotaLimits> {
    let limit =
        |column: &str| row.try_get(column).map(|limit: Option<i64>| limit.map(i64::unsigned_abs));
    Ok(QuotaLimits {
        apps: limit("max_apps")?,
        memory: limit("max_memory")?,
        databases: limit("max_databases")?,
        database_disk: limit("max_database_disk")?,
    })
}
