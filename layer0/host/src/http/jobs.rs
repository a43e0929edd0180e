//! Jobs over HTTP: list, show, add, stop, signal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use host_api::{Job, Refusal, ResourceKind, RestartPolicy, SchedulerHeartbeat};
use host_container::protocol::Order;
use host_job::NotEnoughMemory;
use http::HeaderMap;
use kit_http::{ApiError, Json, Query, wants_sse};
use kit_ids::JobId;
use serde::Deserialize;
use serde_json::{Value, json};

use super::health::disk;
use super::{event_stream, job_id, store_error, unknown_job};
use crate::host::Host;
use crate::jobs::{AddError, PolicyError, without_file_contents};
use crate::runner::{self, JobStage, StopError};
use crate::supervisor::{OrderError, order};
use crate::volumes::VolumeError;

#[derive(Debug, Deserialize)]
pub(super) struct ListQuery {
    #[serde(default)]
    active: String,
}

pub(super) async fn list(
    State(host): State<Arc<Host>>,
    Query(query): Query<ListQuery>,
    headers: HeaderMap,
) -> Response {
    if wants_sse(&headers) {
        return event_stream(host.jobs.events(), |_| true);
    }
    let only_active = query.active == "true";
    let records = host.jobs.list().await;
    let jobs = records.iter().map(|record| &record.active);
    let jobs = jobs.filter(|active| !only_active || !active.status.has_ended());
    let jobs = jobs.map(|active| (&active.job.id, without_file_contents(active)));
    Json(jobs.collect::<BTreeMap<_, _>>()).into_response()
}

pub(super) async fn get(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let id = job_id(&id)?;
    if wants_sse(&headers) {
        return Ok(event_stream(host.jobs.events(), move |event| event.job_id == id));
    }
    let found = host.jobs.get(&id).await.map_err(|error| ApiError::internal(&error))?;
    Ok(Json(without_file_contents(&found.ok_or_else(unknown_job)?.active)).into_response())
}

pub(crate) async fn add(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    permit: CreatePermit,
    Json(body): Json<Value>,
) -> Result<Json<Value>, ApiError> {
    if host.shutting_down.load(Ordering::SeqCst) {
        return Err(ApiError::service_unavailable("the host is shutting down"));
    }
    if host.settings.now().draining {
        return Err(ApiError::conflict("the host is draining and takes no new jobs"));
    }
    let job = parse_job(&id, body)?;
    if let Some(sealed) = job.config.volumes.iter().find(|it| host.volumes.is_sealed(&it.volume)) {
        return Err(super::volumes::volume_error(VolumeError::Sealed(sealed.volume.clone())));
    }
    has_disk(&host).await?;
    let id = job.id.clone();
    let reservation = host.limits(&job).reservation;
    host.jobs.add(job, reservation, 0).await.map_err(add_error)?;
    runner::spawn(&host, id, JobStage::New(Some(permit.0)));
    Ok(Json(json!({})))
}

/// Free bytes on the data directory's disk that a new job needs: its state and first log lines.
/// Without them the host could not even record that the job failed.
const MIN_FREE_DISK: u64 = 16 << 20;

async fn has_disk(host: &Host) -> Result<(), ApiError> {
    let data_dir = host.config.data_dir.clone();
    let looked = tokio::task::spawn_blocking(move || disk(&data_dir)).await;
    let disk = looked.map_err(|lost| ApiError::internal(&lost))?;
    // A disk that cannot be read is not refused here: the first write will fail.
    if disk.total == 0 || disk.free >= MIN_FREE_DISK {
        return Ok(());
    }
    let (mib, dir) = (|bytes: u64| bytes >> 20, host.config.data_dir.display());
    let text = format!(
        "No space left on device: {dir} has {} MiB free and a new job needs {}; free some space there",
        mib(disk.free),
        mib(MIN_FREE_DISK)
    );
    Err(ApiError::service_unavailable(text))
}

/// Permission to prepare a job, taken before the request's body is read.
pub(crate) struct CreatePermit(tokio::sync::OwnedSemaphorePermit);

impl axum::extract::FromRequestParts<Arc<Host>> for CreatePermit {
    type Rejection = ApiError;

    async fn from_request_parts(
        _: &mut http::request::Parts,
        host: &Arc<Host>,
    ) -> Result<Self, ApiError> {
        let busy = "maximum concurrent AddJob calls running, try again later";
        let turn = host.making.clone().try_acquire_owned();
        turn.map(CreatePermit).map_err(|_| ApiError::rate_limited(busy))
    }
}

