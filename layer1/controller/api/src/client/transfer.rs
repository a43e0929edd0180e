//! Requests for database consoles, exports and imports.

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use kit_artifact::LayerId;
use kit_http::{ClientError, Request, Response};
use kit_ids::ArtifactId;
use serde::Serialize;

use super::{Client, path};
use crate::export::{ImportRequest, UPLOAD_TIMEOUT};
use crate::{ARTIFACT_UPLOAD_TIMEOUT, AppRole, Artifact, Release, Restore, Role, RunImage};

impl Client {
    /// The caller's role on the app.
    pub async fn role_on_app(&self, app: &str) -> Result<Role, ClientError> {
        let found: AppRole = self.http.get_json(&path(&["apps", app, "role"])).await?;
        Ok(found.role)
    }

    /// The release that a job of the app runs to get the client tools of the database servers `servers`.
    pub async fn database_tools(&self, app: &str, servers: &str) -> Result<Release, ClientError> {
        self.http.get_json(&path(&["apps", app, "database-tools", servers])).await
    }

    pub async fn run_image(&self, app: &str) -> Result<RunImage, ClientError> {
        self.http.get_json(&path(&["apps", app, "run-image"])).await
    }

    /// Returns the response whose body is a layer of one of the app's artifacts.
    pub async fn download_layer(
        &self,
        app: &str,
        artifact: &ArtifactId,
        layer: &LayerId,
    ) -> Result<Response, ClientError> {
        let url = path(&["apps", app, "artifacts", artifact.as_str(), "layers", layer.as_str()]);
        self.http.send(Request::get(&url)).await
    }

    /// Creates an artifact of the app from the manifest and metadata of `artifact`. `layers` are the bytes of all its
    /// layers, in the order of the manifest.
    pub async fn upload_artifact(
        &self,
        app: &str,
        artifact: &impl Serialize,
        layers: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
    ) -> Result<Artifact, ClientError> {
        let path = path(&["apps", app, "artifacts"]);
        self.http.call(upload(&path, artifact, layers)?.timeout(ARTIFACT_UPLOAD_TIMEOUT)).await
    }

    /// Uploads an export, and starts the restore that creates its app or project. `files` are the bytes of all files
    /// that the request lists.
    pub async fn start_import(
        &self,
        request: &ImportRequest,
        files: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
    ) -> Result<Restore, ClientError> {
        self.http.call(upload("/imports", request, files)?.timeout(UPLOAD_TIMEOUT)).await
    }
}

/// A request with one line of JSON, and then the `rest`.
fn upload(
    path: &str,
    first: &impl Serialize,
    rest: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
) -> Result<Request, ClientError> {
    let mut line = serde_json::to_vec(first).map_err(ClientError::Encode)?;
    line.push(b'\n');
    Ok(Request::new(http::Method::POST, path)
        .header(http::header::CONTENT_TYPE, "application/octet-stream")?
        .body_stream(stream::iter([Ok(Bytes::from(line))]).chain(rest)))
}
