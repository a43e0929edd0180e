//! The previous build's runtimes, tools and dependencies: the lower layers of the app's slug, and the layers in its
//! artifact's metadata. The next build job gets them as images, so its host mounts them and nothing has to be unpacked.

use std::collections::BTreeMap;

use bytes::Bytes;
use controller_api::Artifact;
use futures_util::stream;
use kit_artifact::{Architecture, BLOBSTORE_META, ImageManifest, Layer, Platform, Rootfs};
use kit_diagnostics::with_causes;
use kit_http::ClientError;
use kit_ids::{AppId, ArtifactId};

use super::method::Method;
use super::release::is_of_slug;
use super::{ReceiveError, StageContext, token};
use crate::blobs::{Blobs, Version};

/// Where the builder stores layers and manifests.
const LAYERS: &str = "/slugs/layers/";
const MANIFESTS: &str = "/slugs/images/";

/// The images to mount, lowest first, and the IDs of their layers.
#[derive(Debug, Default)]
pub(super) struct Mounts {
    pub(super) images: Vec<ArtifactId>,
    pub(super) layers: Vec<String>,
    /// What the layers hold, if they are not from the app's previous build.
    pub(super) shared: Vec<slug::SharedRuntime<Layer>>,
}

impl Mounts {
    /// Creates images of the layers, owned by `app`.
    pub(super) async fn new(
        context: &StageContext<'_>,
        app: &AppId,
        tools: Vec<Layer>,
        runtimes: Vec<Layer>,
    ) -> Result<Self, ReceiveError> {
        let (blobs, mut mounts) = (context.settings.blobs()?, Self::default());
        for (layers, goes_with_slugs) in [(tools, false), (runtimes, true)] {
            if !layers.is_empty() {
                mounts.layers.extend(layers.iter().map(|layer| layer.id.to_string()));
                let image = create(context, &blobs, app, layers, goes_with_slugs).await;
                mounts.images.extend(image.map_err(ReceiveError::Slug)?);
            }
        }
        Ok(mounts)
    }

    /// The variables that tell the builder what is mounted.
    pub(super) fn variables(&self) -> BTreeMap<String, String> {
        let mut env = BTreeMap::new();
        if !self.layers.is_empty() {
            env.insert(slug::MOUNTED_LAYERS_VARIABLE.to_owned(), self.layers.join(","));
        }
        if !self.shared.is_empty() {
            env.insert(
                slug::SHARED_VARIABLE.to_owned(),
                serde_json::json!(self.shared).to_string(),
            );
        }
        env
    }
}

/// A layer's name in the blob store.
pub(super) fn layer_path(layer: &Layer) -> String {
    format!("{LAYERS}{}.squashfs", layer.id)
}

/// Errors are only logged: without mounts, a build merely takes longer.
pub(super) async fn mounts(context: &StageContext<'_>, build: &ArtifactId) -> Mounts {
    find_mounts(context, build).await.unwrap_or_else(|error| {
        tracing::info!(error = with_causes(&error), "cannot mount the previous build's runtimes");
        Mounts::default()
    })
}

async fn find_mounts(
    context: &StageContext<'_>,
    build: &ArtifactId,
) -> Result<Mounts, ReceiveError> {
    let release = context.target.release.as_ref().filter(|release| is_of_slug(release));
    let slug = release.and_then(|release| release.artifacts.last());
    let Some(slug) = slug.filter(|_| context.method == Method::Buildpack) else {
        return Ok(Mounts::default());
    };
    let slug = context.platform.artifact(slug).await.map_err(ReceiveError::Slug)?;
    // Earlier builders let build code name any layer, which could add a file such as /etc/ld.so.preload, or could
    // write a corrupt one.
    if slug.meta.get(slug::META_RUNTIMES_VERIFIED).is_none_or(|how| how != slug::RUNTIMES_READ_BACK)
    {
        return Ok(Mounts::default());
    }
    // After a restore on another architecture, the slug's runtimes cannot run.
    if slug.architecture().unwrap_or_default() != Architecture::NATIVE {
        return Ok(Mounts::default());
    }
    let tools = own_layers(context, build, listed(&slug, slug::META_TOOLS)).await?;
    let mut layers = runtimes_of(&slug);
    layers.extend(own_layers(context, build, listed(&slug, slug::META_DEPENDENCIES)).await?);
    Mounts::new(context, &context.target.id, tools, layers).await
}

/// Layers in metadata may have been deleted, and those of a promoted slug are another app's.
async fn own_layers(
    context: &StageContext<'_>,
    build: &ArtifactId,
    layers: Vec<Layer>,
) -> Result<Vec<Layer>, ReceiveError> {
    let store = context.settings.anonymous_blobstore()?;
    let mut own = Vec::new();
    for layer in layers {
        if token::is_own(context, &store, build, &layer).await? {
            own.push(layer);
        }
    }
    Ok(own)
}

/// All layers of a slug but its dependencies and the app's own, which is on top.
fn runtimes_of(slug: &Artifact) -> Vec<Layer> {
    let manifest = slug.manifest.clone().unwrap_or_default();
    let manifest: ImageManifest = serde_json::from_value(manifest).unwrap_or_default();
    let mut layers: Vec<Layer> = manifest.layers().cloned().collect();
    layers.pop();
    layers.retain(|layer| !layer.meta.contains_key(slug::META_DEPENDENCIES));
    layers
}

/// The layers that a slug lists under a key of its metadata.
pub(super) fn listed(slug: &Artifact, key: &str) -> Vec<Layer> {
    slug.meta.get(key).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// Creates an artifact of these layers, or finds the existing one. With `goes_with_slugs` it is garbage collected like
/// an unused slug.
async fn create(
    context: &StageContext<'_>,
    blobs: &Blobs,
    app: &AppId,
    layers: Vec<Layer>,
    goes_with_slugs: bool,
) -> Result<Option<ArtifactId>, ClientError> {
    let rootfs = vec![Rootfs { platform: Some(Platform::linux(Architecture::NATIVE)), layers }];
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
    let artifacts = format!("/artifacts?app={app}");
    let known: Artifact = context.platform.http().post_json(&artifacts, &image).await?;
    Ok(known.id)
}
