//! Calls to a provider's own API: create and remove resources, and what only some providers offer.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{Provider, RemovedResource, ResourceUsage};
use http::{HeaderName, Method, StatusCode};
use kit_http::{ApiError, Client, ClientError, Request, encode_component};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::Result;

/// A provider may have to start a database cluster first.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(320);

/// The resource that a provider created.
#[derive(Debug, Deserialize)]
pub(crate) struct Provisioned {
    pub(crate) id: String,
    #[serde(default)]
    pub(crate) env: BTreeMap<String, String>,
}

/// Why a call to a provider failed.
#[derive(Debug, thiserror::Error)]
enum ProviderError {
    #[error("provider {name}: resource: unexpected status code {status}")]
    Status { name: String, status: StatusCode },
    #[error("provider {name}: no usable answer")]
    Answer { name: String },
    #[error("provider {name} cannot be reached")]
    Unreachable {
        name: String,
        #[source]
        source: ClientError,
    },
}

impl ProviderError {
    /// Whether the provider answered that it did nothing.
    fn is_refusal(&self) -> bool {
        matches!(self, Self::Status { .. })
    }
}

/// Identifies a request. A provider that knows this header answers a repeated request with the resource it
/// created for the first one; others create another resource.
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The result of a request for a resource.
pub(crate) enum Outcome {
    /// The provider created it.
    Made(Provisioned),
    /// The provider answered that it created nothing.
    Refused(ApiError),
    /// There was no usable answer: the provider may have created something.
    Unknown(ApiError),
}

/// Has the provider create a resource. `request_id` identifies the request.
pub(crate) async fn provision(
    http: &Client,
    provider: &Provider,
    config: &Value,
    request_id: &str,
) -> Outcome {
    let request = Request::new(Method::POST, &provider.url).json(config);
    let request = request.and_then(|request| request.header(IDEMPOTENCY_KEY, request_id));
    let body = match call(http, provider, request).await {
        Ok(body) => body,
        Err(error) if error.is_refusal() => return Outcome::Refused(failed(&error)),
        Err(error) => return Outcome::Unknown(failed(&error)),
    };
    let made = serde_json::from_slice::<Provisioned>(&body).ok().filter(|made| !made.id.is_empty());
    match made {
        Some(made) => Outcome::Made(made),
        None => Outcome::Unknown(failed(&ProviderError::Answer { name: provider.name.clone() })),
    }
}

/// What becomes of a removed resource's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Data {
    /// The provider keeps it for some time, if it supports that.
    Keep,
    Destroy,
}

/// Has the provider remove a resource.
pub(crate) async fn deprovision(
    http: &Client,
    provider: &Provider,
    external_id: &str,
    data: Data,
) -> Result<()> {
    let separator = if provider.url.contains('?') { '&' } else { '?' };
    let now = if data == Data::Destroy { "&now=true" } else { "" };
    let url = format!("{}{separator}id={}{now}", provider.url, encode_component(external_id));
    let done = call(http, provider, Ok(Request::new(Method::DELETE, &url))).await;
    Ok(done.map(drop).map_err(|error| failed(&error))?)
}

/// Removed resources whose data the provider still has; none if it keeps no data.
pub(crate) async fn removed(http: &Client, provider: &Provider) -> Result<Vec<RemovedResource>> {
    Ok(optional(http, provider, (Method::GET, "removed"), None).await?.unwrap_or_default())
}

/// The size of a resource, if the provider tells it.
pub(crate) async fn usage(
    http: &Client,
    provider: &Provider,
    external_id: &str,
) -> Result<Option<ResourceUsage>> {
    optional(http, provider, (Method::GET, "usage"), Some(external_id)).await
}

/// Has the provider replace a resource's credentials, if it can.
pub(crate) async fn rotate(
    http: &Client,
    provider: &Provider,
    external_id: &str,
) -> Result<Option<Provisioned>> {
    optional(http, provider, (Method::POST, "credentials"), Some(external_id)).await
}

/// Calls a path below the provider's address; none if the provider refuses it.
async fn optional<T: DeserializeOwned>(
    http: &Client,
    provider: &Provider,
    (method, path): (Method, &str),
    external_id: Option<&str>,
) -> Result<Option<T>> {
    let (base, query) = provider.url.split_once('?').unwrap_or((&provider.url, ""));
    let id = external_id.map(|id| format!("id={}&", encode_component(id))).unwrap_or_default();
    let url = format!("{}/{path}?{id}{query}", base.trim_end_matches('/'));
    let body = match call(http, provider, Ok(Request::new(method, &url))).await {
        Ok(body) => body,
        Err(error) if error.is_refusal() => return Ok(None),
        Err(error) => return Err(failed(&error).into()),
    };
    let unusable = |_| failed(&ProviderError::Answer { name: provider.name.clone() });
    Ok(serde_json::from_slice(&body).map_err(unusable)?)
}

async fn call(
    http: &Client,
    provider: &Provider,
    request: Result<Request, ClientError>,
) -> Result<bytes::Bytes, ProviderError> {
    let name = || provider.name.clone();
    let unreachable = |source| ProviderError::Unreachable { name: name(), source };
    let whole = async {
        let response = http.send_raw(request.map_err(unreachable)?.timeout(TIMEOUT)).await;
        let response = response.map_err(unreachable)?;
        let status = response.status();
        if status != StatusCode::OK {
            return Err(ProviderError::Status { name: name(), status });
        }
        response.bytes().await.map_err(unreachable)
    };
    let answer = tokio::time::timeout(TIMEOUT, whole).await;
    answer.unwrap_or_else(|_| Err(ProviderError::Answer { name: name() }))
}

/// A provider's failure as an error for the client, which may try again.
fn failed(error: &ProviderError) -> ApiError {
    tracing::warn!(error = %kit_diagnostics::with_causes(error), "provider failed");
    ApiError::new(kit_http::ErrorCode::Unknown, error.to_string())
}
