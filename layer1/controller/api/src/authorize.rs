//! `POST /authorize`: how gitreceive and the registry learn what a client may do (docs/adr/0023-authorization.md).

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::App;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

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
    /// Use the API of the original's `flynn docker push`, which names no app.
    LegacyPush,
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
    /// The controller reports clients that send their credential without TLS.
    scheme: Option<HeaderValue>,
}

impl Requester {
    /// From the values of the headers `Authorization` and `X-Forwarded-For`.
    pub fn new(authorization: &str, address: &str) -> Option<Self> {
        let mut authorization = HeaderValue::from_str(authorization).ok()?;
        authorization.set_sensitive(true);
        Some(Self { authorization, address: HeaderValue::from_str(address).ok()?, scheme: None })
    }

    /// None if the request has no credential. The client always counts as being outside the cluster, even without
    /// an address, so the controller refuses the credentials of components.
    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let text = |name| headers.get(name)?.to_str().ok();
        let requester = Self::new(text(AUTHORIZATION)?, text(FORWARDED_FOR).unwrap_or("unknown"))?;
        Some(Self { scheme: headers.get(FORWARDED_PROTO).cloned(), ..requester })
    }

    /// The arguments of [`new`](Self::new). The first is a secret.
    pub fn parts(&self) -> [&str; 2] {
        [&self.authorization, &self.address].map(|value| value.to_str().unwrap_or_default())
    }

    pub(crate) fn headers(&self) -> HeaderMap {
        let Self { authorization, address, scheme } = self.clone();
        let always = [(AUTHORIZATION, authorization), (FORWARDED_FOR, address)];
        always.into_iter().chain(scheme.map(|scheme| (FORWARDED_PROTO, scheme))).collect()
    }
}
