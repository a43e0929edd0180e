//! Calls to a provider's own API: create and remove resources, and what only some providers offer.

use std::time::Duration;

use appliance_api::provider::{IDEMPOTENCY_KEY, ProviderClient, Provisioned, RemovedResource};
use controller_api::Provider;
use http::{HeaderName, Method, StatusCode};
use kit_http::{ApiError, Client, ClientError, ErrorCode, Request, encode_component};
use serde_json::Value;

use super::{engines, servers};
use crate::apps::hold;
use crate::error::Result;
use crate::state::Backends;

/// A provider may have to start a database cluster first.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(320);

/// Why a call to a provider failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProviderError {
    /// The provider responded that it did nothing.
    #[error("provider {name}: {reason}")]
    Status { name: String, status: StatusCode, reason: String },
    #[error("provider {name}: invalid or missing response")]
    InvalidResponse { name: String },
    #[error("provider {name} cannot be reached")]
    Unreachable {
        name: String,
        #[source]
        source: ClientError,
    },
}

/// The result of a request for a resource.
pub(crate) enum Outcome {
    Created(Provisioned),
    /// The provider responded that it created nothing.
    Refused(ApiError),
    /// There was no valid response: the provider may have created something.
    Unknown(ApiError),
}

/// Calls the provider to create a resource. `request_id` identifies the request.
pub(crate) async fn provision(
    controller: &impl Backends,
    provider: &Provider,
    config: &Value,
    request_id: &str,
) -> Outcome {
    let http = match http(controller, provider).await {
        Ok(http) => http,
        Err(error) => return Outcome::Refused(ApiError::precondition_failed(error.message())),
    };
    match create(http, provider, config, request_id).await {
        Ok(created) => Outcome::Created(created),
        Err(error @ ProviderError::Status { .. }) => Outcome::Refused(failed(&error)),
        Err(error) => Outcome::Unknown(failed(&error)),
    }
}

/// The request of [`provision`]. The platform's providers return the same resource if it is repeated, with a new password.
pub(crate) async fn create(
    http: &Client,
    provider: &Provider,
    config: &Value,
    request_id: &str,
) -> Result<Provisioned, ProviderError> {
    let request = Request::new(Method::POST, &provider.url).json(config);
    let key = HeaderName::from_static(IDEMPOTENCY_KEY);
    let request = request.and_then(|request| request.header(key, request_id));
    let body = call(http, provider, request).await?;
    let created =
        serde_json::from_slice::<Provisioned>(&body).ok().filter(|created| !created.id.is_empty());
    created.ok_or_else(|| ProviderError::InvalidResponse { name: provider.name.clone() })
}

/// What happens to a removed resource's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Data {
    /// The provider keeps it for some time, if it supports that.
    Keep,
    Destroy,
}

/// Calls the provider to remove a resource.
pub(crate) async fn deprovision(
    controller: &impl Backends,
    provider: &Provider,
    external_id: &str,
    data: Data,
) -> Result<()> {
    let unavailable = engines::unavailable(&controller.client().await?, provider).await?;
    if unavailable.is_some() {
        return Ok(());
    }
    let provider = &servers::provider_of(controller, provider, external_id).await?;
    let http = http(controller, provider).await?;
    Ok(remove(http, provider, external_id, data).await.map_err(|error| failed(&error))?)
}

/// The request of [`deprovision`].
pub(crate) async fn remove(
    http: &Client,
    provider: &Provider,
    external_id: &str,
    data: Data,
) -> Result<(), ProviderError> {
    let separator = if provider.url.contains('?') { '&' } else { '?' };
    let now = if data == Data::Destroy { "&now=true" } else { "" };
    let url = format!("{}{separator}id={}{now}", provider.url, encode_component(external_id));
    call(http, provider, Ok(Request::new(Method::DELETE, &url))).await.map(drop)
}

/// The removed resources that a provider and the servers of teams still keep. It starts no engine.
pub(crate) async fn removed(
    controller: &impl Backends,
    provider: &Provider,
) -> Result<Vec<RemovedResource>> {
    let selection = servers::removed::Selection { moved: false, id: None };
    let copies = servers::removed::list(controller, provider, selection).await?;
    Ok(copies.into_iter().map(|copy| copy.removed).collect())
}

