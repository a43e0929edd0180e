//! Records of jobs: the scheduler writes them, everybody reads them. `run` starts one-off jobs.

pub(crate) mod attached;
pub(crate) mod completion;
pub(crate) mod exec;
pub(crate) mod fencing;
pub(crate) mod host_caches;
pub(crate) mod kill;
pub(crate) mod log;
pub(crate) mod run;
pub(crate) mod scheduler;
pub(crate) mod shared_volumes;

use axum::extract::Path;
use axum::response::Response;
use controller_api::{EventType, Job, JobState, Role};
use futures_util::TryStreamExt as _;
use http::HeaderMap;
use kit_http::Json;
use serde_json::Value;

use crate::apps::redact;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::{check, pages};
use crate::state::Controller;
use crate::store;
use crate::store::change::{Change, Op};

/// The states that can be stored; a blocked job is stored as pending.
const RECORDED: [&str; 7] = ["pending", "starting", "up", "stopping", "down", "crashed", "failed"];

/// `PUT /apps/X/jobs/:id`: the ids are those in the body.
pub(crate) async fn put(
    controller: Controller,
    headers: HeaderMap,
    Json(body): Json<Value>,
) -> Result<Json<Job>> {
    let job = parse_record(body)?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    fencing::check(&change, &headers).await?;
    let job = record(&mut change, job).await?;
    change.commit().await?;
    Ok(Json(job))
}

fn parse_record(body: Value) -> Result<Job> {
    let body = check::object(body)?;
    check::one_of(&body, "state", &RECORDED)?;
    check::read(body)
}

async fn record(change: &mut Change<'_>, mut job: Job) -> Result<Job> {
    // The record of a job that never left its back-off still says why it was waiting.
    let was_backing_off = job.run_at.is_some() && job.restarts.is_some();
    if was_backing_off && job.state == Some(JobState::Down) && job.exit_status.is_none() {
        job.host_error = job.host_error.map(|_| "its restart was canceled".to_owned());
    }
    let uuid = job.uuid.clone().ok_or_else(|| Error::field("uuid", "must be the job's id"))?;
    if job.completed {
        completion::scale_down(change, &job, &uuid).await?;
    }
    let job = store::jobs::upsert(change, job, &uuid).await?;
    let state = job.state.map_or("", JobState::as_str);
    change.announce(job.app.as_ref(), EventType::Job, &uuid, Op::Other, &job)?;
    let has_returned =
        job.state == Some(JobState::Up) && store::jobs::withdraw_loss(change, &uuid).await?;
    if !has_returned {
        change.at_most_once(format!("{uuid}|{state}"));
    }
    Ok(job)
}

/// `GET /apps/A/jobs`
pub(crate) async fn list_of_app(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
) -> Result<Response> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, &app).await?;
    let keys = store::jobs::keys_of_app(&client, &store::apps::id(&app)?).await?;
    drop(client);
    let is_deployer = caller.can(&app, Role::Deployer);
    let show = move |mut jobs: Vec<Job>| {
        jobs.iter_mut().filter(|_| !is_deployer).for_each(redact::job);
        jobs
    };
    pages::respond(pages::read(&controller, keys, store::jobs::page).map_ok(show)).await
}

/// `GET /apps/A/jobs/:id`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<Job>> {
    let client = controller.client().await?;
    let mut job = find(&client, &caller, &app, &id).await?;
    let app = job.app.as_ref().ok_or(Error::NotFound)?;
    if caller.role_on_app_id(&client, app).await? < Some(Role::Deployer) {
        redact::job(&mut job);
    }
    Ok(Json(job))
}

/// A job by its ID, name or process type. Only cluster admins may name another app's job by its ID.
async fn find(
    db: &impl kit_pg::GenericClient,
    caller: &Caller,
    app: &str,
    reference: &str,
) -> Result<Job> {
    if caller.is_cluster_admin() && store::jobs::parse_id(reference).is_some() {
        return store::jobs::find(db, reference).await;
    }
    store::jobs::resolve(db, &store::apps::find_id(db, app).await?, reference).await
}

/// Replaces a job name in the parameter `job_id` of a log query with the job's ID, and a process type with the
/// parameter `process_type`.
pub(crate) async fn resolve_log_query(
    controller: &Controller,
    app: &kit_ids::AppId,
    pairs: &mut [(String, String)],
) -> Result<()> {
    let Some((key, value)) = pairs.iter_mut().rev().find(|(key, _)| key == "job_id") else {
        return Ok(());
    };
    if value.is_empty() || store::jobs::parse_id(value).is_some() {
        return Ok(());
    }
    let db = controller.client().await?;
    let mut found = crate::error::optional(store::jobs::resolve(&db, app, value).await)?;
    // In a crash loop, the next job waits, and its predecessor has the output.
    if found.as_ref().is_some_and(|job| job.id.is_none()) {
        found = store::jobs::last_started(&db, app, value).await?.or(found);
    }
    match found {
        Some(job) if job.process_type == *value => "process_type".clone_into(key),
        Some(Job { id: Some(id), .. }) => *value = id.to_string(),
        Some(_) => return Err(Error::invalid(format!("job {value} has not started yet"))),
        // Jobs that were started through a host's API may have other IDs.
        None if value.contains('-') && !value.contains('.') => {}
        None => return Err(Error::invalid(format!("unknown job {value:?}: see `flynn ps -a`"))),
    }
    Ok(())
}

/// `GET /active-jobs`
pub(crate) async fn list_active(controller: Controller, caller: Caller) -> Result<Response> {
    let client = controller.client().await?;
    let visible = caller.visible(&client).await?;
    let keys = store::jobs::active_keys(&client, visible.ids().as_deref()).await?;
    drop(client);
    let show = move |mut jobs: Vec<Job>| {
        // A job may have exited since its key was read.
        jobs.retain(|job| job.state.is_some_and(JobState::is_active));
        for job in &mut jobs {
            if !job.app.as_ref().is_some_and(|app| visible.can(app, Role::Deployer)) {
                redact::job(job);
            }
        }
        jobs
    };
    pages::respond(pages::read(&controller, keys, store::jobs::page).map_ok(show)).await
}

/// Adds a command's name to the request's audit entry. Arguments and assignments of variables can be secrets.
pub(crate) fn note_command(args: &[String]) {
    let program = args.iter().find(|arg| *arg != exec::SLUG_INIT);
    let name = program.and_then(|program| program.split_whitespace().next());
    if let Some(name) = name.filter(|name| !name.contains('=')) {
        audit::note("command", name);
    }
}
