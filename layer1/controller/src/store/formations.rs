//! Queries of formations: the job counts and tags of a release in an app.

use controller_api::{ExpandedFormation, Formation, Hold, JobUuid, RestartStep};
use kit_ids::AppId;
use kit_pg::{Json as Jsonb, Row};

use super::change::Change;
use super::{
    AppFilter, Db, OF_APPS, all, apps, artifacts, execute, optional_row, query_rows, releases,
    rows, scale_requests, uncached,
};
use crate::error::{Error, Result};

const COLUMNS: &str = "app_id::text AS app_id, release_id::text AS release_id, processes, tags, created_at, updated_at";

/// The further columns of an expanded formation. Planning their subqueries takes milliseconds.
const EXPANSION: &str = "deleted_at, ARRAY(SELECT policy.type FROM scaling_policies AS policy \
       JOIN apps AS owner ON owner.id = policy.app_id WHERE policy.sleeping \
       AND policy.app_id = formations.app_id AND owner.release_id = formations.release_id) AS sleeping, \
     (SELECT restart_step FROM deployments WHERE deployments.app_id = formations.app_id \
       AND new_release_id = formations.release_id AND finished_at IS NULL) AS restart_step, \
     EXISTS (SELECT 1 FROM deployments WHERE deployments.app_id = formations.app_id \
       AND finished_at IS NULL) AS deploying, \
     (SELECT strategy FROM deployments WHERE deployments.app_id = formations.app_id \
       AND finished_at IS NULL) AS deployment_strategy, \
     (SELECT jsonb_agg(uuid) FROM jobs WHERE jobs.release_id = formations.release_id AND state = 'stopping' \
       AND (EXISTS (SELECT 1 FROM deployments WHERE new_release_id = jobs.release_id \
           AND status = 'complete' AND restart -> 'jobs' ? uuid::text) \
         OR EXISTS (SELECT 1 FROM scaling_policies AS policy JOIN apps AS owner ON owner.id = policy.app_id \
             JOIN releases AS running ON running.id = owner.release_id \
           WHERE running.id = jobs.release_id AND policy.type = jobs.type AND policy.sleep_after IS NOT NULL \
             AND NOT policy.sleeping AND owner.strategy <> 'one-down-one-up' \
             AND NOT (running.processes -> jobs.type) ?| ARRAY['volumes', 'data', 'host_network'] \
             AND NOT EXISTS (SELECT 1 FROM deployments WHERE deployments.app_id = owner.id AND finished_at IS NULL) \
             AND NOT EXISTS (SELECT 1 FROM scale_requests AS request WHERE request.release_id = running.id \
               AND request.state = 'pending')))) AS replaced";

const IS_ACTIVE: &str = "deleted_at IS NULL AND processes IS NOT NULL AND \
     (SELECT coalesce(sum(value::int), 0) FROM jsonb_each_text(processes)) > 0";

/// The stored size of an expanded formation.
const SIZE: &str = "coalesce(octet_length(tags::text), 0) \
     + (SELECT coalesce(octet_length(meta::text), 0) FROM apps WHERE apps.id = formations.app_id) \
     + (SELECT octet_length(releases::text) FROM releases WHERE releases.id = formations.release_id) \
     + (SELECT coalesce(sum(octet_length(artifacts::text)), 0) FROM release_artifacts \
        JOIN artifacts ON artifacts.id = artifact_id WHERE release_artifacts.release_id = formations.release_id) \
     AS size";

/// An expanded formation without its release and artifacts. They are its large parts and never change, so they can be
/// read later than the rest.
pub(crate) struct Partial {
    release: String,
    formation: ExpandedFormation,
}

impl Partial {
    pub(crate) fn app(&self) -> Option<&AppId> {
        self.formation.app.as_ref()?.id.as_ref()
    }

    /// The formation with only the ID of its release.
    pub(crate) fn without_release(self) -> ExpandedFormation {
        let release =
            controller_api::Release { id: self.release.parse().ok(), ..Default::default() };
        ExpandedFormation { release: Some(release), ..self.formation }
    }
}

/// The formations that have a count above zero and are not held, with their sizes.
pub(crate) async fn active(db: &impl Db, apps: AppFilter<'_>) -> Result<Vec<(Partial, i64)>> {
    let query = format!(
        "SELECT {COLUMNS}, {EXPANSION}, {SIZE} FROM formations WHERE {IS_ACTIVE} \
         AND EXISTS (SELECT 1 FROM apps WHERE apps.id = app_id AND apps.deleted_at IS NULL) \
         AND {OF_APPS} ORDER BY updated_at DESC"
    );
    let mut found = with_sizes(db, &uncached::query_rows(db, &query, &[&apps]).await?).await?;
    found.retain(|(partial, _)| !partial.formation.processes.is_empty());
    Ok(found)
}

