//! Transfers of a volume's files, as a gzip-compressed tar archive.

use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use kit_http::{ClientError, Request, encode_component};

use crate::{CopyPart, HostClient, VolumeInfo};

/// How long the upload of a volume may take.
pub const VOLUME_UPLOAD_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// How long the download of a volume may stall.
pub const VOLUME_IDLE_TIMEOUT: Duration = Duration::from_secs(300);

impl HostClient {
    /// Streams the files of a volume. The stream ends with an error if the archive is incomplete.
    pub async fn export_volume(
        &self,
        id: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>> + Send + use<>, ClientError> {
        self.export_volume_part(id, &CopyPart::default()).await
    }

    /// The same, for one of several volumes that belong together.
    pub async fn export_volume_part(
        &self,
        id: &str,
        part: &CopyPart,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>> + Send + use<>, ClientError> {
        let request = part.request(&files_path(id))?;
        let response = self.http().send(request).await?;
        Ok(response.into_stream(Some(VOLUME_IDLE_TIMEOUT)))
    }

    /// Creates a volume of `size` bytes (0: unlimited) from an archive. A failure leaves no volume.
    pub async fn import_volume<S, E>(
        &self,
        id: &str,
        size: u64,
        archive: S,
    ) -> Result<VolumeInfo, ClientError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send + 'static,
        E: Into<Box<dyn std::error::Error + Send + Sync>> + 'static,
    {
        let request = Request::new(http::Method::PUT, &format!("{}?size={size}", files_path(id)));
        self.http().call(request.body_stream(archive).timeout(VOLUME_UPLOAD_TIMEOUT)).await
    }
}

fn files_path(id: &str) -> String {
    format!("/storage/volumes/{}/files", encode_component(id))
}
