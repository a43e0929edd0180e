//! The endpoints of runs. They only record requests, which the worker carries out.

use axum::extract::Path;
use controller_api::{App, Concurrency, NewJob, Role, Run, RunState, short_id};
use kit_http::{ApiError, Json};
use serde_json::Value;
use timetable::{DEFAULT_TIME_LIMIT, MAX_ACTIVE};

use super::{job, output};
use crate::apps::cron::settings;
use crate::apps::jobs::run::{self as one_off, JobSpec};
use crate::apps::release_lookup;
use crate::apps::releases;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::check;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::runs::{self, Order};
use crate::store::schedules;

/// The characters of a one-off job's command that its run shows.
const MAX_SHOWN_COMMAND: usize = 500;

#[derive(serde::Deserialize)]
struct Retries {
    retries: Option<u32>,
}

/// `GET /apps/A/runs`
pub(crate) async fn list(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
) -> Result<Json<Vec<Run>>> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, &app).await?;
    let runs = runs::list(&client, &store::apps::id(&app)?, None).await?;
    Ok(Json(runs.into_iter().map(|run| seen_by(&caller, &app, run)).collect()))
}

/// `GET /apps/A/schedules/S/runs`
pub(crate) async fn list_of_schedule(
    controller: Controller,
    caller: Caller,
    Path((app, schedule)): Path<(String, String)>,
) -> Result<Json<Vec<Run>>> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, &app).await?;
    let id = store::apps::id(&app)?;
    let schedule = schedules::resolve(&client, "schedules", &id, &schedule).await?;
    let runs = runs::list(&client, &id, Some(&schedule)).await?;
    Ok(Json(runs.into_iter().map(|run| seen_by(&caller, &app, run)).collect()))
}

/// `GET /apps/A/runs/R`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<Run>> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, &app).await?;
    let (run, _) = runs::find(&client, &store::apps::id(&app)?, &id).await?;
    Ok(Json(seen_by(&caller, &app, run)))
}

/// `GET /apps/A/runs/R/output`
pub(crate) async fn get_output(
    controller: Controller,
    Path((app, id)): Path<(String, String)>,
) -> Result<String> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let (run, stored) = runs::find(&client, &app, &id).await?;
    drop(client);
    let is_running = run.state == RunState::Running;
    // The host may still have the output that the worker could not fetch.
    let Some(id) = run.job.filter(|_| is_running || output::is_incomplete(&stored)) else {
        return Ok(stored);
    };
    Ok(match job::on_host(controller.hosts(), &id).await {
        Some((host, Some(active))) => {
            let fetched = output::tail(&host.client, &app, &active).await;
            let is_better = !fetched.is_empty() && !output::is_incomplete(&fetched);
            if is_running || is_better { fetched } else { stored }
        }
        Some((_, None)) | None if !is_running => stored,
        Some((_, None)) => String::new(),
        None => format!("[host {} is unreachable]\n", id.host_part()),
    })
}

/// `POST /apps/A/schedules/S/runs`
pub(crate) async fn create_for_schedule(
    controller: Controller,
    Path((app, schedule)): Path<(String, String)>,
) -> Result<Json<Run>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = store::apps::find_id(change.tx(), &app).await?;
    let schedule = schedules::lock(&change, &app, &schedule).await?;
    let order = settings::order(&schedule, schedules::now(change.tx()).await?);
    let active = runs::count_active(change.tx(), &app, order.schedule.as_deref()).await?;
    if active >= if order.policy == Concurrency::Forbid { 1 } else { MAX_ACTIVE } {
        let id = short_id(&schedule.id);
        let text = format!("schedule {id} has an active run: wait until it finishes, or cancel it");
        return Err(ApiError::conflict(text).into());
    }
    audit::note("schedule", &schedule.id);
    queue(change, &order).await
}

/// `POST /apps/A/runs`
pub(crate) async fn create(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    Json(mut body): Json<Value>,
) -> Result<Json<Run>> {
    release_lookup::resolve_member(&controller, &app, &mut body).await?;
    let Retries { retries } = check::read(check::object(body.clone())?)?;
    let (request, retries) = (one_off::read(body)?, retries.unwrap_or(0));
    timetable::check_limits(None, retries).map_err(|error| Error::invalid(error.to_string()))?;
    if request.tty || request.data || request.disable_log {
        return Err(Error::invalid("a job with retries cannot have tty, data or disable_log"));
    }
    let time_limit = request.time_limit.or(Some(DEFAULT_TIME_LIMIT));
    let spec = JobSpec::find(&controller, &caller, &app, NewJob { time_limit, ..request }).await;
    let spec = spec.and_then(own_spec).map_err(|error| {
        error.if_not_found(Error::field("release", "must be one of the app's releases"))
    })?;
    let app = store::apps::id(&spec.app)?;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let locked = store::apps::lock(&change, &app).await?;
    // The caller's rights do not pass to the worker that starts the attempts.
    releases::authorize(change.tx(), releases::Starter::Worker, &locked, &spec.release).await?;
    if runs::count_active(change.tx(), &app, None).await? >= MAX_ACTIVE {
        let text = format!(
            "the app has {MAX_ACTIVE} active jobs with retries: wait for one, or cancel it"
        );
        return Err(ApiError::conflict(text).into());
    }
    crate::apps::jobs::note_command(&spec.request.args);
    let command = spec.request.args.join(" ").replace(char::is_control, " ");
    let order = Order {
        app,
        schedule: None,
        due_at: None,
        command: command.chars().take(MAX_SHOWN_COMMAND).collect(),
        request: spec.request,
        policy: Concurrency::Allow,
        retries,
        start_by: settings::start_by(schedules::now(change.tx()).await?),
        missed: None,
    };
    queue(change, &order).await
}

/// The worker starts the job without the caller's checks, so it must not name another app's release.
fn own_spec(spec: JobSpec) -> Result<JobSpec> {
    super::refuse_system_app(&spec.app)?;
    spec.process()?;
    if releases::belongs_to(&spec.release, &spec.app) { Ok(spec) } else { Err(Error::NotFound) }
}

/// `DELETE /apps/A/runs/R`
pub(crate) async fn cancel(
    controller: Controller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<Run>> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let app = store::apps::find_id(change.tx(), &app).await?;
    let (run, _) = runs::find(change.tx(), &app, &id).await?;
    if !runs::cancel(&change, &run.id).await? {
        let text = format!("run {} has already finished", short_id(&run.id));
        return Err(ApiError::conflict(text).into());
    }
    audit::note("run", &run.id);
    change.commit().await?;
    Ok(Json(run))
}

async fn queue(change: Change<'_>, order: &Order) -> Result<Json<Run>> {
    crate::apps::hold::refuse(change.tx(), "start a run").await?;
    let run = runs::insert(&change, order).await?.ok_or(Error::NotFound)?;
    runs::trim(&change, &order.app, order.schedule.as_deref()).await?;
    audit::note("run", &run.id);
    change.commit().await?;
    Ok(Json(run))
}

pub(super) fn seen_by(caller: &Caller, app: &App, mut run: Run) -> Run {
    if !caller.can(app, Role::Deployer) {
        crate::apps::redact::run(&mut run);
    }
    run
}
