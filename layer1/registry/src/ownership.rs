//! Which app has uploaded which blob. Blobs are stored once for all apps, but an app can read, mount and
//! reference only those that it uploaded itself, so knowing a digest gives no access (docs/adr/0016-build-access.md).
//!
//! Each upload leaves a record in the app's directory. The record is empty until the blob has been unpacked; it then
//! contains the digest of the uncompressed archive.

use std::collections::BTreeSet;

use kit_http::ClientError;
use kit_oci::{Digest, Document};

use crate::names::{self, RepositoryDir};
use crate::store::Store;

/// The upload records of all apps. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Ownership {
    store: Store,
}

impl Ownership {
    pub(crate) fn new(store: Store) -> Self {
        Self { store }
    }

    /// Records that the app has uploaded the blob.
    pub(crate) async fn record(
        &self,
        app: &RepositoryDir,
        blob: &Digest,
    ) -> Result<(), ClientError> {
        self.store.put(&app.upload(blob), "text/plain", "").await
    }

    /// Records that the app's blob unpacks to the archive `tar`.
    pub(crate) async fn record_archive(
        &self,
        app: &RepositoryDir,
        blob: &Digest,
        tar: &Digest,
    ) -> Result<(), ClientError> {
        self.store.put(&app.upload(blob), "text/plain", tar.to_string()).await
    }

    /// Whether the app's blob is known to unpack to the archive `tar`.
    pub(crate) async fn unpacks_to(
        &self,
        app: &RepositoryDir,
        blob: &Digest,
        tar: &Digest,
    ) -> Result<bool, ClientError> {
        let record = self.store.read(&app.upload(blob)).await?;
        Ok(record.is_some_and(|record| record.bytes == tar.to_string()))
    }

    /// The size of a blob, or `None` if it does not exist or the app has not uploaded it.
    pub(crate) async fn size(
        &self,
        app: &RepositoryDir,
        blob: &Digest,
    ) -> Result<Option<u64>, ClientError> {
        let Some(size) = self.store.size(&names::blob(blob)).await? else { return Ok(None) };
        if self.store.size(&app.upload(blob)).await?.is_some() {
            return Ok(Some(size));
        }
        if !self.is_in_manifest(app, blob).await? {
            return Ok(None);
        }
        self.record(app, blob).await?;
        Ok(Some(size))
    }

    /// Earlier versions kept no records. An app owns the blobs that its stored manifests reference.
    async fn is_in_manifest(
        &self,
        app: &RepositoryDir,
        blob: &Digest,
    ) -> Result<bool, ClientError> {
        let files = self.store.list(&app.manifests()).await?;
        for digest in files.iter().filter_map(|file| names::digest(file)) {
            let Some(text) = self.store.read(&app.manifest(&digest)).await? else { continue };
            if let Ok(Document::Manifest(manifest)) = Document::parse(&text.bytes, &text.media_type)
                && (manifest.config.digest == *blob
                    || manifest.layers.iter().any(|layer| layer.digest == *blob))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The names of the app's records for blobs that are not in `referenced`.
    pub(crate) async fn unreferenced(
        &self,
        app: &RepositoryDir,
        referenced: &BTreeSet<Digest>,
    ) -> Result<Vec<String>, ClientError> {
        let files = self.store.list(&app.uploads()).await?;
        let blobs = files.iter().filter_map(|file| names::digest(file));
        Ok(blobs.filter(|blob| !referenced.contains(blob)).map(|blob| app.upload(&blob)).collect())
    }
}
