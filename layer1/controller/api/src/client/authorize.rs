//! Calls on behalf of a client of gitreceive or the registry.

use std::time::Duration;

use http::StatusCode;
use kit_http::ClientError;

use super::Client;
use crate::{Authorization, AuthorizeRequest, Requester};

/// How often the authorization of a running transfer is checked.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why the controller refuses a caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The credential is invalid, expired or revoked.
    Unauthorized,
    /// The controller's message, which names the role that is needed or the quota that is exceeded.
    Forbidden(String),
    /// The object does not exist, or is hidden from the caller.
    NotFound,
}

impl Denial {
    /// None for other errors, such as an unavailable controller.
    pub fn from_error(error: &ClientError) -> Option<Self> {
        let (status, message) = if let ClientError::Api { status, error } = error {
            (*status, error.message.as_str())
        } else if let ClientError::Status { status, .. } = error {
            (*status, "forbidden")
        } else {
            return error.is_not_found().then_some(Self::NotFound);
        };
        match status {
            StatusCode::UNAUTHORIZED => Some(Self::Unauthorized),
            StatusCode::FORBIDDEN => Some(Self::Forbidden(message.to_owned())),
            StatusCode::NOT_FOUND => Some(Self::NotFound),
            _ => None,
        }
    }
}

impl Client {
    /// A client with the requester's credential instead of this one's.
    #[must_use]
    pub fn on_behalf_of(&self, requester: &Requester) -> Self {
        Self::from_http(self.http.clone().with_headers(requester.headers()))
    }

    /// Checks that this client's credential allows an action.
    pub async fn authorize(
        &self,
        request: &AuthorizeRequest,
    ) -> Result<Authorization, ClientError> {
        match (self.http.post_json("/authorize", request).await, &request.app) {
            // A controller without this endpoint accepts only cluster keys, which allow everything.
            (Err(ClientError::NotFound { .. }), Some(app)) => {
                Ok(Authorization { app: Some(self.app(app).await?) })
            }
            (Err(ClientError::NotFound { .. }), None) => {
                self.apps().await.map(|_| Authorization::default())
            }
            (response, _) => response,
        }
    }

    /// Completes when the action is no longer allowed. An unavailable controller does not end it.
    pub async fn denied(self, request: AuthorizeRequest) -> Denial {
        loop {
            tokio::time::sleep(RECHECK_INTERVAL).await;
            let error = self.authorize(&request).await.err();
            if let Some(denial) = error.as_ref().and_then(Denial::from_error) {
                return denial;
            }
        }
    }
}
