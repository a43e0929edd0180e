//! Deployments. One without jobs to start or stop is complete at once; all others go into the queue, and the
//! worker carries them out step by step.
//!
//! During a deployment its row holds the app's desired counts: scale requests for the old or the new release
//! change them there, and the worker follows (`formations::scaling`).

use axum::extract::{Path, State};
use controller_api::{
    App, Deployment, DeploymentEvent, DeploymentStatus, EventType, JobState,
    META_DEPLOY_BATCH_SIZE, ProcessCounts, Release, Strategy,
};
use kit_http::{ApiError, Json};
use kit_ids::{AppId, DeploymentId, ReleaseId};
use kit_pg::{GenericClient, Json as Jsonb, PgError, Row};
use serde::Deserialize;
use serde_json::Value;

use crate::change::{Change, Op};
use crate::error::{Error, Result};
use crate::formations;
use crate::formations::desired::{self, DesiredCounts};
use crate::queue::{self, Task};
use crate::state::Controller;
use crate::{apps, check, protection, releases, rows};

const COLUMNS: &str = "id::text AS id, app_id::text AS app_id, old_release_id::text AS old_release_id, \
     new_release_id::text AS new_release_id, strategy, status, processes, tags, deploy_timeout, \
     deploy_batch_size, created_at, finished_at, failure, proven, from_nothing";

/// What a request for a deployment holds besides the release.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Request {
    /// The release that the new one was made from; empty when the app had none.
    base: Option<String>,
    /// Counts for an app without running jobs.
    processes: Option<ProcessCounts>,
}

/// `POST /apps/A/deploy`
pub(crate) async fn create(
    State(controller): State<Controller>,
    Path(app): Path<String>,
    Json(body): Json<Value>,
) -> Result<Json<Deployment>> {
    let fields = check::object(body.clone())?;
    check::counts(&fields, "processes")?;
    let request: Request = check::read(fields)?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let app = apps::find_id(change.tx(), &app).await?;
    let app = lock(&change, &app).await?;
    let release = releases::named_in(&change, body).await?;
    refuse_concurrent(&change, &app).await?;
    refuse_outdated_base(&app, request.base.as_deref())?;
    protection::scaling::check_release(change.tx(), &app, &release).await?;
    let (mut wanted, runs) = desired::of_app(change.tx(), &app).await?;
    if !runs {
        let asked = request.processes.unwrap_or_default();
        formations::check_types(&release, &asked)?;
        wanted.processes.extend(asked);
    }
    let deployment = if runs || wanted.has_jobs_of(&release) {
        formations::deployable(&release)?;
        if !runs {
            releases::rules::startable(&release)?;
        }
        begin(&mut change, &app, &release, &wanted, runs).await?
    } else {
        complete_at_once(&mut change, &app, &release, &wanted).await?
    };
    change.commit().await?;
    Ok(Json(Deployment { deploy_batch_size: None, ..deployment }))
}

/// `GET /apps/A/deployments`
pub(crate) async fn list_of_app(
    State(controller): State<Controller>,
    Path(app): Path<String>,
) -> Result<Json<Vec<Deployment>>> {
    let client = controller.client().await?;
    let app = apps::find_id(&client, &app).await?;
    let query = format!(
        "SELECT {COLUMNS} FROM deployments WHERE app_id = $1::text::uuid ORDER BY created_at DESC"
    );
    let found = client.query(&query, &[&app.as_str()]).await?;
    Ok(Json(found.iter().map(from_row).collect::<Result<_, _>>()?))
}

/// `GET /deployments/:id`
pub(crate) async fn get(
    State(controller): State<Controller>,
    Path(id): Path<String>,
) -> Result<Json<Deployment>> {
    let id: DeploymentId = id.parse().map_err(|_| Error::NotFound)?;
    let row = find_row(&controller.client().await?, &id).await?;
    from_row(&row).map(Json)
}

/// A deployment's row, with the columns that only the worker uses.
pub(crate) async fn find_row(db: &impl GenericClient, id: &DeploymentId) -> Result<Row> {
    let query = format!("SELECT {COLUMNS} FROM deployments WHERE id = $1::text::uuid");
    db.query_opt(&query, &[&id.as_str()]).await?.ok_or(Error::NotFound)
}

pub(crate) fn from_row(row: &Row) -> Result<Deployment> {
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
        created_at: rows::maybe_time(row, "created_at")?,
        finished_at: rows::maybe_time(row, "finished_at")?,
    })
}

/// Ends a deployment and announces it.
pub(crate) async fn end(
    change: &mut Change<'_>,
    deployment: &Deployment,
    status: DeploymentStatus,
    error: &str,
) -> Result<()> {
    let id = rows::text_of(deployment.id.as_ref()).unwrap_or_default();
    let query = "UPDATE deployments SET status = $2, finished_at = clock_timestamp() \
         WHERE id = $1::text::uuid AND finished_at IS NULL";
    change.tx().execute(query, &[&id, &status.as_str()]).await?;
    announce(
        change,
        deployment,
        status,
        Op::Update,
        &EventDetail { error, ..EventDetail::default() },
    )
}

/// What a deployment's event holds besides its status.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EventDetail<'a> {
    /// A process type and the state of its job.
    pub(crate) job: Option<(&'a str, JobState)>,
    /// Why the deployment failed, or what it waits for.
    pub(crate) error: &'a str,
}

/// Announces what a deployment waits for. Its status does not change.
pub(crate) fn announce_waiting(
    change: &mut Change<'_>,
    deployment: &Deployment,
    detail: &EventDetail<'_>,
) -> Result<()> {
    announce(change, deployment, DeploymentStatus::Pending, Op::Update, detail)
}

