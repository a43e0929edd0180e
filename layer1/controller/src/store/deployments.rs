//! Queries of deployments, and their events.

use std::time::Duration;

use controller_api::{
    App, Cancellation, Deployment, DeploymentEvent, DeploymentStatus, EventType, JobState,
    META_DEPLOY_BATCH_SIZE, REASON_DEPLOY_IN_PROGRESS, Release, Strategy,
};
use kit_http::ApiError;
use kit_ids::{AppId, DeploymentId, ReleaseId};
use kit_pg::{Json as Jsonb, PgError, Row};
use rollout::Owner;
use serde::{Deserialize, Serialize};

use super::change::{Change, Op};
use super::desired::DesiredCounts;
use super::{Db, all, apps, execute, exists, first, optional_row, rows, single_row};
use crate::error::{Error, Result};

const COLUMNS: &str = "id::text AS id, app_id::text AS app_id, old_release_id::text AS old_release_id, \
     new_release_id::text AS new_release_id, strategy, status, processes, tags, deploy_timeout, \
     deploy_batch_size, created_at, finished_at, failure, proven, from_nothing, restart, requests, rollback, \
     command_run_id::text AS command_run_id, next_deployment_id::text AS next_deployment_id, \
     has_woken, responding, warnings, is_stuck, cancellation, owner, startup";

pub(crate) async fn of_app(db: &impl Db, app: &AppId) -> Result<Vec<Deployment>> {
    let query = format!(
        "SELECT {COLUMNS} FROM deployments WHERE app_id = $1::text::uuid ORDER BY created_at DESC"
    );
    all(db, &query, &[&app.as_str()], from_row).await
}

/// The worker's state of a deployment, which clients do not see.
pub(crate) struct Progress {
    pub(crate) from_nothing: bool,
    pub(crate) proven: Vec<String>,
    pub(crate) failure: Option<String>,
    /// Whether it has woken a sleeping process type.
    pub(crate) has_woken: bool,
    /// The services whose old jobs responded to the startup probe; `None` until they have been probed.
    pub(crate) responding: Option<Vec<String>>,
    pub(crate) startup: Option<Startup>,
    owner: Owner,
}

/// What a compose operation and the deployment of one of its services tell each other.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Startup {
    /// Whether a job was up before, so that a failure returns to its release.
    pub(crate) is_protected: bool,
    /// Whether it is enough that the processes have started, unless it is protected.
    pub(crate) until_started: bool,
    /// Whether the new processes have started. It stays unset if they come up without delay.
    pub(crate) has_started: bool,
    /// Why the jobs are not up, if the deployment completes without them.
    pub(crate) problem: Option<String>,
}

impl Progress {
    pub(crate) fn owner_in(&self, app: &App) -> Owner {
        if app.is_system() { Owner::Platform } else { self.owner }
    }
}

/// The stored names of the operations that start deployments.
const OWNERS: [(Owner, &str); 3] = [
    (Owner::Resource, "resource"),
    (Owner::Credentials, "credentials"),
    (Owner::Compose, "compose"),
];

pub(crate) async fn find(db: &impl Db, id: &DeploymentId) -> Result<(Deployment, Progress)> {
    let query = format!("SELECT {COLUMNS} FROM deployments WHERE id = $1::text::uuid");
    let row = optional_row(db, &query, &[&id.as_str()]).await?.ok_or(Error::NotFound)?;
    let stored: Option<&str> = row.try_get("owner")?;
    let owner = OWNERS.iter().find(|(_, name)| Some(*name) == stored);
    let progress = Progress {
        owner: owner.map_or(Owner::Client, |(owner, _)| *owner),
        from_nothing: row.try_get("from_nothing")?,
        proven: row.try_get("proven")?,
        failure: row.try_get("failure")?,
        has_woken: row.try_get("has_woken")?,
        responding: row.try_get("responding")?,
        startup: rows::maybe_json(&row, "startup")?,
    };
    Ok((from_row(&row)?, progress))
}

