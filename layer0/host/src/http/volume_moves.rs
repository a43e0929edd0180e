//! `/storage/moves`: the steps of a volume's move, and the requests with which its target reads its source.

use std::fs::File;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use host_api::{MovedVolume, VolumeCopy, VolumeCopyProgress, VolumeMove, VolumeMoveState};
use kit_http::routing::{delete, get, post, put};
use kit_http::{ApiError, Json, Query};

use super::volume_files::blocking_body;
use super::volumes::{complete, user_of, volume_error};
use crate::host::Host;
use crate::volumes::moves::{self, BlockRequest, Description, SourceQuery};

pub(super) fn routes() -> Router<Arc<Host>> {
    Router::new()
        .route("/storage/moves", get(list))
        .route("/storage/moves/{id}/copy", put(copy).merge(delete(discard_copy)))
        .route("/storage/moves/{id}/seal", put(seal))
        .route("/storage/moves/{id}/publish", put(publish))
        .route("/storage/moves/{id}/source", get(describe).merge(delete(delete_source)))
        .route("/storage/moves/{id}/source/listing", get(listing))
        .route("/storage/moves/{id}/source/blocks", post(blocks))
}

async fn list(State(host): State<Arc<Host>>) -> Json<Vec<VolumeMove>> {
    Json(host.volumes.moves())
}

async fn copy(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    Json(request): Json<VolumeCopy>,
) -> Result<Json<VolumeCopyProgress>, ApiError> {
    complete(&host.clone(), async move { moves::copy(&host, &id, &request).await }).await.map(Json)
}

async fn seal(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    Json(MovedVolume { volume }): Json<MovedVolume>,
) -> Result<(), ApiError> {
    complete(&host.clone(), async move { host.volumes.seal(&id, &volume).await }).await
}

async fn publish(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    Json(MovedVolume { volume }): Json<MovedVolume>,
) -> Result<(), ApiError> {
    complete(&host.clone(), async move { host.volumes.publish(&id, &volume).await }).await
}

async fn discard_copy(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
) -> Result<(), ApiError> {
    let states = [VolumeMoveState::Copying, VolumeMoveState::Verified];
    complete(&host.clone(), async move { host.volumes.discard(&id, &states).await }).await
}

async fn delete_source(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
) -> Result<(), ApiError> {
    let states = [VolumeMoveState::Sealed];
    complete(&host.clone(), async move { host.volumes.discard(&id, &states).await }).await
}

async fn describe(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    Query(query): Query<SourceQuery>,
) -> Result<Json<Description>, ApiError> {
    Ok(Json(open(&host, &id, &query).await?.1))
}

async fn listing(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    Query(query): Query<SourceQuery>,
) -> Result<Body, ApiError> {
    let (root, _) = open(&host, &id, &query).await?;
    let SourceQuery { volume, checksums, .. } = query;
    Ok(blocking_body(volume, move |mut output| moves::write_listing(&root, checksums, &mut output)))
}

async fn blocks(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    Query(query): Query<SourceQuery>,
    Json(request): Json<BlockRequest>,
) -> Result<Body, ApiError> {
    let (root, _) = open(&host, &id, &query).await?;
    Ok(blocking_body(query.volume, move |mut output| {
        moves::send_blocks(&root, request, &mut output)
    }))
}

async fn open(host: &Host, id: &str, query: &SourceQuery) -> Result<(File, Description), ApiError> {
    let source = host.volumes.open_source(id, query).await.map_err(volume_error)?;
    // The volume is sealed, so no job can get it after this check.
    if query.is_final
        && let Some(job) = user_of(host, &query.volume, |it| !it.active.status.has_ended()).await
    {
        let message = format!("volume {:?} is still in use by job {job}", query.volume);
        return Err(ApiError::service_unavailable(message));
    }
    Ok(source)
}
