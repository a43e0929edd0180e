//! Forwards requests about where the blob store keeps its contents. The settings are in the blob store's database.

use controller_api::{BlobStorage, BlobStorageUpdate};
use kit_http::{ApiError, ClientError, Json};

use crate::apps::artifacts::layers::client_for;
use crate::error::Result;
use crate::identity::audit;
use crate::request::JsonBody;
use crate::state::Controller;

/// `GET /blob-storage`
pub(crate) async fn get(controller: Controller) -> Result<Json<BlobStorage>> {
    forward(client_for(controller.config())?.get_json(BlobStorage::PATH).await)
}

/// `PUT /blob-storage`
pub(crate) async fn set(
    controller: Controller,
    JsonBody(update): JsonBody<BlobStorageUpdate>,
) -> Result<Json<BlobStorage>> {
    crate::apps::hold::refuse(&controller.client().await?, "move the blobs").await?;
    let blobs = client_for(controller.config())?;
    let status = forward(blobs.post_json(BlobStorage::PATH, &update).await)?;
    audit::note("location", &update.location);
    audit::note("endpoint", update.variables.get("AWS_ENDPOINT_URL"));
    audit::note("keep_days", update.keep_days);
    Ok(status)
}

fn forward(response: Result<BlobStorage, ClientError>) -> Result<Json<BlobStorage>> {
    response.map(Json).map_err(|error| {
        let unavailable = || {
            let cause = kit_diagnostics::with_causes(&error);
            ApiError::service_unavailable(format!("the blob store is unavailable: {cause}"))
        };
        error.api().cloned().unwrap_or_else(unavailable).into()
    })
}
