//! The client that calls the controller with the visitor's session.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use controller_api::Client;
use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{HeaderMap, HeaderValue};

use crate::error::{Error, Result};
use crate::{Site, cookies};

pub(crate) const FORWARDED_FOR: &str = "x-forwarded-for";
const FORWARDED_PROTO: &str = "x-forwarded-proto";

/// The extractor for streams and other requests that render no page. Only the controller checks the session.
#[derive(Debug)]
pub(crate) struct Api(pub(crate) Client);

impl FromRequestParts<Arc<Site>> for Api {
    type Rejection = Error;

    async fn from_request_parts(request: &mut Parts, site: &Arc<Site>) -> Result<Self> {
        let session = cookies::SESSION.get(&request.headers).ok_or(Error::LoginRequired)?;
        let mut bearer =
            HeaderValue::try_from(format!("Bearer {session}")).map_err(|_| Error::LoginRequired)?;
        bearer.set_sensitive(true);
        let mut headers = forwarded(&request.headers);
        headers.insert(AUTHORIZATION, bearer);
        Ok(Self(Client::from_http(site.controller.clone().with_headers(headers))))
    }
}

/// The extractor for calls without a credential, such as a login.
#[derive(Debug)]
pub(crate) struct Anonymous(pub(crate) Client);

impl FromRequestParts<Arc<Site>> for Anonymous {
    type Rejection = Error;

    async fn from_request_parts(request: &mut Parts, site: &Arc<Site>) -> Result<Self> {
        let headers = forwarded(&request.headers);
        Ok(Self(Client::from_http(site.controller.clone().with_headers(headers))))
    }
}

/// The controller limits logins and anonymous requests by this address. It also refuses the components' key whenever
/// the header is present, and requests that the visitor has sent without TLS.
fn forwarded(request: &HeaderMap) -> HeaderMap {
    let address = request.get_all(FORWARDED_FOR).iter().next_back().cloned();
    let mut headers = HeaderMap::new();
    headers.insert(FORWARDED_FOR, address.unwrap_or(HeaderValue::from_static("unknown")));
    if let Some(scheme) = request.get(FORWARDED_PROTO) {
        headers.insert(FORWARDED_PROTO, scheme.clone());
    }
    headers
}