pub(super) async fn stop(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
) -> Result<(), ApiError> {
    let id = job_id(&id)?;
    let stopped = complete(host.clone(), async move { runner::stop(&host, &id).await }).await?;
    stopped.map_err(|error| match error {
        StopError::Unknown => unknown_job(),
        StopError::AlreadyStopped => ApiError::conflict(error.to_string()),
        StopError::Store(error) => store_error(&error),
    })
}

pub(super) async fn deregister(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
) -> Result<(), ApiError> {
    let id = job_id(&id)?;
    let drain = |host: Arc<Host>| async move { host.jobs.drain(&id).await };
    let latest = complete(host.clone(), drain(host.clone())).await?;
    let latest = latest.map_err(|error| store_error(&error))?.ok_or_else(unknown_job)?;
    send(&host, &latest, Order::Deregister).await
}

pub(super) async fn set_policy(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    Json(policy): Json<RestartPolicy>,
) -> Result<(), ApiError> {
    change_policy(host, job_id(&id)?, Some(policy)).await
}

pub(super) async fn remove_policy(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
) -> Result<(), ApiError> {
    change_policy(host, job_id(&id)?, None).await
}

async fn change_policy(
    host: Arc<Host>,
    id: JobId,
    policy: Option<RestartPolicy>,
) -> Result<(), ApiError> {
    let changed = complete(host.clone(), async move { host.jobs.set_policy(&id, policy).await });
    changed.await?.map_err(|error| match error {
        PolicyError::Unknown => unknown_job(),
        PolicyError::Refused(_) => ApiError::conflict(error.to_string()),
        PolicyError::Store(error) => store_error(&error),
    })
}

pub(super) async fn heartbeat(
    State(host): State<Arc<Host>>,
    Json(SchedulerHeartbeat { token }): Json<SchedulerHeartbeat>,
) -> Result<(), ApiError> {
    let stored = complete(host.clone(), async move { runner::heartbeat(&host, token).await });
    stored.await?.map_err(|error| store_error(&error))
}

/// Completes a change even if the client disconnects.
async fn complete<T: Send + 'static>(
    host: Arc<Host>,
    change: impl Future<Output = T> + Send + 'static,
) -> Result<T, ApiError> {
    let (done, result) = tokio::sync::oneshot::channel();
    host.tasks.spawn_until_stop("change a job", async move { drop(done.send(change.await)) });
    result.await.map_err(|_| ApiError::service_unavailable("the daemon is stopping"))
}

pub(super) async fn signal(
    State(host): State<Arc<Host>>,
    Path((id, signal)): Path<(String, String)>,
) -> Result<(), ApiError> {
    let number =
        signal.parse::<i32>().map_err(|_| ApiError::validation("sig", "must be an integer"))?;
    send(&host, &job_id(&id)?, Order::Signal { signal: number }).await
}

async fn send(host: &Host, id: &JobId, wanted: Order) -> Result<(), ApiError> {
    let found = host.jobs.get(id).await.map_err(|error| ApiError::internal(&error))?;
    let record = found.ok_or_else(unknown_job)?;
    if record.active.status != host_api::JobStatus::Running {
        return Err(ApiError::conflict("host: job not running"));
    }
    order(&host.job_dir(id), wanted).await.map_err(|error| match error {
        OrderError::Refused(reason) => ApiError::conflict(reason),
        OrderError::Unreachable(_) | OrderError::Timeout => ApiError::internal(&error),
    })
}

/// The id in the body has precedence over the one in the path.
fn parse_job(id: &str, body: Value) -> Result<Job, ApiError> {
    let Value::Object(mut fields) = body else { return Err(ApiError::syntax()) };
    let has_id = fields.get("id").and_then(Value::as_str).is_some_and(|id| !id.is_empty());
    if !has_id {
        fields.insert("id".to_owned(), Value::from(id));
    }
    let id_text = fields.get("id").and_then(Value::as_str).unwrap_or_default();
    if let Err(error) = id_text.parse::<JobId>() {
        return Err(ApiError::validation("id", error));
    }
    let job: Job = serde_json::from_value(Value::Object(fields)).map_err(|_| ApiError::syntax())?;
    if job.mountspecs.is_empty() {
        return Err(ApiError::validation("mountspecs", "must be set"));
    }
    Ok(job)
}

fn add_error(error: AddError) -> ApiError {
    match error {
        AddError::Exists | AddError::VolumesInUse(_) => ApiError::conflict(error.to_string()),
        AddError::NoCapacity(refused) => {
            let detail = serde_json::to_value(refusal(refused)).unwrap_or_default();
            ApiError::conflict(refused.to_string()).with_detail(detail)
        }
        AddError::Store(error) => store_error(&error),
    }
}

fn refusal(refused: NotEnoughMemory) -> Refusal {
    Refusal {
        resource: ResourceKind::Memory,
        requested: refused.requested.0,
        available: refused.available.0,
        generation: refused.generation,
    }
}
