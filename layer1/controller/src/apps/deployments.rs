//! Deployments. One without jobs to start or stop is complete at once; all others go into the queue, and the
//! worker runs them step by step.
//!
//! During a deployment its row holds the app's desired counts: scale requests for the old or the new release
//! change them there, and the worker follows (`formations::scaling`).

pub(crate) mod cancel;
mod kept_builds;
pub(crate) mod routed;

use axum::extract::Path;
use controller_api::{App, Deployment, DeploymentStatus, NewJob, ProcessCounts, Release};
use kit_http::{ApiError, Json};
use kit_ids::AppId;
use kit_ids::DeploymentId;

use crate::apps::autoscaling::changes;
use crate::apps::release_authorization::{Starter, authorize};
use crate::apps::{architecture, cron, fields, formations, protection, sizes, volumes};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store::change::{Change, Op};
use crate::store::deployments::{EventDetail, announce, insert};
use crate::store::queue::{self, Task};
use crate::store::{self, desired, rows};

/// Starts a deployment of a locked app, if the caller may run the release. `requested` are the counts for an app without running jobs.
/// Another deployment is the last reason for a refusal, because clients then replace one that is stuck.
pub(crate) async fn start(
    change: &mut Change<'_>,
    caller: &Caller,
    app: &App,
    release: &Release,
    requested: ProcessCounts,
) -> Result<Deployment> {
    start_after(change, caller, app, release, requested, None).await
}

/// Like [`start`]. The deployment first runs `command`, and fails if that does.
pub(crate) async fn start_after(
    change: &mut Change<'_>,
    caller: &Caller,
    app: &App,
    release: &Release,
    requested: ProcessCounts,
    command: Option<NewJob>,
) -> Result<Deployment> {
    let starter = Starter::Caller(caller);
    fields::strategy(caller, app.strategy)?;
    authorize(change.tx(), starter, app, release).await?;
    protection::scaling::check_release(change.tx(), app, release).await?;
    let memory = crate::apps::quotas::memory_of(change, &store::apps::id(app)?).await?;
    let (mut wanted, runs) = desired::of_app(change.tx(), app).await?;
    if !runs {
        formations::check_types(release, &requested)?;
        wanted.processes.extend(requested.clone());
    }
    let can_start = architecture::can_start(change.tx(), app, release).await?;
    let has_jobs = wanted.has_jobs_of(release) && !desired::awaits_code(app, release);
    let deployment = if can_start && (runs || has_jobs || command.is_some()) {
        crate::apps::hold::refuse_for(change.tx(), app, "deploy").await?;
        formations::deployable(release)?;
        let counts = [&wanted.processes, &requested];
        Box::pin(volumes::second_job::check_deployment(change.tx(), app, release, &counts, runs))
            .await?;
        let current = app.release.as_ref().map(|id| id.as_str());
        sizes::active_formations(change.tx(), &store::apps::id(app)?, current).await?;
        if runs {
            routed::check_routed_types(change.tx(), app, release, &wanted.processes).await?;
        } else {
            formations::limits::startable(release)?;
            kept_builds::keep_first(change, app, release, &requested).await?;
        }
        store::deployments::refuse_concurrent(change, app).await?;
        // The old release serves requests during the deployment, and again if it fails.
        let woken =
            changes::wake(change, &store::apps::id(app)?, None, "the app is being deployed")
                .await?;
        let status = DeploymentStatus::Pending;
        let mut deployment = insert(change, app, release, status, Some(&wanted), !runs).await?;
        if let Some(job) = command {
            let run = queue_run(change, &store::apps::id(app)?, "release", job).await?;
            deployment.command_run = Some(run);
            store::deployments::set_links(change, &deployment).await?;
        }
        announce(change, &deployment, status, Op::Create, &EventDetail::default())?;
        let id = deployment.id.clone().ok_or(Error::NotFound)?;
        if !woken.is_empty() {
            store::deployments::set_woken(change, &id).await?;
        }
        queue::add(change, &Task::Deployment { id }).await?;
        deployment
    } else {
        // There are no jobs to start or stop.
        store::deployments::refuse_concurrent(change, app).await?;
        let (status, id) = (DeploymentStatus::Complete, store::apps::id(app)?);
        make_current(change, starter, app, release).await?;
        desired::store(change, &id, &wanted).await?;
        if !can_start {
            Box::pin(architecture::move_counts(change, app, release, &wanted)).await?;
        }
        let deployment = insert(change, app, release, status, None, false).await?;
        store::alert_channels::enqueue_deployment(change, app, release).await?;
        announce(change, &deployment, status, Op::Create, &EventDetail::default())?;
        if app.release.is_some() {
            queue::add(change, &Task::AppGarbageCollection { app: id }).await?;
        }
        deployment
    };
    crate::apps::quotas::check_memory(change, &store::apps::id(app)?, memory).await?;
    Ok(deployment)
}

/// Makes a release the one that a locked app runs, with the schedules of its `app.json`.
pub(crate) async fn make_current(
    change: &mut Change<'_>,
    starter: Starter<'_>,
    app: &App,
    release: &Release,
) -> Result<()> {
    authorize(change.tx(), starter, app, release).await?;
    kept_builds::settle(change, app, release).await?;
    store::releases::update_current(change, app, release).await?;
    cron::app_json::apply(change, app, release).await
}

/// Has the worker run a job once, and returns the run's ID. Lists of runs show `name` as its command.
pub(crate) async fn queue_run(
    change: &Change<'_>,
    app: &AppId,
    name: &str,
    job: NewJob,
) -> Result<String> {
    let order = store::runs::Order {
        app: app.clone(),
        schedule: None,
        due_at: None,
        command: name.to_owned(),
        request: NewJob {
            time_limit: job.time_limit.or(Some(timetable::DEFAULT_TIME_LIMIT)),
            ..job
        },
        policy: controller_api::Concurrency::Allow,
        retries: 0,
        start_by: cron::settings::start_by(store::schedules::now(change.tx()).await?),
        missed: None,
    };
    let run = store::runs::insert(change, &order).await?.ok_or(Error::NotFound)?;
    store::runs::trim(change, app, None).await?;
    Ok(run.id)
}

/// `GET /apps/A/deployments`
pub(crate) async fn list_of_app(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<Vec<Deployment>>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    store::deployments::of_app(&client, &app).await.map(Json)
}

/// `GET /deployments/:id`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<Deployment>> {
    let id: DeploymentId = id.parse().map_err(|_| Error::NotFound)?;
    let client = controller.client().await?;
    let (deployment, _) = store::deployments::find(&client, &id).await?;
    let app = deployment.app.as_ref().ok_or(Error::NotFound)?;
    caller.role_on_app_id(&client, app).await?.ok_or(Error::NotFound)?;
    Ok(Json(deployment))
}

/// A release based on another than the current one would undo the changes in between.
pub(crate) fn refuse_outdated_base(app: &App, base: Option<&str>) -> Result<()> {
    let current = rows::text_of(app.release.as_ref()).unwrap_or_default();
    match base {
        Some(base) if !base.eq_ignore_ascii_case(&current) => {
            let named = |id: &str| if id.is_empty() { "none".to_owned() } else { id.to_owned() };
            let text = format!(
                "the app's current release has changed: it is {}, and the new release is based on {}. \
                 Create it again from the current one",
                named(&current),
                named(base)
            );
            Err(ApiError::conflict(text).into())
        }
        Some(_) | None => Ok(()),
    }
}
