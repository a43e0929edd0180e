//! Volumes over HTTP. The only provider creates directories.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use host_api::{StorageSpace, Timestamp, VolumeInfo, VolumeResize, VolumeResized};
use http::HeaderMap;
use kit_http::{ApiError, Json, wants_sse};
use kit_ids::JobId;

use super::{event_stream, store_error};
use crate::host::Host;
use crate::jobs::Record;
use crate::volumes::{PROVIDER, VolumeError};

pub(super) async fn list(State(host): State<Arc<Host>>, headers: HeaderMap) -> Response {
    if wants_sse(&headers) {
        return event_stream(host.volumes.events(), |_| true);
    }
    Json(host.volumes.list().await).into_response()
}

pub(super) async fn space(State(host): State<Arc<Host>>) -> Result<Json<StorageSpace>, ApiError> {
    host.volumes.space().await.map(Json).map_err(volume_error)
}

pub(super) async fn get(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
) -> Result<Json<VolumeInfo>, ApiError> {
    host.volumes.get(&id).await.map(Json).ok_or_else(|| unknown(&id))
}

pub(super) async fn create(
    State(host): State<Arc<Host>>,
    Path(provider): Path<String>,
    body: Bytes,
) -> Result<Json<VolumeInfo>, ApiError> {
    if provider != PROVIDER {
        let message = format!("no volume provider with id {provider:?}");
        return Err(ApiError::object_not_found(message));
    }
    let info = match body.trim_ascii() {
        b"" | b"null" => VolumeInfo::default(),
        text => serde_json::from_slice(text).map_err(|_| ApiError::syntax())?,
    };
    let now = Timestamp::from(host.clock.wall());
    host.volumes.create(info, now).await.map(Json).map_err(volume_error)
}

pub(super) async fn destroy(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
) -> Result<(), ApiError> {
    if let Some(job) = user_of(&host, &id, Record::is_current).await {
        return Err(ApiError::conflict(format!("volume {id:?} is in use by job {job}")));
    }
    host.volumes.destroy(&id).await.map_err(volume_error)
}

/// A job with the volume, of those that `counts` selects.
pub(super) async fn user_of(host: &Host, id: &str, counts: fn(&Record) -> bool) -> Option<JobId> {
    let jobs = host.jobs.list().await;
    let mut jobs = jobs.iter().filter(|record| counts(record)).map(|record| &record.active);
    let user = jobs.find(|it| it.job.config.volumes.iter().any(|binding| binding.volume == id));
    user.map(|active| active.job.id.clone())
}

pub(super) async fn resize(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    Json(VolumeResize { size }): Json<VolumeResize>,
) -> Result<Json<VolumeResized>, ApiError> {
    complete(&host.clone(), async move { host.volumes.resize(&id, size).await }).await.map(Json)
}

/// Completes a change even if the client disconnects.
pub(super) async fn complete<T: Send + 'static>(
    host: &Host,
    change: impl Future<Output = Result<T, VolumeError>> + Send + 'static,
) -> Result<T, ApiError> {
    let (reply, changed) = tokio::sync::oneshot::channel();
    host.tasks.spawn_until_stop("change a volume", async move { drop(reply.send(change.await)) });
    changed.await.unwrap_or(Err(VolumeError::Stopping)).map_err(volume_error)
}

fn unknown(id: &str) -> ApiError {
    ApiError::object_not_found(VolumeError::Unknown(id.to_owned()).to_string())
}

pub(super) fn volume_error(error: VolumeError) -> ApiError {
    match error {
        VolumeError::Unknown(_) => ApiError::object_not_found(error.to_string()),
        VolumeError::Exists(_) => ApiError::object_exists(error.to_string()),
        VolumeError::BadId => ApiError::validation("id", error),
        VolumeError::Archive(_) | VolumeError::Unlimited | VolumeError::Shrink(_) => {
            ApiError::validation_plain(error.to_string())
        }
        VolumeError::NoRoom { .. }
        | VolumeError::HostFull
        | VolumeError::TooSmall(_)
        | VolumeError::Sealed(_)
        | VolumeError::NotSealed(_)
        | VolumeError::MoveEnded(_)
        | VolumeError::WrongStep(..)
        | VolumeError::SourceRefused(_)
        | VolumeError::Copy(_)
        | VolumeError::Mismatch(_) => ApiError::conflict(error.to_string()),
        VolumeError::SourceUnavailable(_) | VolumeError::Stopping => {
            ApiError::service_unavailable(error.to_string())
        }
        VolumeError::Store(error) => store_error(&error),
        VolumeError::Io(_) => ApiError::internal(&error),
    }
}
