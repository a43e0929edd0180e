//! Deletes files of deleted images and apps from the blob store.

use controller_api::ReleaseDeletion;
use kit_http::{ApiError, Request};

use super::Worker;
use crate::apps::releases;
use crate::error::{Error, Result};
use crate::store;
use crate::store::artifacts::BLOBSTORE;
use crate::store::change::Change;
use crate::store::queue::Claim;

/// Deletes the files that no image uses, then announces the deletion of the release that they belonged to.
pub(super) async fn perform(
    worker: &Worker,
    claim: &Claim,
    files: &[String],
    deletion: Option<&ReleaseDeletion>,
) -> Result<()> {
    let mut client = worker.client().await?;
    for file in files {
        let Some(path) = file.strip_prefix(BLOBSTORE) else { continue };
        let change = Change::begin(&mut client).await?;
        if !store::artifacts::lock_and_check_use(&change, file).await? {
            delete(worker, path).await?;
        }
        change.commit().await?;
    }
    let mut change = Change::begin(&mut client).await?;
    claim.finish(&change).await?;
    if let Some(deletion) = deletion
        && let Some(app) = &deletion.app
    {
        let deletion = ReleaseDeletion { deleted_files: Some(files.to_vec()), ..deletion.clone() };
        releases::deletion::announce(&mut change, app, &deletion)?;
    }
    Ok(change.commit().await?)
}

/// A file that does not exist counts as deleted.
async fn delete(worker: &Worker, path: &str) -> Result<()> {
    let unavailable = |error: &dyn std::fmt::Display| {
        let text = format!("cannot delete {path} from the blob store: {error}");
        Error::Api(ApiError::service_unavailable(text))
    };
    let request = Request::new(http::Method::DELETE, path);
    let response = worker.0.blobs.send_raw(request).await.map_err(|error| unavailable(&error))?;
    match response.status().as_u16() {
        200 | 202 | 204 | 404 => Ok(()),
        status => Err(unavailable(&format!("unexpected status code {status}"))),
    }
}
