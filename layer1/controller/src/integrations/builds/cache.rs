//! Clears an app's build cache. Buildpacks and Dockerfile builds share one file in the blob store. A running build does
//! not bring it back, because the builder replaces only the file that it has restored.

use axum::extract::Path;
use controller_api::ClearedCache;
use http::Method;
use kit_http::{ApiError, Json, Request};

use crate::apps::artifacts::layers;
use crate::error::Result;
use crate::state::Controller;
use crate::store;

/// `DELETE /apps/A/build-cache`
pub(crate) async fn clear(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<ClearedCache>> {
    let app = store::apps::find_id(&controller.client().await?, &app).await?;
    let (blobs, path) = (layers::client_for(controller.config())?, format!("/{app}-cache.tgz"));
    let send = async |method| match blobs.send(Request::new(method, &path)).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(ApiError::service_unavailable(format!(
            "cannot clear the build cache, try again: {}",
            kit_diagnostics::with_causes(&error)
        ))),
    };
    let existed = send(Method::HEAD).await?;
    // This also deletes the delta, whose name is below the file's.
    send(Method::DELETE).await?;
    // This only frees their space: without the file, no build uses them.
    crate::apps::jobs::host_caches::remove(&controller, &app).await;
    Ok(Json(ClearedCache { existed }))
}
