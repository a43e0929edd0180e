//! Fetches an artifact's manifest and verifies it by the hashes in the artifact.

use std::time::Duration;

use controller_api::Artifact;
use kit_artifact::{ImageManifest, LayerId, Verifier, VerifyError};
use kit_http::{Client, ClientError, Request};
use serde_json::Value;

use crate::error::{Error, Result};

/// The largest manifest that is fetched.
const MAX_SIZE: u64 = 4 << 20;
/// A layer made from a tar names the tar's description file, which is deleted with the layer.
const META_TAR_LAYER: &str = "tar.layer_id";
/// How long a fetch may take.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Why a manifest could not be fetched.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(transparent)]
    Verify(#[from] VerifyError),
    #[error("unexpected HTTP status: {0}")]
    Status(http::StatusCode),
    #[error(transparent)]
    Transport(#[from] ClientError),
    #[error("timed out after {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error("the manifest is not valid JSON")]
    NotJson,
}

/// Fetches and verifies the manifest at the artifact's URI.
pub(crate) async fn fetch(http: &Client, artifact: &Artifact) -> Result<Value> {
    let size = u64::try_from(artifact.size).unwrap_or(0);
    if size == 0 {
        return Err(Error::field("size", "must be greater than zero"));
    }
    if size > MAX_SIZE {
        return Err(Error::field("size", format!("must not be greater than {MAX_SIZE}")));
    }
    let uri = &artifact.uri;
    let fetched = fetch_verified(http, artifact, size).await;
    fetched.map_err(|why| Error::field("manifest", format!("failed to download from {uri}: {why}")))
}

/// Checks that jobs can be made from a manifest. Layer ids become parts of URLs, at which layers are fetched
/// and deleted.
pub(crate) fn check(manifest: &Value) -> Result<()> {
    let malformed =
        |error: &dyn std::fmt::Display| Error::field("manifest", format!("is malformed: {error}"));
    let manifest: ImageManifest =
        serde::Deserialize::deserialize(manifest).map_err(|error| malformed(&error))?;
    for layer in manifest.rootfs.iter().flat_map(|rootfs| &rootfs.layers) {
        if let Some(id) = layer.meta.get(META_TAR_LAYER) {
            id.parse::<LayerId>().map_err(|error| malformed(&error))?;
        }
    }
    Ok(())
}

async fn fetch_verified(
    http: &Client,
    artifact: &Artifact,
    size: u64,
) -> Result<Value, FetchError> {
    let mut verifier = Verifier::new(size, &artifact.hashes.clone().into_iter().collect())?;
    let fetch = async {
        let response = http.send_raw(Request::get(&artifact.uri)).await?;
        if response.status() != http::StatusCode::OK {
            return Err(FetchError::Status(response.status()));
        }
        Ok(response.bytes().await?)
    };
    let data = tokio::time::timeout(TIMEOUT, fetch).await.map_err(|_| FetchError::Timeout)??;
    // Data beyond the stated size does not count.
    let data = usize::try_from(size).ok().and_then(|size| data.get(..size)).unwrap_or(&data);
    verifier.update(data)?;
    verifier.finish()?;
    serde_json::from_slice(data).map_err(|_| FetchError::NotJson)
}
