//! Layers and images over HTTP, for other hosts and for controllers.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use host_api::{LayerCheck, LayerDamage, Mountspec};
use host_image::{Damage, LayerKey};
use http::header::{ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, RANGE};
use http::{HeaderMap, StatusCode};
use kit_http::{ApiError, Json};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use tokio::sync::Semaphore;
use tokio_util::io::ReaderStream;

use crate::host::Host;
use crate::registration_proxy::APP_NAME;

/// Checks run one at a time, because each keeps a CPU and the disk busy.
static CHECKS: Semaphore = Semaphore::const_new(1);

/// The keys of all stored layers.
pub(super) async fn list(State(host): State<Arc<Host>>) -> Result<Json<Vec<String>>, ApiError> {
    let layers = host.layers.list().map_err(|error| ApiError::internal(&error))?;
    Ok(Json(layers.iter().map(|layer| layer.key.to_string()).collect()))
}

/// Reads a stored layer, and reports damage.
pub(super) async fn check(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
) -> Result<Json<LayerCheck>, ApiError> {
    let missing = || ApiError::object_not_found(format!("no layer with id {id:?}"));
    let key: LayerKey = id.parse().map_err(|_| missing())?;
    let permit = CHECKS.acquire().await;
    let (store, checked) = (host.layers.clone(), key.clone());
    let checking = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        store.check(&checked)
    });
    let damage = checking.await.map_err(|error| ApiError::internal(&error))?;
    // The layer may also have been removed during the check.
    if !host.layers.has(&key) {
        return Err(missing());
    }
    let damage = damage.map_err(|error| ApiError::internal(&error))?.map(|damage| match damage {
        Damage::Digest => LayerDamage::Digest,
        Damage::Unreadable(detail) => LayerDamage::Unreadable { detail },
        Damage::Unpacked(detail) => LayerDamage::Unpacked { detail },
    });
    let is_layer = |spec: &Mountspec| spec.hashes.values().any(|digest| id.ends_with(digest));
    let records = host.jobs.list().await;
    let jobs = records.iter().map(|record| &record.active.job);
    let users = jobs.filter(|job| job.mountspecs.iter().any(is_layer));
    let apps = users.filter_map(|job| job.meta(APP_NAME).map(str::to_owned)).collect();
    Ok(Json(LayerCheck { damage, apps }))
}

/// A layer's squashfs file. `Range: bytes=N-` continues a broken download.
pub(super) async fn layer(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let missing = || ApiError::object_not_found(format!("no layer with id {id:?}"));
    let name = id.strip_suffix(".squashfs").unwrap_or(&id);
    let key = name.parse().map_err(|_| missing())?;
    let mut file = tokio::fs::File::open(host.layers.file(&key)).await.map_err(|_| missing())?;
    let about = file.metadata().await.map_err(|error| ApiError::internal(&error))?;
    let size = about.len();
    let from = range_start(&headers).filter(|from| *from < size).unwrap_or(0);
    file.seek(std::io::SeekFrom::Start(from)).await.map_err(|error| ApiError::internal(&error))?;
    let mut response = Response::builder()
        .header(CONTENT_TYPE, "application/octet-stream")
        .header(ACCEPT_RANGES, "bytes")
        .header(CONTENT_LENGTH, size - from);
    if from > 0 {
        response = response
            .status(StatusCode::PARTIAL_CONTENT)
            .header(CONTENT_RANGE, format!("bytes {from}-{}/{size}", size - 1));
    }
    let body = Body::from_stream(ReaderStream::with_capacity(file.take(size - from), 64 * 1024));
    response.body(body).map_err(|error| ApiError::internal(&error))
}

/// The artifacts of all images by name, with this host's URLs.
pub(super) async fn images(
    State(host): State<Arc<Host>>,
) -> Result<Json<BTreeMap<String, Value>>, ApiError> {
    let images = host.images.all().map_err(|error| ApiError::internal(&error))?.into_iter();
    let images = images.map(|image| image.served_by(&host.url));
    Ok(Json(images.map(|image| (image.name, image.artifact)).collect()))
}

/// An image's manifest, byte for byte what its id is the digest of.
pub(super) async fn manifest(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
) -> Result<Response, ApiError> {
    let found = host.images.by_manifest(&id).map_err(|error| ApiError::internal(&error))?;
    let text = found.and_then(|image| image.manifest_text());
    let text =
        text.ok_or_else(|| ApiError::object_not_found(format!("no image with id {id:?}")))?;
    Ok(([(CONTENT_TYPE, "application/json")], text).into_response())
}

/// The start of a range `bytes=N-`; other kinds are ignored.
fn range_start(headers: &HeaderMap) -> Option<u64> {
    let range = headers.get(RANGE)?.to_str().ok()?;
    range.strip_prefix("bytes=")?.strip_suffix('-')?.parse().ok()
}
