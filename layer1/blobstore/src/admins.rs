//! Recognizes the cluster key and the tokens of cluster admins. Only the controller knows which of them are valid.

use std::time::Duration;

use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use kit_http::{Client, ClientError, Request};

use crate::server::Error;

/// The router always sets this header. The controller refuses the component key in a request that has it.
pub(crate) const FROM_OUTSIDE: HeaderName = HeaderName::from_static("x-forwarded-for");
/// Only cluster admins can see system apps.
const ADMINS_ONLY: &str = "/apps/controller";
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(crate) struct Admins(Client);

impl Admins {
    pub(crate) fn new(controller: &str) -> Result<Self, ClientError> {
        Client::builder(controller).request_timeout(TIMEOUT).build().map(Self)
    }

    pub(crate) async fn contains(&self, credential: &HeaderValue) -> Result<bool, Error> {
        let headers = HeaderMap::from_iter([
            (AUTHORIZATION, credential.clone()),
            (FROM_OUTSIDE, HeaderValue::from_static("unknown")),
        ]);
        let client = self.0.clone().with_headers(headers);
        match client.send_raw(Request::get(ADMINS_ONLY)).await {
            Ok(response) if response.status() == 429 => Err(Error::Unavailable),
            Ok(response) if !response.status().is_server_error() => Ok(response.status() == 200),
            Ok(_) => Err(Error::Unavailable),
            Err(error) => {
                tracing::warn!(%error, "cannot check a credential with the controller");
                Err(Error::Unavailable)
            }
        }
    }
}