/// What the provider at this URL keeps; nothing if it does not support the request.
pub(crate) async fn removed_by(
    controller: &impl Backends,
    provider: &Provider,
) -> Result<Vec<RemovedResource>> {
    let http = http(controller, provider).await?;
    let (base, query) = provider.url.split_once('?').unwrap_or((&provider.url, ""));
    let url = format!("{}/removed?{query}", base.trim_end_matches('/'));
    let body = match call(http, provider, Ok(Request::get(&url))).await {
        Ok(body) => body,
        // The provider keeps no removed resources.
        Err(ProviderError::Status { status, .. })
            if !status.is_server_error() || status == StatusCode::NOT_IMPLEMENTED =>
        {
            return Ok(Vec::new());
        }
        Err(error) => return Err(failed(&error).into()),
    };
    let unusable = |_| failed(&ProviderError::InvalidResponse { name: provider.name.clone() });
    Ok(serde_json::from_slice::<Option<_>>(&body).map_err(unusable)?.unwrap_or_default())
}

pub(crate) async fn client(
    controller: &impl Backends,
    provider: &Provider,
) -> Result<ProviderClient> {
    Ok(ProviderClient::new(http(controller, provider).await?.clone(), &provider.url))
}

/// The client of the provider that has this resource.
pub(crate) async fn client_of(
    controller: &impl Backends,
    provider: &Provider,
    external_id: &str,
) -> Result<ProviderClient> {
    client(controller, &servers::provider_of(controller, provider, external_id).await?).await
}

/// The client for all calls to a provider. A held cluster has none for a provider outside it.
pub(crate) async fn http<'a>(
    controller: &'a impl Backends,
    provider: &Provider,
) -> Result<&'a Client> {
    if hold::is_outside(provider) {
        let action = format!("call provider {}", provider.name);
        hold::refuse(&controller.client().await?, &action).await?;
    }
    Ok(controller.http())
}

/// The provider's own message, or what went wrong on the way to it.
pub(crate) fn reason(error: &ClientError) -> String {
    error.api().map_or_else(|| kit_diagnostics::with_causes(error), |error| error.message.clone())
}

/// A message without the credentials and the query of the provider's URL, which only cluster admins may see.
pub(crate) fn without_credentials(provider: &Provider, message: &str) -> String {
    let (address, query) = provider.url.split_once('?').unwrap_or((&provider.url, ""));
    let user = address.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@'));
    let secrets = [user.map_or("", |(user, _)| user), query];
    let secrets = secrets.into_iter().filter(|secret| !secret.is_empty());
    secrets.fold(message.to_owned(), |message, secret| message.replace(secret, "…"))
}

/// A provider's error for the client. Its codes 401 and 404 would be mistaken for the controller's own.
pub(crate) fn forwarded(provider: &Provider, error: &ClientError) -> ApiError {
    match error.api() {
        Some(own) if [ErrorCode::Validation, ErrorCode::Conflict].contains(&own.code) => {
            own.clone()
        }
        _ => ApiError::new(
            ErrorCode::Unknown,
            format!(
                "provider {}: {}",
                provider.name,
                without_credentials(provider, &reason(error))
            ),
        ),
    }
}

async fn call(
    http: &Client,
    provider: &Provider,
    request: Result<Request, ClientError>,
) -> Result<bytes::Bytes, ProviderError> {
    let name = || provider.name.clone();
    let unreachable = |source| ProviderError::Unreachable { name: name(), source };
    let http = ProviderClient::http_for(http.clone(), &provider.url);
    let whole = async {
        let response = http.send_raw(request.map_err(unreachable)?.timeout(TIMEOUT)).await;
        let response = response.map_err(unreachable)?;
        let status = response.status();
        if status != StatusCode::OK {
            let own =
                response.checked().await.err().and_then(|error| Some(error.api()?.message.clone()));
            let reason =
                own.unwrap_or_else(|| format!("resource: unexpected status code {status}"));
            return Err(ProviderError::Status { name: name(), status, reason });
        }
        response.bytes().await.map_err(unreachable)
    };
    let answer = tokio::time::timeout(TIMEOUT, whole).await;
    answer.unwrap_or_else(|_| Err(ProviderError::InvalidResponse { name: name() }))
}

/// A provider's failure as an error for the client, which may try again.
fn failed(error: &ProviderError) -> ApiError {
    tracing::warn!(error = %kit_diagnostics::with_causes(error), "provider failed");
    ApiError::new(ErrorCode::Unknown, error.to_string())
}
