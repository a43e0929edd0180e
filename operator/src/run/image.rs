//! Finds the image of `flynn-host run`: an artifact file, an image that a host has, or a container image.

use std::path::Path;

use anyhow::Context as _;
use host_api::HostClient;
use kit_artifact::Artifact;
use tokio::io::AsyncReadExt as _;

use crate::hinted;
use crate::hosts::{Host, Hosts};

/// Stores a container image, under its reference, in the data directory of this machine's daemon.
pub trait PullImage: AsyncFn(&Path, &str) -> anyhow::Result<()> {}

impl<F: AsyncFn(&Path, &str) -> anyhow::Result<()>> PullImage for F {}

/// Whether an image name refers to a registry or an archive. The names of system images never do.
pub fn is_container_image(name: &str) -> bool {
    name.contains([':', '/', '@'])
}

/// The image from the job's host, else from another one, else from its source. The job's host downloads the layers
/// from the host that has them.
pub(super) async fn by_name(
    name: &str,
    (host, hosts): (&Host, &Hosts),
    pull: impl PullImage,
) -> anyhow::Result<Artifact> {
    // The file may have changed since its last import.
    let is_archive =
        ["oci-archive:", "docker-archive:", "oci:"].iter().any(|kind| name.starts_with(kind));
    let own = HostClient::new(&format!("http://127.0.0.1:{}", host_api::PORT))?;
    if !is_archive {
        // This machine comes first for container images, so that `image pull` here has an effect.
        if is_container_image(name)
            && let Ok(Some(artifact)) = stored(name, &own).await
        {
            return Ok(artifact);
        }
        if let Some(artifact) = stored(name, &host.client).await? {
            return Ok(artifact);
        }
        for other in hosts.all().await?.iter().filter(|other| other.id != host.id) {
            if let Ok(Some(artifact)) = stored(name, &other.client).await {
                return Ok(artifact);
            }
        }
    }
    if !is_container_image(name) {
        let hint = format!("to pull it from a registry, add a tag: --image {name}:latest");
        return Err(hinted(format!("no image {name:?} on host {}", host.id), hint));
    }
    let health = own.health().await.map_err(|error| {
        let error = anyhow::Error::new(error).context("cannot reach this machine's daemon");
        hinted(error, "run this command on a host of the cluster, which stores the image")
    })?;
    pull(Path::new(&health.data_dir), name).await?;
    stored(name, &own).await?.with_context(|| format!("the daemon does not list image {name:?}"))
}

async fn stored(name: &str, host: &HostClient) -> anyhow::Result<Option<Artifact>> {
    let artifact = host.images().await?.remove(name).map(serde_json::from_value).transpose();
    artifact.with_context(|| format!("image {name:?} has no usable manifest"))
}

/// Reads an artifact from a file, or from standard input for `-`.
pub(super) async fn from_file(path: &str) -> anyhow::Result<Artifact> {
    let text = if path == "-" {
        let mut text = String::new();
        tokio::io::stdin().read_to_string(&mut text).await?;
        text
    } else {
        tokio::fs::read_to_string(path).await.map_err(|error| {
            hinted(format!("cannot read {path}: {error}"), "to run an image, use --image")
        })?
    };
    serde_json::from_str(&text).with_context(|| format!("invalid artifact in {path}"))
}
