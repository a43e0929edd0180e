//! The build caches of apps, for the controller.

use std::sync::Arc;

use axum::extract::{Path, State};
use kit_http::ApiError;
use kit_ids::AppId;

use crate::host::Host;

/// Removes an app's cache, if the host has one.
pub(super) async fn remove(
    State(host): State<Arc<Host>>,
    Path(app): Path<String>,
) -> Result<(), ApiError> {
    let unknown = |_| ApiError::object_not_found(format!("no app with id {app:?}"));
    let id: AppId = app.parse().map_err(unknown)?;
    crate::build_caches::remove(&host, &id).await.map_err(|error| ApiError::internal(&error))
}
