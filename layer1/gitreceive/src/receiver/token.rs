//! What follows a build job: its slug is checked against what its app has uploaded, and its token is revoked.

use axum::http::Method;
use axum::http::header::AUTHORIZATION;
use kit_artifact::{ImageManifest, Layer};
use kit_http::Request;
use kit_ids::ArtifactId;

use super::{ReceiveError, StageContext, build, runtimes};

const LAYERS: &str = "/slugs/layers/";

/// Hosts mount whatever they have under a stated hash, so a slug may name only layers that its build can read.
pub(super) async fn check_layers(
    context: &StageContext<'_>,
    id: &ArtifactId,
) -> Result<(), ReceiveError> {
    let slug = context.platform.artifact(id).await.map_err(ReceiveError::Slug)?;
    // The registry checks the images that it creates.
    if !slug.layer_url_template.contains(LAYERS) {
        return Ok(());
    }
    let manifest: ImageManifest = serde_json::from_value(slug.manifest.clone().unwrap_or_default())
        .map_err(ReceiveError::Manifest)?;
    let layers = manifest.rootfs.into_iter().flat_map(|rootfs| rootfs.layers);
    let listed =
        [slug::META_TOOLS, slug::META_DEPENDENCIES].map(|key| runtimes::listed(&slug, key));
    let layers: Vec<Layer> = layers.chain(listed.into_iter().flatten()).collect();
    let store = context.settings.anonymous_blobstore()?;
    for layer in layers {
        if !is_own(context, &store, id, &layer).await? {
            return Err(ReceiveError::ForeignLayer(layer.id.to_string()));
        }
    }
    Ok(())
}

/// Whether the layer exists, and the token of the build `id` can read it.
pub(super) async fn is_own(
    context: &StageContext<'_>,
    store: &kit_http::Client,
    id: &ArtifactId,
    layer: &Layer,
) -> Result<bool, ReceiveError> {
    let name = layer.id.to_string();
    let hashes = serde_json::to_value(&layer.hashes).map_err(ReceiveError::Manifest)?;
    if hashes != serde_json::json!({ "sha512_256": name }) {
        return Ok(false);
    }
    let token = format!("Bearer {}", build::token(context, id)?);
    let request = Request::new(Method::HEAD, &format!("{LAYERS}{name}.squashfs"));
    let request = request.header(AUTHORIZATION, &token).map_err(ReceiveError::Slug)?;
    match store.send(request).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(ReceiveError::Slug(error)),
    }
}

/// Ends the token in the blob store and the registry. If that fails, it stays valid until it expires.
pub(super) async fn revoke(context: &StageContext<'_>, id: &ArtifactId) {
    let revoking = async {
        context.settings.blobs()?.delete(&format!("/builds/{id}")).await.map_err(ReceiveError::Slug)
    };
    let revoked = tokio::time::timeout(std::time::Duration::from_secs(3), revoking).await;
    if !matches!(revoked, Ok(Ok(()))) {
        tracing::info!(build = %id, "cannot revoke the build token");
    }
}