/// The app's running deployment, if it is to or from this release.
pub(crate) async fn in_progress(
    change: &Change<'_>,
    app: &AppId,
    release: &ReleaseId,
) -> Result<Option<Deployment>> {
    let query = format!(
        "SELECT {COLUMNS} FROM deployments WHERE app_id = $1::text::uuid AND finished_at IS NULL \
         AND $2::text::uuid IN (old_release_id, new_release_id)"
    );
    first(change.tx(), &query, &[&app.as_str(), &release.as_str()], from_row).await
}

/// Whether the app has changed to another release since this one was created.
pub(crate) async fn has_completed_since(
    db: &impl Db,
    app: &AppId,
    release: &Release,
) -> Result<bool> {
    let query = "SELECT 1 FROM deployments WHERE app_id = $1::text::uuid AND status = 'complete' \
         AND new_release_id IS DISTINCT FROM old_release_id \
         AND finished_at > (SELECT created_at FROM releases WHERE id = $2::text::uuid) LIMIT 1";
    exists(db, query, params! { app.as_str(), rows::text_of(release.id.as_ref()) }).await
}

pub(crate) async fn is_running(change: &Change<'_>, app: &App) -> Result<bool> {
    let query = "SELECT 1 FROM deployments WHERE app_id = $1::text::uuid AND finished_at IS NULL";
    exists(change.tx(), query, &[&apps::id(app)?.as_str()]).await
}

/// The app's newest release of the last day that has had no deployment. Its push may be running its release command.
pub(crate) async fn awaited_release(db: &impl Db, app: &AppId) -> Result<Option<ReleaseId>> {
    let query = "SELECT id::text AS id FROM releases WHERE app_id = $1::text::uuid AND deleted_at IS NULL \
         AND created_at > now() - interval '1 day' AND NOT EXISTS (SELECT 1 FROM deployments \
         WHERE deployments.app_id = releases.app_id AND new_release_id = releases.id) \
         ORDER BY created_at DESC LIMIT 1";
    first(db, query, &[&app.as_str()], |row| rows::parsed(row, "id")).await
}

/// The app's unfinished deployment.
pub(crate) async fn running(db: &impl Db, app: &AppId) -> Result<Option<DeploymentId>> {
    let query = "SELECT id::text AS id FROM deployments WHERE app_id = $1::text::uuid AND finished_at IS NULL";
    first(db, query, &[&app.as_str()], |row| rows::parsed(row, "id")).await
}

pub(crate) async fn refuse_concurrent(change: &Change<'_>, app: &App) -> Result<()> {
    if is_running(change, app).await? { Err(already_in_progress()) } else { Ok(()) }
}

pub(crate) fn already_in_progress() -> Error {
    let text = "Cannot create deploy, there is already one in progress for this app.";
    ApiError::validation_plain(text).with_reason(REASON_DEPLOY_IN_PROGRESS).into()
}

/// Its time is not the transaction's, because one transaction may start two deployments.
pub(crate) async fn insert(
    change: &Change<'_>,
    app: &App,
    release: &Release,
    status: DeploymentStatus,
    wanted: Option<&DesiredCounts>,
    from_nothing: bool,
) -> Result<Deployment> {
    let query = format!(
        "INSERT INTO deployments (app_id, old_release_id, new_release_id, strategy, status, \
           deploy_timeout, deploy_batch_size, processes, tags, from_nothing, created_at, finished_at) \
         VALUES ($1::text::uuid, $2::text::uuid, $3::text::uuid, $4, $5, $6, $7, $8, $9, $10, \
           clock_timestamp(), CASE WHEN $5 = 'complete' THEN clock_timestamp() END) RETURNING {COLUMNS}"
    );
    let (app_id, old) = (apps::id(app)?, rows::text_of(app.release.as_ref()));
    let new = release.id.clone().ok_or(Error::NotFound)?;
    let strategy = app.strategy.unwrap_or(Strategy::AllAtOnce).as_str();
    let batch: Option<i32> =
        app.meta.get(META_DEPLOY_BATCH_SIZE).and_then(|size| size.parse().ok());
    let processes = wanted.map(|wanted| Jsonb(&wanted.processes));
    let tags = wanted.map(|wanted| Jsonb(&wanted.tags));
    let timeout = timeout(change.tx(), app, release).await?;
    let values = params! {
        app_id.as_str(), old, new.as_str(), strategy, status.as_str(), timeout, batch,
        processes, tags, from_nothing,
    };
    match single_row(change.tx(), &query, values).await {
        Ok(row) => from_row(&row),
        Err(PgError::Unique { constraint }) if constraint == "deployments_unfinished" => {
            Err(already_in_progress())
        }
        Err(error) => Err(error.into()),
    }
}