/// The IDs of the releases that have a count above zero in the app.
pub(crate) async fn active_releases(db: &impl Db, app: &AppId) -> Result<Vec<String>> {
    let query = format!(
        "SELECT release_id::text AS id FROM formations WHERE app_id = $1::text::uuid AND {IS_ACTIVE}"
    );
    all(db, &query, &[&app.as_str()], |row| rows::text(row, "id")).await
}

/// The formations of an app, the newest first.
pub(crate) async fn of_app(db: &impl Db, app: &AppId) -> Result<Vec<Formation>> {
    let query = format!(
        "SELECT {COLUMNS} FROM formations WHERE app_id = $1::text::uuid AND deleted_at IS NULL \
         ORDER BY created_at DESC"
    );
    all(db, &query, &[&app.as_str()], from_row).await
}

/// Formations changed at or after a time, the latest first.
pub(crate) async fn changed_since(
    db: &impl Db,
    since: controller_api::Timestamp,
) -> Result<Vec<(Partial, i64)>> {
    let query = format!(
        "SELECT {COLUMNS}, {EXPANSION}, {SIZE} FROM formations WHERE deleted_at IS NULL AND updated_at >= $1 \
         ORDER BY updated_at DESC"
    );
    with_sizes(db, &query_rows(db, &query, &[&since.0]).await?).await
}

/// A formation as it is now, deleted ones included; none when there never was one.
pub(crate) async fn expanded(
    db: &impl Db,
    app: &str,
    release: &str,
) -> Result<Option<ExpandedFormation>> {
    match find_row(db, app, release, EXPANSION).await? {
        Some(row) => Ok(complete(db, expand_all(db, &[row]).await?).await?.pop()),
        None => Ok(None),
    }
}

/// A formation that was not deleted.
pub(crate) async fn find(db: &impl Db, app: &AppId, release: &str) -> Result<Option<Formation>> {
    match find_row(db, app.as_str(), release, "deleted_at").await? {
        Some(row) if rows::maybe_time(&row, "deleted_at")?.is_none() => from_row(&row).map(Some),
        Some(_) | None => Ok(None),
    }
}

/// Records that the release has served, so that it can be rolled back to.
pub(crate) async fn record_served(change: &Change<'_>, app: &AppId, release: &str) -> Result<()> {
    let query = "UPDATE formations SET served = nextval('servings') \
         WHERE app_id = $1::text::uuid AND release_id = $2::text::uuid AND deleted_at IS NULL \
         AND EXISTS (SELECT 1 FROM jsonb_each(coalesce(processes, '{}')) WHERE value <> '0')";
    execute(change.tx(), query, &[&app.as_str(), &release]).await
}

/// A formation's row with `extra_columns`, deleted ones included.
async fn find_row(
    db: &impl Db,
    app: &str,
    release: &str,
    extra_columns: &str,
) -> Result<Option<Row>> {
    if !kit_ids::is_uuid(release) {
        return Ok(None);
    }
    let query = format!(
        "SELECT {COLUMNS}, {extra_columns} FROM formations \
         WHERE app_id = $1::text::uuid AND release_id = $2::text::uuid"
    );
    Ok(optional_row(db, &query, &[&app, &release]).await?)
}

fn from_row(row: &Row) -> Result<Formation> {
    Ok(Formation {
        app: Some(rows::parsed(row, "app_id")?),
        release: Some(rows::parsed(row, "release_id")?),
        processes: rows::maybe_json(row, "processes")?,
        tags: rows::maybe_json(row, "tags")?,
        created_at: rows::maybe_time(row, "created_at")?,
        updated_at: rows::maybe_time(row, "updated_at")?,
    })
}

async fn with_sizes(db: &impl Db, found: &[Row]) -> Result<Vec<(Partial, i64)>> {
    let partials = expand_all(db, found).await?.into_iter().zip(found);
    partials.map(|(partial, row)| Ok((partial, row.try_get("size")?))).collect()
}

/// Completes the formations of one page of a list.
pub(crate) async fn page(db: kit_pg::Client, page: Vec<Partial>) -> Result<Vec<ExpandedFormation>> {
    complete(&db, page).await
}

/// Adds releases and artifacts, which may be deleted while jobs of the formation still run.
async fn complete(db: &impl Db, partials: Vec<Partial>) -> Result<Vec<ExpandedFormation>> {
    let release_ids: Vec<&str> = partials.iter().map(|partial| partial.release.as_str()).collect();
    let releases = releases::find_all(db, &release_ids).await?;
    let artifact_ids = releases.values().flat_map(|release| &release.artifacts);
    let artifact_ids: Vec<&str> = artifact_ids.map(|id| id.as_str()).collect();
    let artifacts = artifacts::find_all(db, &artifact_ids).await?;
    let complete = |Partial { release, formation }| {
        let release = releases.get(&release).ok_or(Error::NotFound)?;
        let artifacts = release.artifacts.iter().filter_map(|id| artifacts.get(id.as_str()));
        let (release, artifacts) = (Some(release.clone()), artifacts.cloned().collect());
        Ok(ExpandedFormation { release, artifacts, ..formation })
    };
    partials.into_iter().map(complete).collect()
}

