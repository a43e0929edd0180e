//! Runtimes and compilers that the build before left: layers of the app's slug, and layers that its artifact's metadata
//! names. The next build job gets them as images, so that its host mounts what it has and nothing is unpacked.

use bytes::Bytes;
use controller_api::Artifact;
use futures_util::stream;
use kit_artifact::{BLOBSTORE_META, ImageManifest, Layer, Platform, Rootfs};
use kit_diagnostics::with_causes;
use kit_http::ClientError;
use kit_ids::ArtifactId;

use super::method::Method;
use super::release::is_of_slug;
use super::{ReceiveError, StageContext};
use crate::blobs::{Blobs, Version};

/// Where the builder stores layers and manifests.
const LAYERS: &str = "/slugs/layers/";
const MANIFESTS: &str = "/slugs/images/";

/// The images, the lowest first. Without them a build takes longer, and that is all.
pub(super) async fn images(context: &StageContext<'_>) -> Vec<ArtifactId> {
    match found(context).await {
        Ok(images) => images,
        Err(error) => {
            tracing::info!(error = with_causes(&error), "the build fetches its runtimes itself");
            Vec::new()
        }
    }
}

async fn found(context: &StageContext<'_>) -> Result<Vec<ArtifactId>, ReceiveError> {
    let release = context.target.release.as_ref().filter(|release| is_of_slug(release));
    let slug = release.and_then(|release| release.artifacts.last());
    let Some(slug) = slug.filter(|_| context.method == Method::Buildpack) else {
        return Ok(Vec::new());
    };
    let slug = context.controller.artifact(slug).await.map_err(ReceiveError::Slug)?;
    let blobs = context.settings.blobs()?;
    let mut tools = Vec::new();
    for layer in tools_of(&slug) {
        // No image has these for good.
        if blobs.has(&format!("{LAYERS}{}.squashfs", layer.id)).await.map_err(ReceiveError::Slug)? {
            tools.push(layer);
        }
    }
    let mut images = Vec::new();
    for (layers, goes_with_slugs) in [(tools, false), (runtimes_of(&slug), true)] {
        if !layers.is_empty() {
            let image = create(context, &blobs, layers, goes_with_slugs).await;
            images.extend(image.map_err(ReceiveError::Slug)?);
        }
    }
    Ok(images)
}

/// All layers of a slug but the app's own, which is on top.
fn runtimes_of(slug: &Artifact) -> Vec<Layer> {
    let manifest = slug.manifest.clone().unwrap_or_default();
    let manifest: ImageManifest = serde_json::from_value(manifest).unwrap_or_default();
    let mut layers: Vec<Layer> = manifest.layers().cloned().collect();
    layers.pop();
    layers
}

pub(super) fn tools_of(slug: &Artifact) -> Vec<Layer> {
    let stated = slug.meta.get(slug::META_TOOLS);
    stated.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// Has the controller know an image of these layers, or finds the one that there is. Those that go with the slugs are
/// deleted like slugs that nothing runs.
async fn create(
    context: &StageContext<'_>,
    blobs: &Blobs,
    layers: Vec<Layer>,
    goes_with_slugs: bool,
) -> Result<Option<ArtifactId>, ClientError> {
    let rootfs = vec![Rootfs { platform: Some(Platform::amd64_linux()), layers }];
    let manifest = ImageManifest { rootfs, ..ImageManifest::default() };
    let Ok((text, id)) = manifest.canonical() else { return Ok(None) };
    let (store, path) = (context.settings.blobstore_url(), format!("{MANIFESTS}{id}.json"));
    let (uri, template) = (format!("{store}{path}"), format!("{store}{LAYERS}{{id}}.squashfs"));
    let Ok(mut image) = kit_artifact::Artifact::of_manifest(manifest, uri, template) else {
        return Ok(None);
    };
    if goes_with_slugs {
        image.meta.insert(BLOBSTORE_META.to_owned(), "true".to_owned());
    }
    let text = stream::iter([Ok(Bytes::from(text))]);
    blobs.put(&path, text, &Version::Missing).await?;
    let known: Artifact = context.controller.http().post_json("/artifacts", &image).await?;
    Ok(known.id)
}
