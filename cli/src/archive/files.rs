//! Downloads the layers of an app's artifacts.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use controller_api::Artifact;
use futures_util::StreamExt as _;
use kit_artifact::{ImageManifest, Layer, Verifier};

use crate::connection::Controller;
use crate::error::{Error, Result};

/// How long a download may stall.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The artifact's manifest, which lists its layers.
pub(crate) fn manifest_of(artifact: &Artifact) -> Result<ImageManifest> {
    let manifest = artifact.manifest.clone().unwrap_or_default();
    serde_json::from_value(manifest).map_err(|error| {
        Error::msg(format!("invalid manifest in artifact {}: {error}", artifact.uri))
    })
}

/// Downloads one of the layers of an app's artifact to a file.
pub(crate) async fn download(
    controller: &Controller,
    app: &str,
    artifact: &Artifact,
    layer: &Layer,
    to: &Path,
) -> Result<()> {
    let missing = || Error::msg("the controller returned an artifact without an id");
    let id = artifact.id.as_ref().ok_or_else(missing)?;
    let what = format!("cannot download layer {}", layer.id);
    let mut verifier = Verifier::new(layer.length, &layer.hashes).map_err(Error::about(&what))?;
    let response = controller.download_layer(app, id, &layer.id).await?;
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
