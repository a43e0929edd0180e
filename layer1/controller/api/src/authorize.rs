//! `POST /authorize`: how gitreceive and the registry learn what a client may do (docs/adr/0023-authorization.md).

use http::header::{AUTHORIZATION, HOST};
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::App;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// The message for a request that reached the router without TLS. The controller, gitreceive and the registry respond 403
/// with it before they look at a credential, because a challenge would make git and Docker send theirs.
///
/// The router always sets `X-Forwarded-Proto`, and takes its value only from a trusted proxy. The dashboard passes it on. A
/// request without it comes from the cluster's own network.
pub fn plain_http_refusal(headers: &HeaderMap) -> Option<String> {
    if headers.get(FORWARDED_PROTO)? == "https" {
        return None;
    }
    let host = headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let url = match host.filter(|host| !host.host().ends_with(".discoverd")) {
        Some(host) if host.port_u16().is_some_and(|port| port != 80) => {
            format!("https://{} with the cluster's HTTPS port", host.host())
        }
        Some(host) => format!("https://{}", host.host()),
        None => "HTTPS".to_owned(),
    };
    Some(format!(
        "plain HTTP is refused: use {url}, and replace any credential that this request contained. If a proxy \
         terminates TLS, add its address to the router's TRUSTED_PROXIES and let it send X-Forwarded-Proto"
    ))
}

/// What a client of gitreceive or the registry wants to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Verify the credential, as `docker login` does.
    Login,
    /// Read an app's repository or images.
    Pull,
    /// Change an app's repository or images, and deploy them.
    Push,
    /// Create a database for an add-on of `app.json`.
    AddResource,
}

/// An action of a git or registry client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuthorizeRequest {
    pub action: Action,
    /// The app's name or ID, for the actions that have an app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
}

impl AuthorizeRequest {
    pub fn new(action: Action, app: Option<&str>) -> Self {
        Self { action, app: app.map(str::to_owned) }
    }
}

/// The response if the action is allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Authorization {
    /// The app of the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<App>,
}

/// A client on whose behalf a component calls the controller. Debug output does not contain the credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requester {
    authorization: HeaderValue,
    address: HeaderValue,
}

impl Requester {
    /// From the values of the headers `Authorization` and `X-Forwarded-For`.
    pub fn new(authorization: &str, address: &str) -> Option<Self> {
        let mut authorization = HeaderValue::from_str(authorization).ok()?;
        authorization.set_sensitive(true);
        Some(Self { authorization, address: HeaderValue::from_str(address).ok()? })
    }

    /// None if the request has no credential. The client always counts as being outside the cluster, even without
    /// an address, so the controller refuses the credentials of components.
    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let text = |name| headers.get(name)?.to_str().ok();
        Self::new(text(AUTHORIZATION)?, text(FORWARDED_FOR).unwrap_or("unknown"))
    }

    /// The arguments of [`new`](Self::new). The first is a secret.
    pub fn parts(&self) -> [&str; 2] {
        [&self.authorization, &self.address].map(|value| value.to_str().unwrap_or_default())
    }

    pub(crate) fn headers(&self) -> HeaderMap {
        let Self { authorization, address } = self.clone();
        [(AUTHORIZATION, authorization), (FORWARDED_FOR, address)].into_iter().collect()
    }
}