/// Adds the apps and pending requests. A list may have all formations, so the number of queries
/// is constant. They belong together: `db` is a snapshot. The formations of held apps get no counts, so that no
/// scheduler starts their jobs, and a sleeping process type gets a count of zero.
async fn expand_all(db: &impl Db, found: &[Row]) -> Result<Vec<Partial>> {
    let ids =
        |column| found.iter().map(|row| row.try_get(column)).collect::<Result<Vec<&str>, _>>();
    let (app_ids, release_ids) = (ids("app_id")?, ids("release_id")?);
    let apps = apps::find_all(db, &app_ids).await?;
    let mut pending = scale_requests::pending(db, &release_ids).await?;
    let is_held = super::hold::is_held(db).await?;
    let expand = |row: &Row| {
        let mut formation = from_row(row)?;
        let sleeping: Vec<String> = row.try_get("sleeping")?;
        for (_, count) in
            formation.processes.iter_mut().flatten().filter(|(name, _)| sleeping.contains(name))
        {
            *count = 0;
        }
        let key = (rows::text(row, "app_id")?, rows::text(row, "release_id")?);
        let app = apps.get(&key.0).ok_or(Error::NotFound)?;
        let has_jobs = formation.processes.iter().flatten().any(|(_, count)| *count > 0);
        let may_run = !(is_held && has_jobs && Hold::applies_to(app));
        // A strategy from `app.json` is stored in the app only when its first deployment completes.
        let strategy = rows::maybe(row, "deployment_strategy")?.or(app.strategy);
        let formation = ExpandedFormation {
            app: Some(controller_api::App { strategy, ..app.clone() }),
            release: None,
            artifacts: Vec::new(),
            processes: formation.processes.filter(|_| may_run).unwrap_or_default(),
            tags: formation.tags.unwrap_or_default(),
            updated_at: rows::time(row, "updated_at")?,
            deleted: rows::maybe_time(row, "deleted_at")?.is_some(),
            pending_scale_request: pending.remove(&key).filter(|_| may_run),
            restart_step: restart_step(row)?,
            deploying: row.try_get("deploying")?,
        };
        Ok(Partial { release: key.1, formation })
    };
    found.iter().map(expand).collect()
}

/// The old jobs of a complete restart may still be stopping. They stay listed as replaced, because the scheduler would
/// otherwise hold back one new job for each of them. So do the jobs of a process type that woke while they were
/// stopping, unless it must not have more jobs than its count, or a deployment or scale request waits for their exit.
fn restart_step(row: &Row) -> Result<Option<RestartStep>> {
    let mut step: Option<RestartStep> = rows::maybe_json(row, "restart_step")?;
    if let Some(replaced) = rows::maybe_json::<Vec<JobUuid>>(row, "replaced")? {
        step.get_or_insert_default().replace.extend(replaced);
    }
    Ok(step)
}

pub(crate) async fn delete(change: &Change<'_>, app: &AppId, release: &str) -> Result<()> {
    let query = "UPDATE formations SET deleted_at = now(), updated_at = now(), processes = NULL \
             WHERE app_id = $1::text::uuid AND release_id = $2::text::uuid";
    execute(change.tx(), query, &[&app.as_str(), &release]).await
}

/// Two requests for one formation follow each other: each sees the counts the other left.
pub(crate) async fn lock(change: &Change<'_>, app: &AppId, release: &str) -> Result<()> {
    let query = "SELECT pg_advisory_xact_lock(hashtextextended($1, 0))";
    execute(change.tx(), query, &[&format!("formation:{app}:{release}")]).await
}

pub(crate) async fn upsert(
    change: &Change<'_>,
    app: &AppId,
    release: &str,
    formation: &Formation,
) -> Result<()> {
    let query = "INSERT INTO formations (app_id, release_id, processes, tags) \
         VALUES ($1::text::uuid, $2::text::uuid, $3, $4) \
         ON CONFLICT (app_id, release_id) DO UPDATE SET processes = $3, tags = $4, \
           updated_at = now(), deleted_at = NULL, \
           created_at = CASE WHEN formations.deleted_at IS NULL THEN formations.created_at ELSE now() END";
    let processes = formation.processes.as_ref().map(Jsonb);
    let tags = formation.tags.as_ref().map(Jsonb);
    execute(change.tx(), query, &[&app.as_str(), &release, &processes, &tags]).await
}
