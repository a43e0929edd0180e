//! Downloads and uploads the layers of an app's artifacts.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use controller_api::{Artifact, META_BLOBSTORE, META_SYSTEM_IMAGE, RunImage};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use kit_artifact::{ImageManifest, Layer, Verifier};
use kit_ids::ArtifactId;
use tokio_util::io::ReaderStream;

use super::Parts;
use super::store_jobs::{StoreJobs, layer_name};
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::deploy;
use crate::error::{Error, Result};
use crate::lossless::Lossless;

/// How long a download may stall.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The app whose variable `RUNNER` names the current run image for buildpack apps.
const BUILDS: &str = "gitreceive";
const RUNNER: &str = "SLUGRUNNER_18_IMAGE_ID";

/// Whether an artifact's files are the app's own, in the blob store. Others are system images.
pub(crate) fn is_stored(artifact: &Artifact) -> bool {
    let is = |key: &str| artifact.meta.get(key).is_some_and(|value| value == "true");
    is(META_BLOBSTORE) && !is(META_SYSTEM_IMAGE)
}

/// The artifact's manifest, which lists its layers.
pub(crate) fn manifest_of(artifact: &Artifact) -> Result<ImageManifest> {
    let manifest = artifact.manifest.clone().unwrap_or_default();
    serde_json::from_value(manifest).map_err(|error| {
        Error::msg(format!("invalid manifest in artifact {}: {error}", artifact.uri))
    })
}

/// The name of a layer in an archive.
pub(crate) fn layer_part(layer: &Layer) -> String {
    format!("{}.layer", layer.id)
}

pub(crate) struct Files<'a> {
    controller: &'a Controller,
    app: &'a str,
    /// `None` if the controller is too old for the endpoints below the app.
    run_image: Option<RunImage>,
}

impl<'a> Files<'a> {
    pub(crate) async fn new(controller: &'a Controller, app: &'a str) -> Result<Self> {
        Ok(Self { controller, app, run_image: optional(controller.run_image(app).await)? })
    }

    /// The image on which this cluster runs slugs.
    pub(crate) async fn run_image(self) -> Result<Option<ArtifactId>> {
        if let Some(image) = self.run_image {
            return Ok(image.artifact);
        }
        let builds = deploy::current(self.controller, BUILDS).await?.unwrap_or_default();
        Ok(builds.env.get(RUNNER).and_then(|id| id.parse().ok()))
    }

    /// Downloads one of the artifact's layers to a file.
    pub(crate) async fn download(
        &self,
        artifact: &Artifact,
        layer: &Layer,
        to: &Path,
        context: &mut Context<'_>,
    ) -> Result<()> {
        // This also refuses layers outside the blob store with a clear message.
        let name = layer_name(artifact, &layer.id)?;
        let (Some(_), Some(id)) = (&self.run_image, &artifact.id) else {
            return StoreJobs::new(self.controller).await?.get_layer(&name, to, context).await;
        };
        let what = format!("cannot download layer {}", layer.id);
        let mut verifier =
            Verifier::new(layer.length, &layer.hashes).map_err(Error::about(&what))?;
        let response = self.controller.download_layer(self.app, id, &layer.id).await?;
        let mut chunks = std::pin::pin!(response.into_stream(Some(IDLE_TIMEOUT)));
        let failed = || Error::io(format!("cannot write {}", to.display()));
        let mut file = std::fs::File::create(to).map_err(failed())?;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(Error::about(&what))?;
            verifier.update(&chunk).map_err(Error::about(&what))?;
            file.write_all(&chunk).map_err(failed())?;
        }
        // A proxy may end an aborted response without an error.
        verifier.finish().map_err(Error::about(&what))
    }

    /// Creates an artifact from the archive's layers.
    pub(crate) async fn upload(
        &self,
        exported: &Lossless<Artifact>,
        parts: &Parts,
        context: &mut Context<'_>,
    ) -> Result<ArtifactId> {
        let manifest = manifest_of(&exported.value)?;
        let files = manifest.layers().map(|layer| layer_file(parts, layer));
        let files = files.collect::<Result<Vec<_>>>()?;
        let mut new = exported.clone();
        (new.value.id, new.value.created_at) = (None, None);
        let created = if self.run_image.is_some() {
            let layers = stream::iter(files)
                .then(tokio::fs::File::open)
                .map_ok(|file| ReaderStream::with_capacity(file, 256 << 10))
                .try_flatten();
            self.controller.upload_artifact(self.app, &new, layers).await?
        } else {
            let jobs = StoreJobs::new(self.controller).await?;
            for (layer, file) in manifest.layers().zip(&files) {
                jobs.put_layer(&layer_name(&new.value, &layer.id)?, file, context).await?;
            }
            jobs.put_manifest(&new.value, &manifest, context).await?;
            self.controller.create_artifact_from(&new).await?
        };
        created.id.ok_or_else(|| Error::msg("the controller returned an artifact without an ID"))
    }
}

fn layer_file(parts: &Parts, layer: &Layer) -> Result<std::path::PathBuf> {
    let name = layer_part(layer);
    let path = parts.path(&name);
    match std::fs::metadata(&path).map(|file| file.len()) {
        Ok(length) if length == layer.length => Ok(path),
        Ok(length) => Err(Error::msg(format!(
            "{name} in the archive has {length} bytes, expected {}",
            layer.length
        ))),
        Err(_) => Err(Error::msg(format!("{name} is missing from the archive"))),
    }
}