/// Locks the app, so that deployments and scale requests of one app follow each other, and reads it again: it may
/// have changed while the lock was awaited.
pub(crate) async fn lock(change: &Change<'_>, app: &AppId) -> Result<App> {
    let query = "SELECT 1 FROM apps WHERE id = $1::text::uuid FOR UPDATE";
    change.tx().execute(query, &[&app.as_str()]).await?;
    apps::find(change.tx(), app.as_str()).await
}

/// The app's running deployment, if it is to or from this release.
pub(crate) async fn under_way(
    change: &Change<'_>,
    app: &AppId,
    release: &ReleaseId,
) -> Result<Option<Deployment>> {
    let query = format!(
        "SELECT {COLUMNS} FROM deployments WHERE app_id = $1::text::uuid AND finished_at IS NULL \
         AND $2::text::uuid IN (old_release_id, new_release_id)"
    );
    let row = change.tx().query_opt(&query, &[&app.as_str(), &release.as_str()]).await?;
    row.as_ref().map(from_row).transpose()
}

/// The present desired counts of an app that is being deployed.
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
    change.tx().execute(query, &[&id, &processes, &tags, &starts]).await?;
    Ok(())
}

async fn refuse_concurrent(change: &Change<'_>, app: &App) -> Result<()> {
    let query = "SELECT 1 FROM deployments WHERE app_id = $1::text::uuid AND finished_at IS NULL";
    match change.tx().query_opt(query, &[&apps::id(app)?.as_str()]).await? {
        None => Ok(()),
        Some(_) => Err(already_in_progress()),
    }
}

fn already_in_progress() -> Error {
    Error::invalid("Cannot create deploy, there is already one in progress for this app.")
}

/// A release based on another than the current one would undo the changes in between.
fn refuse_outdated_base(app: &App, base: Option<&str>) -> Result<()> {
    let current = rows::text_of(app.release.as_ref()).unwrap_or_default();
    match base {
        Some(base) if !base.eq_ignore_ascii_case(&current) => {
            let named = |id: &str| if id.is_empty() { "none".to_owned() } else { id.to_owned() };
            let text = format!(
                "the app's current release has changed: it is {}, and the new release was made from {}. \
                 Make it again from the current one",
                named(&current),
                named(base)
            );
            Err(ApiError::conflict(text).into())
        }
        Some(_) | None => Ok(()),
    }
}

/// For an app without jobs to start or stop.
async fn complete_at_once(
    change: &mut Change<'_>,
    app: &App,
    release: &Release,
    wanted: &DesiredCounts,
) -> Result<Deployment> {
    let (status, id) = (DeploymentStatus::Complete, apps::id(app)?);
    releases::make_current(change, app, release).await?;
    desired::store(change, &id, wanted).await?;
    let deployment = insert(change, app, release, status, None, false).await?;
    announce(change, &deployment, status, Op::Create, &EventDetail::default())?;
    if app.release.is_some() {
        queue::add(change, &Task::AppGarbageCollection { app: id }).await?;
    }
    Ok(deployment)
}

/// Records the deployment and queues it for the worker.
async fn begin(
    change: &mut Change<'_>,
    app: &App,
    release: &Release,
    wanted: &DesiredCounts,
    runs: bool,
) -> Result<Deployment> {
    let status = DeploymentStatus::Pending;
    let deployment = insert(change, app, release, status, Some(wanted), !runs).await?;
    announce(change, &deployment, status, Op::Create, &EventDetail::default())?;
    let id = deployment.id.clone().ok_or(Error::NotFound)?;
    queue::add(change, &Task::Deployment { id }).await?;
    Ok(deployment)
}

async fn insert(
    change: &Change<'_>,
    app: &App,
    release: &Release,
    status: DeploymentStatus,
    wanted: Option<&DesiredCounts>,
    from_nothing: bool,
) -> Result<Deployment> {
    let query = format!(
        "INSERT INTO deployments (app_id, old_release_id, new_release_id, strategy, status, \
           deploy_timeout, deploy_batch_size, processes, tags, from_nothing, finished_at) \
         VALUES ($1::text::uuid, $2::text::uuid, $3::text::uuid, $4, $5, $6, $7, $8, $9, $10, \
           CASE WHEN $5 = 'complete' THEN clock_timestamp() END) RETURNING {COLUMNS}"
    );
    let (app_id, old) = (apps::id(app)?, rows::text_of(app.release.as_ref()));
    let new = release.id.clone().ok_or(Error::NotFound)?;
    let strategy = app.strategy.unwrap_or(Strategy::AllAtOnce).as_str();
    let batch: Option<i32> =
        app.meta.get(META_DEPLOY_BATCH_SIZE).and_then(|size| size.parse().ok());
    let processes = wanted.map(|wanted| Jsonb(&wanted.processes));
    let tags = wanted.map(|wanted| Jsonb(&wanted.tags));
    let values: [&(dyn kit_pg::ToSql + Sync); 10] = [
        &app_id.as_str(),
        &old,
        &new.as_str(),
        &strategy,
        &status.as_str(),
        &app.deploy_timeout,
        &batch,
        &processes,
        &tags,
        &from_nothing,
    ];
    match change.tx().query_one(&query, &values).await.map_err(PgError::from) {
        Ok(row) => from_row(&row),
        Err(PgError::Unique { constraint }) if constraint == "deployments_unfinished" => {
            Err(already_in_progress())
        }
        Err(error) => Err(error.into()),
    }
}

fn announce(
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
    };
    let id = rows::text_of(deployment.id.as_ref()).unwrap_or_default();
    change.announce(deployment.app.as_ref(), EventType::Deployment, id, op, &event)
}