/// The app's timeout in seconds, or more if a command check of the release allows its process more time to start.
pub(crate) async fn timeout(db: &impl Db, app: &App, release: &Release) -> Result<i32> {
    /// Seconds for starting the job before its first check.
    const MARGIN: u64 = 30;
    let image = release.artifacts.last().filter(|_| !release.types_with_run_settings().is_empty());
    let Some(image) = image else { return Ok(app.deploy_timeout) };
    let image = Vec::from_iter(crate::error::optional(super::artifacts::find(db, image).await)?);
    let needed = controller_api::JobBuilder::new(app, release, &image)
        .map_or(0, |builder| builder.time_to_healthy().as_secs());
    let needed = if needed == 0 { 0 } else { needed + MARGIN };
    Ok(app.deploy_timeout.max(needed.try_into().unwrap_or(i32::MAX)))
}

/// The current desired counts of an app that is being deployed.
pub(crate) fn desired_counts(deployment: &Deployment) -> DesiredCounts {
    DesiredCounts { processes: deployment.processes.clone(), tags: deployment.tags.clone() }
}

/// Changes the desired counts of an app that is being deployed. When a request asks for jobs (`starts`), a
/// rollback gives them to the old release, even if it had none before.
pub(crate) async fn set_desired_counts(
    change: &Change<'_>,
    deployment: &Deployment,
    wanted: &DesiredCounts,
    starts: bool,
) -> Result<()> {
    let query = "UPDATE deployments SET processes = $2, tags = $3, \
         from_nothing = from_nothing AND NOT $4 WHERE id = $1::text::uuid";
    let id = rows::text_of(deployment.id.as_ref()).unwrap_or_default();
    let (processes, tags) = (Jsonb(&wanted.processes), Jsonb(&wanted.tags));
    execute(change.tx(), query, &[&id, &processes, &tags, &starts]).await
}

/// Finishes a deployment and announces it.
pub(crate) async fn finish(
    change: &mut Change<'_>,
    deployment: &Deployment,
    status: DeploymentStatus,
    error: &str,
) -> Result<()> {
    let id = rows::text_of(deployment.id.as_ref()).unwrap_or_default();
    let query = "UPDATE deployments SET status = $2, finished_at = clock_timestamp(), \
         requests = $3, is_stuck = false WHERE id = $1::text::uuid AND finished_at IS NULL";
    let requests = deployment.requests.map(Jsonb);
    execute(change.tx(), query, &[&id, &status.as_str(), &requests]).await?;
    if let Some(app) = &deployment.app {
        super::scaling::restart_idle_time(change, app).await?;
    }
    let detail = EventDetail { error, job: None };
    announce(change, deployment, status, Op::Update, &detail)
}

/// What a deployment's event holds besides its status.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EventDetail<'a> {
    /// A process type and the state of its job.
    pub(crate) job: Option<(&'a str, JobState)>,
    /// Why the deployment failed, or what it waits for.
    pub(crate) error: &'a str,
}

