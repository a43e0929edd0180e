//! Who sends a request. The registry verifies build tokens itself; about all other credentials the controller decides
//! (docs/adr/0023-authorization.md).

use controller_api::{Action, App, AuthorizeRequest, Client, Denial, Requester};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use kit_auth::{BuildScope, Credentials};
use kit_clock::{Clock as _, SystemClock};
use kit_http::ClientError;

use crate::error::{Code, Error};
use crate::server::Registry;

#[derive(Clone, Debug)]
pub(crate) enum Caller {
    Build(BuildScope),
    /// A client of the controller with the request's credential, which has not been verified yet.
    Client(Client),
}

impl Registry {
    pub(crate) fn caller(&self, headers: &HeaderMap) -> Result<Caller, Error> {
        let header = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let (Credentials::Bearer(secret) | Credentials::Basic { password: secret, .. }) =
            header.and_then(Credentials::parse).ok_or_else(unauthorized)?;
        if let Ok(scope) = self.config.keys.verify(&secret, SystemClock::start().wall()) {
            return Ok(Caller::Build(scope));
        }
        let requester = Requester::from_headers(headers).ok_or_else(unauthorized)?;
        Ok(Caller::Client(self.controller.on_behalf_of(&requester)))
    }

    /// Returns the app if the caller may do the action with it. A hidden app looks like a missing one.
    pub(crate) async fn authorize_app(
        &self,
        caller: &Caller,
        action: Action,
        name: &str,
    ) -> Result<App, Error> {
        let app = match caller {
            Caller::Client(controller) => {
                let request = AuthorizeRequest::new(action, Some(name));
                controller.authorize(&request).await.map(|allowed| allowed.app)
            }
            // The build's app may have been renamed since the build began.
            Caller::Build(scope) => self.controller.app(scope.app.as_str()).await.map(|app| {
                let is_own = name == scope.app.as_str() || app.names().any(|own| own == name);
                is_own.then_some(app)
            }),
        };
        let text = format!("app {name:?} not found: create it with `flynn create {name}`");
        match app {
            Ok(Some(app)) => Ok(app),
            Err(error) if !error.is_not_found() => Err(refused(error)),
            Ok(None) | Err(_) => Err(Error::new(Code::NameUnknown, text)),
        }
    }
}

impl Caller {
    /// Checks only the credential.
    pub(crate) async fn authorize_login(&self) -> Result<(), Error> {
        match self {
            Self::Build(_) => Ok(()),
            Self::Client(controller) => {
                let request = AuthorizeRequest::new(Action::Login, None);
                controller.authorize(&request).await.map(drop).map_err(refused)
            }
        }
    }
}

/// The response for an error of a call with the client's credential.
pub(crate) fn refused(error: ClientError) -> Error {
    match Denial::from_error(&error) {
        Some(Denial::Unauthorized) => unauthorized(),
        Some(Denial::Forbidden(message)) => Error::new(Code::Denied, message),
        Some(Denial::NotFound) => {
            Error::new(Code::Denied, "the app was deleted, or you no longer have access to it")
        }
        None => error.into(),
    }
}

fn unauthorized() -> Error {
    let text = "docker login needs a valid token (see `flynn token create`) or the cluster key as the password, \
        with any user name";
    Error::new(Code::Unauthorized, text)
}
