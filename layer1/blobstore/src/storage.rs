//! The endpoints that the controller calls about the storage: its status, its settings, and files for backups.

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_LENGTH;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use controller_api::BlobStorage;
use kit_http::{ApiError, Json};
use uuid::Uuid;

use crate::s3::{settings, status};
use crate::server::{Error, Store};
use crate::{catalogue, read};

/// Settings are changed with POST, because earlier versions would store the credentials in a PUT as a file.
pub(crate) fn routes() -> Router<Store> {
    Router::new()
        .route(BlobStorage::PATH, get(show).post(change))
        .route(&format!("{}/files/{{id}}", BlobStorage::PATH), get(file))
}

async fn show(State(store): State<Store>, headers: HeaderMap) -> Result<Response, Error> {
    store.authorize_storage(&headers).await?;
    Ok(Json(status::get(&store.pool).await?).into_response())
}

async fn change(
    State(store): State<Store>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Error> {
    store.authorize_storage(&headers).await?;
    let update = serde_json::from_slice(&body).map_err(|_| Error::BadRequest)?;
    if let Err(error) = settings::change(&store, update).await {
        return Ok(ApiError::from(error).into_response());
    }
    Ok(Json(status::get(&store.pool).await?).into_response())
}

/// A file that was in a backup's snapshot. It may have been moved, replaced or deleted since.
async fn file(
    State(store): State<Store>,
    Path(id): Path<Uuid>,
    headers: HeaderMap,
) -> Result<Response, Error> {
    store.authorize_storage(&headers).await?;
    let (size, object) = catalogue::locate(&store.pool, id).await?.ok_or(Error::NotFound)?;
    let body = read::body(store.contents.read_located(id, object, size), true).await?;
    Ok(([(CONTENT_LENGTH, size)], body).into_response())
}
