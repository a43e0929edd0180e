//! Requests about where the blob store keeps its contents.

use kit_http::ClientError;

use super::Client;
use crate::{BlobStorage, BlobStorageUpdate};

impl Client {
    pub async fn blob_storage(&self) -> Result<BlobStorage, ClientError> {
        self.http.get_json("/blob-storage").await
    }

    /// Checks the location and makes it the one for new files. Existing files are moved in the background.
    pub async fn set_blob_storage(
        &self,
        update: &BlobStorageUpdate,
    ) -> Result<BlobStorage, ClientError> {
        self.http.put_json("/blob-storage", update).await
    }
}
