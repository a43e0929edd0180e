//! What `flynn docker push` of the original's clients calls: layers as plain archives, then a manifest in Flynn's own
//! form. Its answers are as they expect them: JSON where it went well, a bare status where not.

use std::collections::BTreeMap;

use axum::body::{Body, to_bytes};
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use kit_artifact::ImageManifest;
use kit_diagnostics::with_causes;
use kit_http::not_found;
use kit_oci::{Digest, MAX_DOCUMENT};

use crate::refusal::{Code, Refusal};
use crate::request::OldOperation;
use crate::server::Registry;

impl Registry {
    pub(crate) async fn old_client(&self, operation: OldOperation, body: Body) -> Response {
        let answered = match operation {
            OldOperation::Find(tar) => match self.layers.find(&tar).await {
                Ok(Some(layer)) => return axum::Json(layer).into_response(),
                Ok(None) => return not_found(),
                Err(error) => Err(error.into()),
            },
            OldOperation::Make(tar) => self.layer_of_archive(&tar, body).await,
            OldOperation::CreateArtifact => self.artifact_of_manifest(body).await,
        };
        answered.unwrap_or_else(|refusal| {
            (StatusCode::INTERNAL_SERVER_ERROR, refusal.message + "\n").into_response()
        })
    }
}

impl Registry {
    /// The archive may be compressed: its id is that of the plain one.
    async fn layer_of_archive(&self, tar: &Digest, body: Body) -> Result<Response, Refusal> {
        let archive = self.uploads.receive(body).await?;
        let layer = self.layers.make(archive, tar).await.map_err(Refusal::from)?;
        Ok(axum::Json(layer).into_response())
    }

    async fn artifact_of_manifest(&self, body: Body) -> Result<Response, Refusal> {
        let invalid = |text: String| Refusal::new(Code::ManifestInvalid, text);
        let bytes =
            to_bytes(body, MAX_DOCUMENT).await.map_err(|error| invalid(error.to_string()))?;
        let manifest =
            ImageManifest::parse(&bytes).map_err(|error| invalid(with_causes(&error)))?;
        let artifact = self.images.tell(manifest, None, BTreeMap::new()).await?;
        Ok(axum::Json(artifact).into_response())
    }
}
