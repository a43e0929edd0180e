//! Requests that start and follow operations.

use std::time::Duration;

use kit_http::ClientError;
use kit_ids::OperationId;
use tokio::time::Instant;

use super::{Client, path};
use crate::{Operation, OperationMessage, OperationRequest, OperationStatus};

/// The pause between two polls grows from the first of these to the second.
pub(super) const MIN_PAUSE: Duration = Duration::from_millis(25);
pub(super) const MAX_PAUSE: Duration = Duration::from_millis(500);
/// How long the controller may be unavailable, as during its restart or a failover of its database.
pub(super) const MAX_OUTAGE: Duration = Duration::from_secs(300);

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
        self.http.get_json(&format!("{}?moves=true", path(&["apps", app, "operations"]))).await
    }

    pub async fn operation(&self, app: &str, id: &OperationId) -> Result<Operation, ClientError> {
        self.http.get_json(&path(&["apps", app, "operations", id.as_str()])).await
    }

    /// Passes each message of an operation to `show`, and returns the operation when it has completed or failed.
    pub async fn follow_operation(
        &self,
        mut operation: Operation,
        mut show: impl FnMut(&OperationMessage),
    ) -> Result<Operation, ClientError> {
        let (mut shown, mut pause, mut responded) = (0, MIN_PAUSE, Instant::now());
        loop {
            operation.messages.iter().skip(shown).for_each(&mut show);
            shown = shown.max(operation.messages.len());
            if operation.status != OperationStatus::Running {
                return Ok(operation);
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 5 / 4).min(MAX_PAUSE);
            match self.operation(operation.app.as_str(), &operation.id).await {
                Ok(current) => (operation, responded) = (current, Instant::now()),
                Err(error) if is_outage(&error) && responded.elapsed() < MAX_OUTAGE => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// A router that has no controller responds with 502 or 503.
pub(super) fn is_outage(error: &ClientError) -> bool {
    if let ClientError::Api { status, .. } | ClientError::Status { status, .. } = error {
        return status.is_server_error() || status.as_u16() == 429;
    }
    matches!(
        error,
        ClientError::Connect { .. } | ClientError::Transport { .. } | ClientError::Timeout { .. }
    )
}
