//! Requests that start, list and cancel operations.

use kit_http::{ClientError, Request};
use kit_ids::OperationId;

use super::path::with_query;
use super::{Client, path};
use crate::{AnyOperation, Operation, OperationRequest};

impl Client {
    /// Starts an operation. If the same one is running, it returns that.
    pub async fn start_operation(
        &self,
        app: &str,
        request: &OperationRequest,
    ) -> Result<Operation, ClientError> {
        self.http.post_json(&path(&["apps", app, "operations"]), request).await
    }

    /// An app's latest operations, the newest first.
    pub async fn operations(&self, app: &str) -> Result<Vec<Operation>, ClientError> {
        self.http.get_json(&path(&["apps", app, "operations"])).await
    }

    pub async fn operation(&self, app: &str, id: &OperationId) -> Result<Operation, ClientError> {
        self.http.get_json(&path(&["apps", app, "operations", id.as_str()])).await
    }

    /// The running operations of all kinds and the latest others, the newest first. `app` selects those of one app.
    pub async fn any_operations(
        &self,
        app: Option<&str>,
    ) -> Result<Vec<AnyOperation>, ClientError> {
        let query = Vec::from_iter(app.map(|app| ("app", app.to_owned())));
        self.http.get_json(&with_query("/operations", &query)).await
    }

    pub async fn any_operation(&self, id: &OperationId) -> Result<AnyOperation, ClientError> {
        self.http.get_json(&path(&["operations", id.as_str()])).await
    }

    /// Requests the cancellation of an operation, and does not wait for it. It may come too late.
    pub async fn cancel_operation(&self, id: &OperationId) -> Result<AnyOperation, ClientError> {
        let path = path(&["operations", id.as_str(), "cancel"]);
        self.http.call(Request::new(http::Method::POST, &path)).await
    }
}
