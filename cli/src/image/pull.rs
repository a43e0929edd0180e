//! Container images for `flynn-host`, which finds them where `flynn deploy --image` does.

use std::fs::File;
use std::io::Write as _;

use futures_util::StreamExt as _;
use kit_oci::{Digest, ImageConfig, Platform};

use super::Image;
use crate::environment::Environment;
use crate::error::Error;

/// An image in a registry, in an archive, or in the local Docker or Podman.
#[derive(Debug)]
pub struct ContainerImage(Image);

/// Why an image cannot be read. The text may end with a `hint:` line.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct PullError(String);

impl From<Error> for PullError {
    fn from(error: Error) -> Self {
        Self(error.description())
    }
}

impl ContainerImage {
    /// Reads the manifest and the configuration of the image for this machine's platform.
    pub async fn find(reference: &str, environment: &Environment) -> Result<Self, PullError> {
        Ok(Self(Image::find(reference, &Platform::host(), environment).await?.0))
    }

    /// The digest of the manifest.
    pub fn digest(&self) -> Digest {
        self.0.digest()
    }

    pub fn config(&self) -> &ImageConfig {
        &self.0.config
    }

    /// Writes the archive of a layer, counted from the lowest. The caller must verify it against its `diff_id`.
    pub async fn save_layer(&mut self, at: usize, file: &mut File) -> Result<(), PullError> {
        let layer = self.0.manifest.layers.get(at).cloned();
        let layer = layer.ok_or_else(|| Error::msg("the image has no such layer"))?;
        let (mut blob, mut size) = (self.0.open(&layer).await?, 0);
        while let Some(piece) = blob.next().await {
            let piece = piece.map_err(Error::io("cannot read the layer"))?;
            size += piece.len() as u64;
            if size > layer.size {
                return Err(Error::msg("the layer is larger than its manifest states").into());
            }
            file.write_all(&piece).map_err(Error::io("cannot save the layer"))?;
        }
        Ok(())
    }
}