pub(crate) fn announce(
    change: &mut Change<'_>,
    deployment: &Deployment,
    status: DeploymentStatus,
    op: Op,
    detail: &EventDetail<'_>,
) -> Result<()> {
    let event = DeploymentEvent {
        app: deployment.app.clone(),
        deployment: deployment.id.clone(),
        release: deployment.new_release.clone(),
        status: Some(status),
        job_type: detail.job.map(|(name, _)| name.to_owned()).unwrap_or_default(),
        job_state: detail.job.map(|(_, state)| state),
        error: detail.error.to_owned(),
        requests: deployment.requests,
        warnings: if status == DeploymentStatus::Complete {
            deployment.warnings.clone()
        } else {
            Vec::new()
        },
        canceled: deployment.cancellation.is_some(),
    };
    let id = rows::text_of(deployment.id.as_ref()).unwrap_or_default();
    change.announce(deployment.app.as_ref(), EventType::Deployment, id, op, &event)
}

fn from_row(row: &Row) -> Result<Deployment> {
    Ok(Deployment {
        id: Some(rows::parsed(row, "id")?),
        app: Some(rows::parsed(row, "app_id")?),
        old_release: rows::maybe(row, "old_release_id")?,
        new_release: Some(rows::parsed(row, "new_release_id")?),
        strategy: rows::maybe(row, "strategy")?,
        status: rows::maybe(row, "status")?,
        processes: rows::json(row, "processes")?,
        tags: rows::json(row, "tags")?,
        deploy_timeout: row.try_get("deploy_timeout")?,
        deploy_batch_size: row.try_get("deploy_batch_size")?,
        restart: rows::maybe_json(row, "restart")?,
        rollback: rows::maybe_json(row, "rollback")?,
        created_at: rows::maybe_time(row, "created_at")?,
        finished_at: rows::maybe_time(row, "finished_at")?,
        requests: rows::maybe_json(row, "requests")?,
        command_run: row.try_get("command_run_id")?,
        next_deployment: rows::maybe(row, "next_deployment_id")?,
        warnings: row.try_get("warnings")?,
        stuck: row.try_get("is_stuck")?,
        cancellation: rows::maybe_json(row, "cancellation")?,
    })
}

/// Stores the run of the release command, and the next deployment.
pub(crate) async fn set_links(change: &Change<'_>, deployment: &Deployment) -> Result<()> {
    let query = "UPDATE deployments SET command_run_id = $2::text::uuid, next_deployment_id = $3::text::uuid \
         WHERE id = $1::text::uuid";
    let [id, next] =
        [&deployment.id, &deployment.next_deployment].map(|id| rows::text_of(id.as_ref()));
    execute(change.tx(), query, params! { id, deployment.command_run, next }).await
}

pub(crate) async fn set_rollback(change: &Change<'_>, deployment: &Deployment) -> Result<()> {
    let query = "UPDATE deployments SET rollback = $2 WHERE id = $1::text::uuid";
    let (id, rollback) = (rows::text_of(deployment.id.as_ref()), deployment.rollback.as_ref());
    execute(change.tx(), query, params! { id, rollback.map(Jsonb) }).await
}

pub(crate) async fn set_proven(
    change: &Change<'_>,
    id: &DeploymentId,
    proven: &[String],
    warnings: &[String],
) -> Result<()> {
    let query = "UPDATE deployments SET proven = $2, warnings = warnings || $3::text[] \
         WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&id.as_str(), &proven, &warnings]).await
}

pub(crate) async fn set_startup(
    change: &Change<'_>,
    id: &DeploymentId,
    startup: &Startup,
) -> Result<()> {
    let query = "UPDATE deployments SET startup = $2 WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { id.as_str(), Jsonb(startup) }).await
}

pub(crate) async fn set_woken(change: &Change<'_>, id: &DeploymentId) -> Result<()> {
    let query = "UPDATE deployments SET has_woken = true WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&id.as_str()]).await
}

pub(crate) async fn set_responding(
    change: &Change<'_>,
    id: &DeploymentId,
    services: &[String],
) -> Result<()> {
    let query = "UPDATE deployments SET responding = $2 WHERE id = $1::text::uuid";
    execute(change.tx(), query, &[&id.as_str(), &services]).await
}

