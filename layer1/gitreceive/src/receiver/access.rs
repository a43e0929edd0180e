//! The two credentials of a push: that of the person who pushes, and gitreceive's own.

use std::time::Duration;

use controller_api::{Action, AuthorizeRequest, Client, Denial, Requester};
use futures_util::future::OptionFuture;

use super::ReceiveError;
use crate::builds::push::PushBuild;

/// How long the report of a failed push waits for the controller.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Access {
    /// With the credential of the person who pushes.
    pub(super) controller: Client,
    pub(super) platform: Client,
    pub(super) build: Option<PushBuild>,
    request: AuthorizeRequest,
}

impl Access {
    /// `flynn-receiver` has no requester: whoever runs it has gitreceive's credential already.
    pub(super) fn new(platform: Client, requester: Option<&Requester>, app: &str) -> Self {
        let controller = requester.map_or_else(|| platform.clone(), |it| platform.on_behalf_of(it));
        let request = AuthorizeRequest::new(Action::Push, Some(app));
        Self { controller, platform, build: None, request }
    }

    pub(super) fn with_build(self, build: Option<PushBuild>) -> Self {
        Self { build, ..self }
    }

    /// Completes when the push is no longer allowed, or its build was canceled.
    pub(super) async fn lost(&self) {
        let canceled = OptionFuture::from(self.build.as_ref().map(PushBuild::lost));
        tokio::select! {
            _ = self.controller.clone().denied(self.request.clone()) => {}
            Some(()) = canceled => {}
        }
    }

    /// A revocation can make any step fail, so it replaces that step's error.
    pub(super) async fn explain(&self, error: ReceiveError) -> ReceiveError {
        if matches!(error, ReceiveError::UnknownApp(_)) {
            return error;
        }
        let error = match self.build.as_ref().filter(|build| build.is_lost()) {
            Some(build) => ReceiveError::BuildLost(build.number),
            None => error,
        };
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
