//! Drains over HTTP, and the lines that the platform's components write to apps' logs.

use std::sync::Arc;

use axum::extract::State;
use host_api::{DrainSet, DrainStatus, PlatformLine, Timestamp};
use kit_http::{ApiError, BodyLimit, Json};
use serde_json::{Value, json};

use super::store_error;
use crate::host::Host;

/// Enough for the drains of thousands of apps.
pub(super) const SET_LIMIT: BodyLimit = BodyLimit(32 << 20);
const MAX_LINES: usize = 10_000;

pub(super) async fn statuses(
    State(host): State<Arc<Host>>,
) -> Result<Json<Vec<DrainStatus>>, ApiError> {
    let statuses = tokio::task::spawn_blocking(move || host.drains.statuses()).await;
    statuses.map(Json).map_err(|error| ApiError::internal(&error))
}

/// An invalid drain does not fail the request, which would block all others. Its status has the error.
pub(super) async fn replace(
    State(host): State<Arc<Host>>,
    Json(set): Json<DrainSet>,
) -> Result<Json<Value>, ApiError> {
    let replaced = host.drains.replace(set).await;
    replaced.map(|()| Json(json!({}))).map_err(|error| store_error(&error))
}

pub(super) async fn append_lines(
    State(host): State<Arc<Host>>,
    Json(lines): Json<Vec<PlatformLine>>,
) -> Result<Json<Value>, ApiError> {
    if lines.len() > MAX_LINES {
        return Err(ApiError::validation("lines", format!("must be at most {MAX_LINES}")));
    }
    let append = move || {
        let now = || Timestamp::from(host.clock.wall()).0;
        let id = host.config.id.as_str();
        lines.iter().try_for_each(|line| host.logs.append_platform(id, line, now()))
    };
    match tokio::task::spawn_blocking(append).await.map_err(std::io::Error::other).flatten() {
        Ok(()) => Ok(Json(json!({}))),
        Err(error) => Err(ApiError::service_unavailable(format!("cannot write the log: {error}"))),
    }
}
