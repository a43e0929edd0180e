//! Records of jobs: the scheduler writes them, everybody reads them. `run` starts one-off jobs.

mod attached;
pub(crate) mod fencing;
mod host_call;
pub(crate) mod log;
pub(crate) mod run;

use axum::extract::Path;
use controller_api::{EventType, Job, JobState};
use http::HeaderMap;
use kit_http::Json;
use serde_json::Value;

use crate::error::{Error, Result};
use crate::state::Controller;
use crate::store::change::{Change, Op};
use crate::{check, store};

/// The states that can be stored; a blocked job is stored as pending.
const RECORDED: [&str; 7] = ["pending", "starting", "up", "stopping", "down", "crashed", "failed"];

/// `PUT /apps/X/jobs/:id`: the ids are those in the body.
pub(crate) async fn put(
    controller: Controller,
    headers: HeaderMap,
    Json(body): Json<Value>,
) -> Result<Json<Job>> {
    let body = check::object(body)?;
    check::one_of(&body, "state", &RECORDED)?;
    let job: Job = check::read(body)?;
    let uuid = job.uuid.clone().ok_or_else(|| Error::field("uuid", "must be the job's id"))?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    fencing::check(&change, &headers).await?;
    let job = store::jobs::upsert(&change, job, &uuid).await?;
    let state = job.state.map_or("", JobState::as_str);
    change.announce(job.app.as_ref(), EventType::Job, &uuid, Op::Other, &job)?;
    change.at_most_once(format!("{uuid}|{state}"));
    change.commit().await?;
    Ok(Json(job))
}

/// `GET /apps/A/jobs`
pub(crate) async fn list_of_app(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<Vec<Job>>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    store::jobs::of_app(&client, &app).await.map(Json)
}

/// `GET /apps/X/jobs/:id`: by UUID or host id; the app is ignored.
pub(crate) async fn get(
    controller: Controller,
    Path((_, id)): Path<(String, String)>,
) -> Result<Json<Job>> {
    store::jobs::find(&controller.client().await?, &id).await.map(Json)
}

/// `GET /active-jobs`
pub(crate) async fn list_active(controller: Controller) -> Result<Json<Vec<Job>>> {
    store::jobs::active(&controller.client().await?).await.map(Json)
}
