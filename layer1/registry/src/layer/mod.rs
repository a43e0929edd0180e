//! Converts pushed archives to layers and stores them in the blob store. A layer's ID is the digest of its uncompressed
//! archive, so identical layers are converted once and shared between images and apps. If an unverified file
//! has that ID, the digest of the new file is used instead.

mod error;
mod members;
mod rewrite;
mod squash;
mod tree;
mod writer;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kit_artifact::Layer;
use kit_http::ClientError;
use kit_oci::Digest;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::config::Limits;
use crate::locks::Locks;
use crate::names;
use crate::store::{Replace, Store};

pub(crate) use error::LayerError;
pub(crate) use tree::LayerLimits;

use squash::{Squashed, archive_digest, squash};

/// Creates and finds layers. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Layers {
    store: Store,
    dir: PathBuf,
    limits: Limits,
    slots: Arc<Semaphore>,
    locks: Locks<Digest>,
}

/// The stored description of an archive's layer.
#[derive(Debug, Deserialize, Serialize)]
struct Description {
    #[serde(flatten)]
    layer: Layer,
    /// Whether the layer was compared with its archive. Others may be corrupt, and are converted again.
    #[serde(default)]
    verified: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum MakeError {
    #[error(transparent)]
    Archive(#[from] LayerError),
    #[error("the request to the blob store failed")]
    Store(#[from] ClientError),
    #[error("the conversion task failed")]
    Task(#[from] tokio::task::JoinError),
}

/// Why an archive cannot be converted.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct ConversionError(LayerError);

/// Converts an archive to a squashfs file in `dir`, for hosts without a registry. `tar` is the expected digest of the
/// uncompressed archive. Blocking.
pub fn convert_layer(
    archive: &mut File,
    tar: &Digest,
    dir: &Path,
) -> Result<tempfile::TempPath, ConversionError> {
    let limits = Limits::default();
    let made = squash(archive, dir, limits.layer(), limits.conversion).map_err(ConversionError)?;
    if made.tar != *tar {
        return Err(ConversionError(LayerError::Digest { want: tar.to_string() }));
    }
    Ok(made.file)
}

impl Layers {
    /// `dir` holds the temporary files.
    pub(crate) fn new(store: Store, dir: &Path, limits: Limits) -> Self {
        let slots = Arc::new(Semaphore::new(limits.conversions));
        Self { store, dir: dir.to_owned(), limits, slots, locks: Locks::default() }
    }

    /// The layer of an archive, by the digest of its uncompressed form.
    pub(crate) async fn find(&self, tar: &Digest) -> Result<Option<Layer>, ClientError> {
        let Some(text) = self.store.read(&names::layer_description(tar)).await? else {
            return Ok(None);
        };
        let Ok(Description { layer, verified: true }) = serde_json::from_slice(&text.bytes) else {
            return Ok(None);
        };
        // Descriptions and files are deleted one after the other.
        let size = self.store.size(&names::layer(&layer.id)).await?;
        Ok(Some(layer).filter(|layer| size == Some(layer.length)))
    }

    /// Converts an archive and stores the layer. `tar` is the expected digest of the uncompressed archive.
    pub(crate) async fn make(&self, mut archive: File, tar: &Digest) -> Result<Layer, MakeError> {
        let _alone = self.locks.lock(tar).await;
        let known = self.find(tar).await?;
        let slot = self.slots.clone().acquire_owned().await;
        let (dir, limits) = (self.dir.clone(), self.limits);
        if let Some(known) = known {
            let hashing = tokio::task::spawn_blocking(move || {
                let _slot = slot;
                archive_digest(&mut archive, limits.layer(), limits.conversion)
            });
            if hashing.await?? != *tar {
                return Err(LayerError::Digest { want: tar.to_string() }.into());
            }
            return Ok(known);
        }
        let squashing = tokio::task::spawn_blocking(move || {
            let _slot = slot;
            squash(&mut archive, &dir, limits.layer(), limits.conversion)
        });
        let made = squashing.await??;
        if made.tar != *tar {
            return Err(LayerError::Digest { want: tar.to_string() }.into());
        }
        Ok(self.keep(made).await?)
    }

    /// Stores the file before its description, so that a description implies the file.
    async fn keep(&self, made: Squashed) -> Result<Layer, ClientError> {
        let Squashed { mut layer, content_id, tar, file } = made;
        if !self.store.put_file(&names::layer(&layer.id), &file, Replace::Nothing).await? {
            if let Some(known) = self.find(&tar).await? {
                // Another instance stored it first.
                return Ok(known);
            }
            // The existing file is not verified, but releases may reference it.
            layer.id = content_id;
            self.store.put_file(&names::layer(&layer.id), &file, Replace::Nothing).await?;
        }
        let description = Description { layer: layer.clone(), verified: true };
        let text = serde_json::to_vec(&description).map_err(ClientError::Encode)?;
        self.store.put(&names::layer_description(&tar), "application/json", text).await?;
        tracing::info!(%tar, bytes = layer.length, "layer created");
        Ok(layer)
    }
}
