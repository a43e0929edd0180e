//! Polls operations of all kinds until they have finished.

use std::time::Duration;

use kit_http::ClientError;
use kit_ids::OperationId;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::{Client, path};
use crate::{
    AnyOperation, ComposeOperation, ComposeStep, MoveProgress, Operation, OperationMessage,
    OperationStatus, Restore,
};

/// The pause between two polls grows from the first of these to the second.
const MIN_PAUSE: Duration = Duration::from_millis(25);
const MAX_PAUSE: Duration = Duration::from_millis(250);
/// How long the controller may be unavailable, as during its restart or a failover of its database.
const MAX_OUTAGE: Duration = Duration::from_secs(300);

/// A form of an operation. Each is polled at its own endpoint.
pub trait Followed: DeserializeOwned + PartialEq {
    fn id(&self) -> &OperationId;
    fn path(&self) -> String;
    fn status(&self) -> OperationStatus;
    /// What has happened so far, the oldest first.
    fn steps(&self) -> Vec<ComposeStep>;

    fn progress(&self) -> Option<&MoveProgress> {
        None
    }
}

macro_rules! followed {
    ($type:ty, $steps:ident, $($progress:ident,)? |$it:ident| $segments:expr) => {
        impl Followed for $type {
            fn id(&self) -> &OperationId {
                &self.id
            }

            fn path(&self) -> String {
                let $it = self;
                path(&$segments)
            }

            fn status(&self) -> OperationStatus {
                self.status
            }

            fn steps(&self) -> Vec<ComposeStep> {
                self.$steps.iter().cloned().map(ComposeStep::from).collect()
            }

            $(fn progress(&self) -> Option<&MoveProgress> {
                self.$progress.as_ref()
            })?
        }
    };
}

followed!(AnyOperation, messages, progress, |it| ["operations", it.id.as_str()]);
followed!(Operation, messages, progress, |it| [
    "apps",
    it.app.as_str(),
    "operations",
    it.id.as_str()
]);
followed!(Restore, messages, |it| ["restores", it.id.as_str()]);
followed!(ComposeOperation, steps, |it| ["compose", &it.project, "operations", it.id.as_str()]);

impl From<OperationMessage> for ComposeStep {
    fn from(OperationMessage { text, is_warning, app }: OperationMessage) -> Self {
        Self { text, is_warning, app, ..Self::default() }
    }
}

impl Client {
    /// Polls until the operation differs from `known`, or has finished. It outlasts an outage of the controller.
    pub async fn await_progress<T: Followed>(&self, known: &T) -> Result<T, ClientError> {
        let mut pause = MIN_PAUSE;
        let mut responded = Instant::now();
        loop {
            tokio::time::sleep(pause).await;
            pause = (pause * 5 / 4).min(MAX_PAUSE);
            match self.http.get_json::<T>(&known.path()).await {
                Ok(current)
                    if current != *known || current.status() != OperationStatus::Running =>
                {
                    return Ok(current);
                }
                Ok(_) => responded = Instant::now(),
                Err(error) if is_outage(&error) && responded.elapsed() < MAX_OUTAGE => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Passes each message of an operation to `show`, and returns the operation when it has completed or failed.
    pub async fn follow_operation<T: Followed>(
        &self,
        mut operation: T,
        mut show: impl FnMut(&OperationMessage),
    ) -> Result<T, ClientError> {
        let mut shown = 0;
        loop {
            for ComposeStep { text, is_warning, app, .. } in
                operation.steps().into_iter().skip(shown)
            {
                show(&OperationMessage { text, is_warning, app });
                shown += 1;
            }
            if operation.status() != OperationStatus::Running {
                return Ok(operation);
            }
            operation = self.await_progress(&operation).await?;
        }
    }
}

/// A router that has no controller responds with 502 or 503.
fn is_outage(error: &ClientError) -> bool {
    if let ClientError::Api { status, .. } | ClientError::Status { status, .. } = error {
        return status.is_server_error() || status.as_u16() == 429;
    }
    matches!(
        error,
        ClientError::Connect { .. } | ClientError::Transport { .. } | ClientError::Timeout { .. }
    )
}
