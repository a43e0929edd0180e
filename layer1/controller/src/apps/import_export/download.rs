//! Relays the layers of an app's artifacts from the blob store, which is reachable only inside the cluster.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Path;
use axum::response::{IntoResponse as _, Response};
use controller_api::Artifact;
use http::header::CONTENT_TYPE;
use kit_artifact::ImageManifest;
use kit_diagnostics::with_causes;
use kit_http::{ApiError, Request};
use kit_ids::ArtifactId;

use crate::apps::artifacts::layers;
use crate::error::{Error, Result};
use crate::state::Controller;
use crate::store;
use crate::store::artifacts::BLOBSTORE;

/// How long the blob store may send nothing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// `GET /apps/A/artifacts/:id/layers/:layer`
pub(crate) async fn layer(
    controller: Controller,
    Path((app, id, layer)): Path<(String, String, String)>,
) -> Result<Response> {
    let id: ArtifactId = id.parse().map_err(|_| Error::NotFound)?;
    let artifact = {
        let client = controller.client().await?;
        let app = store::apps::find(&client, &app).await?;
        if !store::artifacts::is_owned_by(&client, &id, &store::apps::id(&app)?).await? {
            return Err(Error::NotFound);
        }
        store::artifacts::find(&client, &id).await?
    };
    let path = path_of(&artifact, &layer).ok_or(Error::NotFound)?;
    let response = layers::client_for(controller.config())?.send(Request::get(&path)).await;
    let response = response.map_err(|error| {
        let cause = with_causes(&error);
        let text = format!("cannot read layer {layer} from the blob store: {cause}");
        ApiError::service_unavailable(text).with_retry(!error.is_not_found())
    })?;
    let body = Body::from_stream(response.into_stream(Some(IDLE_TIMEOUT)));
    Ok(([(CONTENT_TYPE, "application/octet-stream")], body).into_response())
}

/// The layer's path in the blob store, if the artifact has it in the directory of slugs or of container images.
fn path_of(artifact: &Artifact, id: &str) -> Option<String> {
    let manifest: ImageManifest = serde_json::from_value(artifact.manifest.clone()?).ok()?;
    manifest.layers().find(|layer| layer.id.as_str() == id)?;
    let directory = artifact.layer_url_template.strip_prefix(BLOBSTORE)?;
    let directory = directory.strip_suffix("/layers/{id}.squashfs")?;
    matches!(directory, "/slugs" | "/tarreceive")
        .then(|| format!("{directory}/layers/{id}.squashfs"))
}
