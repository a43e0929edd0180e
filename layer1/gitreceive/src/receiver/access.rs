//! The two credentials of a push: that of the person who pushes, and gitreceive's own.

use std::time::Duration;

use controller_api::{Action, AuthorizeRequest, Client, Denial, Requester};

use super::ReceiveError;

/// How long the report of a failed push waits for the controller.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Access {
    /// With the credential of the person who pushes.
    pub(super) controller: Client,
    pub(super) platform: Client,
    request: AuthorizeRequest,
}

impl Access {
    /// `flynn-receiver` has no requester: whoever runs it has gitreceive's credential already.
    pub(super) fn new(platform: Client, requester: Option<&Requester>, app: &str) -> Self {
        let controller = requester.map_or_else(|| platform.clone(), |it| platform.on_behalf_of(it));
        Self { controller, platform, request: AuthorizeRequest::new(Action::Push, Some(app)) }
    }

    /// Completes when the push is no longer allowed.
    pub(super) async fn lost(&self) {
        self.controller.clone().denied(self.request.clone()).await;
    }

    /// A revocation can make any step fail, so it replaces that step's error.
    pub(super) async fn explain(&self, error: ReceiveError) -> ReceiveError {
        if matches!(error, ReceiveError::UnknownApp(_)) {
            return error;
        }
        let checking = self.controller.authorize(&self.request);
        let Ok(Err(refusal)) = tokio::time::timeout(EXPLAIN_TIMEOUT, checking).await else {
            return error;
        };
        ReceiveError::Denied(match Denial::from_error(&refusal) {
            Some(Denial::Unauthorized) => {
                "your credential has expired or was revoked (run `flynn login`)".to_owned()
            }
            Some(Denial::NotFound) => {
                "the app was deleted, or you no longer have access to it".to_owned()
            }
            Some(Denial::Forbidden(message)) => message,
            None => return error,
        })
    }
}