/// The services in which jobs of a release must pass the startup probe, because they are replacing jobs that respond.
pub(crate) async fn required_probes(db: &impl Db) -> Result<Vec<(ReleaseId, String)>> {
    let query = "SELECT new_release_id::text AS release, unnest(responding) AS service \
         FROM deployments WHERE finished_at IS NULL AND failure IS NULL";
    all(db, query, &[], |row| Ok((rows::parsed(row, "release")?, row.try_get("service")?))).await
}

/// Whether the app's latest complete deployment probed its new jobs, and found no problem.
pub(crate) async fn last_passed_probe(db: &impl Db, app: &AppId) -> Result<bool> {
    let query = "SELECT responding IS NOT NULL AND warnings = '{}' AS has_passed FROM deployments \
         WHERE app_id = $1::text::uuid AND status = 'complete' AND restart IS NULL \
         ORDER BY created_at DESC LIMIT 1";
    let found = first(db, query, &[&app.as_str()], |row| Ok(row.try_get("has_passed")?)).await?;
    Ok(found.unwrap_or(false))
}

/// The first failure stays.
pub(crate) async fn set_failure(change: &Change<'_>, id: &DeploymentId, why: &str) -> Result<()> {
    let query = "UPDATE deployments SET failure = coalesce(failure, $2), is_stuck = false \
         WHERE id = $1::text::uuid AND finished_at IS NULL";
    execute(change.tx(), query, &[&id.as_str(), &why]).await
}

pub(crate) async fn set_cancellation(
    change: &Change<'_>,
    id: &DeploymentId,
    cancellation: &Cancellation,
) -> Result<()> {
    let query = "UPDATE deployments SET cancellation = $2, failure = $3, is_stuck = false \
         WHERE id = $1::text::uuid";
    execute(change.tx(), query, params! { id.as_str(), Jsonb(cancellation), cancellation.error() })
        .await
}

pub(crate) async fn set_stuck(change: &Change<'_>, id: &DeploymentId, stuck: bool) -> Result<()> {
    let query =
        "UPDATE deployments SET is_stuck = $2 WHERE id = $1::text::uuid AND failure IS NULL";
    execute(change.tx(), query, &[&id.as_str(), &stuck]).await
}

/// Marks a deployment as a step of an operation.
pub(crate) async fn set_owner(
    change: &Change<'_>,
    deployment: &Deployment,
    owner: Owner,
) -> Result<()> {
    let query = "UPDATE deployments SET owner = $2 WHERE id = $1::text::uuid";
    let name = OWNERS.iter().find(|(known, _)| *known == owner).map(|(_, name)| *name);
    execute(change.tx(), query, params! { rows::text_of(deployment.id.as_ref()), name }).await
}

/// How long the slowest of the app's last three deployments that started jobs took.
pub(crate) async fn usual_duration(db: &impl Db, app: &AppId) -> Result<Option<Duration>> {
    let query = "SELECT extract(epoch FROM max(finished_at - created_at))::float8 AS seconds FROM ( \
           SELECT created_at, finished_at FROM deployments WHERE app_id = $1::text::uuid \
           AND status = 'complete' AND proven <> '{}' ORDER BY created_at DESC LIMIT 3) AS recent";
    let seconds: Option<f64> = single_row(db, query, &[&app.as_str()]).await?.try_get("seconds")?;
    Ok(seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()))
}

/// Returns the deployment's app to the first worker that calls this.
pub(crate) async fn start_counting(db: &impl Db, id: &DeploymentId) -> Result<Option<AppId>> {
    let query = "UPDATE deployments SET requests_started = true WHERE id = $1::text::uuid \
         AND NOT requests_started RETURNING app_id::text AS app_id";
    first(db, query, &[&id.as_str()], |row| rows::parsed(row, "app_id")).await
}
