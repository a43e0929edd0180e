//! Relays dumps, restores, copies and resets of a resource between the client and the resource's provider.

use std::convert::Infallible;

use appliance_api::provider::ProviderClient;
use appliance_api::transfer::{Event, MEDIA_TYPE, Transfer, encode};
use axum::body::Body;
use axum::extract::Path;
use axum::response::{IntoResponse as _, Response};
use controller_api::{CopyRequest, Provider, Resource, Role};
use futures_util::{Stream, StreamExt as _};
use http::HeaderMap;
use http::header::{ACCEPT, CONTENT_TYPE};
use kit_http::{ClientError, Query};

use super::completeness::Completeness;
use super::provisioning::{self, forwarded};
use super::relay::{self, Endpoint};
use super::rights::{self, Need};
use super::servers::growth::{self, Load};
use super::{find_of_app, find_of_provider, is_unsupported};
use crate::apps::protection;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::{Backends, Controller};
use crate::store::change::Change;
use crate::store::resources::Owned;

/// Deployers can read the data with the credentials in their app's variables anyway.
const READ: Need = Need::User(Role::Deployer);

/// `GET /providers/P/resources/:id/dump`: frames for clients that accept them. Others get the dump itself, and an
/// aborted connection if it fails.
pub(crate) async fn dump(
    controller: Controller,
    caller: Caller,
    Path((provider, id)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<Response> {
    let (provider, owned) = find_of_provider(&controller, &caller, &provider, &id, READ).await?;
    let client = client(&controller, &provider).await?;
    rights::note_in_audit(&controller.client().await?, &owned).await?;
    let transfer = client.dump(&owned.resource.provisioned()).await;
    if headers.get(ACCEPT).is_some_and(|accept| accept == MEDIA_TYPE) {
        return relay(provider, transfer);
    }
    let data = transfer.map_err(|error| forwarded(&provider, &error))?.into_data();
    Ok(([(CONTENT_TYPE, "application/octet-stream")], Body::from_stream(data)).into_response())
}

#[derive(Debug, serde::Deserialize)]
pub(crate) struct RestoreOptions {
    size: Option<u64>,
}

/// `PUT /providers/P/resources/:id/dump`
pub(crate) async fn restore(
    controller: Controller,
    caller: Caller,
    Path((provider, id)): Path<(String, String)>,
    Query(RestoreOptions { size }): Query<RestoreOptions>,
    body: Body,
) -> Result<Response> {
    let (provider, owned) =
        find_of_provider(&controller, &caller, &provider, &id, Need::Owner).await?;
    let completeness =
        Completeness::of_resource(&controller.client().await?, &caller, &owned).await?;
    let resource = owned.resource;
    protection::data::check_resource_overwrite(&controller.client().await?, &resource).await?;
    let load = Load::begin(&controller, &resource).await?;
    growth::prepare_for_dump(&controller, &resource, size).await?;
    let client = completeness.apply(client(&controller, &provider).await?);
    let resource = resource.provisioned();
    let transfer =
        client.restore(&resource, |request| request.body_stream(body.into_data_stream())).await;
    let events = transfer.map_err(|error| forwarded(&provider, &error))?.into_events();
    Ok(load.until_sent(respond(provider, with_consent(controller, completeness, events))))
}

#[derive(Debug, serde::Deserialize)]
pub(crate) struct LoadOptions {
    #[serde(default)]
    clean: bool,
    size: Option<u64>,
}

/// `POST /providers/P/resources/:id/load`: the dump runs with the credentials that deployers have anyway.
pub(crate) async fn load(
    controller: Controller,
    caller: Caller,
    Path((provider, id)): Path<(String, String)>,
    Query(LoadOptions { clean, size }): Query<LoadOptions>,
    body: Body,
) -> Result<Response> {
    let need = Need::User(Role::Deployer);
    let (provider, owned) = find_of_provider(&controller, &caller, &provider, &id, need).await?;
    protection::data::check_resource_overwrite(&controller.client().await?, &owned.resource)
        .await?;
    rights::note_in_audit(&controller.client().await?, &owned).await?;
    audit::note("clean", clean);
    let load = Load::begin(&controller, &owned.resource).await?;
    growth::prepare_for_dump(&controller, &owned.resource, size).await?;
    let completeness =
        Completeness::of_resource(&controller.client().await?, &caller, &owned).await?;
    let client = completeness.apply(client(&controller, &provider).await?);
    let resource = owned.resource.provisioned();
    let transfer =
        client.load(&resource, clean, |request| request.body_stream(body.into_data_stream())).await;
    if transfer.as_ref().is_err_and(is_unsupported) {
        return Err(Error::invalid(format!(
            "provider {} cannot restore a dump in place",
            provider.name
        )));
    }
    let events = transfer.map_err(|error| forwarded(&provider, &error))?.into_events();
    Ok(load.until_sent(respond(provider, with_consent(controller, completeness, events))))
}

/// `POST /providers/P/resources/:id/copy`
pub(crate) async fn copy(
    controller: Controller,
    caller: Caller,
    Path((name, id)): Path<(String, String)>,
    JsonBody(CopyRequest { from }): JsonBody<CopyRequest>,
) -> Result<Response> {
    let (provider, owned) = find_of_provider(&controller, &caller, &name, &id, Need::Owner).await?;
    let completeness =
        Completeness::of_resource(&controller.client().await?, &caller, &owned).await?;
    let resource = owned.resource;
    protection::data::check_resource_overwrite(&controller.client().await?, &resource).await?;
    let unknown =
        Error::field("from", format!("{from} is not a resource of provider {}", provider.name));
    let source = find_of_provider(&controller, &caller, &name, from.as_str(), READ).await;
    let (origin, Owned { resource: source, .. }) =
        source.map_err(|error| error.if_not_found(unknown))?;
    audit::note("from", &from);
    let load = Load::begin(&controller, &resource).await?;
    growth::ensure_for_copy(&controller, &origin, &source, &resource).await?;
    let mut target = endpoint(&controller, &provider, &resource).await?;
    target.client = completeness.apply(target.client);
    let events = if origin.url == provider.url {
        let transfer = target.client.copy(&target.resource, &source.provisioned()).await;
        transfer.map_err(|error| forwarded(&provider, &error))?.into_events().boxed()
    } else {
        relay::events(endpoint(&controller, &origin, &source).await?, target)
    };
    Ok(load.until_sent(respond(provider, with_consent(controller, completeness, events))))
}

/// The events of a load, whose refusal names the consent, and whose success uses it up.
fn with_consent(
    controller: Controller,
    completeness: Completeness,
    events: impl Stream<Item = Result<Event, ClientError>> + Send + 'static,
) -> impl Stream<Item = Result<Event, ClientError>> + Send + 'static {
    events.then(move |event| {
        let controller = controller.clone();
        let completeness = completeness.clone();
        async move {
            let use_up = async {
                let mut client = controller.client().await?;
                let change = Change::begin(&mut client).await?;
                completeness.use_up(&change).await?;
                Ok::<_, Error>(change.commit().await?)
            };
            if matches!(event, Ok(Event::Done { .. }))
                && !completeness.is_required()
                && let Err(error) = Box::pin(use_up).await
            {
                tracing::warn!(
                    error = error.message(),
                    "cannot use up a consent, which will expire"
                );
            }
            event.map_err(|error| completeness.explain(error))
        }
    })
}

/// `provider` is that of the resource's server, and must support dumps.
pub(crate) async fn endpoint(
    controller: &impl Backends,
    provider: &Provider,
    resource: &Resource,
) -> Result<Endpoint> {
    Ok(Endpoint { client: client(controller, provider).await?, resource: resource.provisioned() })
}

/// `POST /apps/A/resources/:id/reset`
pub(crate) async fn reset(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Response> {
    let (app, provider, resource) =
        find_of_app(&controller, &caller, &app, &id, Need::Owner).await?;
    protection::data::check_resource_overwrite(&controller.client().await?, &resource).await?;
    tracing::info!(app = %app.name, resource = %id, "resetting a database");
    let transfer =
        provisioning::client(&controller, &provider).await?.reset(&resource.provisioned()).await;
    if transfer.as_ref().is_err_and(is_unsupported) {
        return Err(Error::invalid(format!("provider {} does not support resets", provider.name)));
    }
    relay(provider, transfer)
}

/// Fails unless the provider supports dumps.
pub(crate) async fn client(
    controller: &impl Backends,
    provider: &Provider,
) -> Result<ProviderClient> {
    let client = provisioning::client(controller, provider).await?;
    let description = client.describe().await.map_err(|error| forwarded(provider, &error))?;
    if description.is_some_and(|description| description.dumps) {
        return Ok(client);
    }
    Err(Error::invalid(format!("provider {} does not support dumps", provider.name)))
}

fn relay(provider: Provider, transfer: Result<Transfer, ClientError>) -> Result<Response> {
    let events = transfer.map_err(|error| forwarded(&provider, &error))?.into_events();
    Ok(respond(provider, events))
}

fn respond(
    provider: Provider,
    events: impl Stream<Item = Result<Event, ClientError>> + Send + 'static,
) -> Response {
    let frames = events.map(move |event| {
        Ok::<_, Infallible>(encode(&event.map_err(|error| forwarded(&provider, &error))))
    });
    ([(CONTENT_TYPE, MEDIA_TYPE)], Body::from_stream(frames)).into_response()
}
