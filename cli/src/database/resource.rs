//! Creates and identifies the resources of providers.

use controller_api::{ClientError, Resource, ResourceReq};
use kit_ids::ResourceId;

use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

/// Creates a resource for an app, without its variables. Starts the provider's engine at its first use.
pub(crate) async fn provision(
    controller: &Controller,
    app: &str,
    provider: &str,
    locale: Option<&str>,
    context: &mut Context<'_>,
) -> Result<Resource> {
    // Older controllers have no status, and the request for the resource reports any other failure.
    let mut status = controller.provider_status(provider).await.ok();
    if status.as_ref().is_some_and(|status| !status.started) {
        // A mistyped app must not start an engine.
        controller.app(app).await?;
        context.stderr(format!("Starting {provider} for its first use on this cluster..."))?;
        let started = controller.start_provider(provider).await;
        status = Some(started.map_err(|error| Error::from(error).plain())?);
    }
    if let Some(notice) = status.and_then(|status| status.description?.notice) {
        context.stderr(notice)?;
    }
    let config = locale.map(|locale| serde_json::json!({ "locale": locale }));
    let request = ResourceReq { apps: vec![app.to_owned()], config };
    let created = controller.provision_resource(provider, &request).await;
    explain_unknown_provider(controller, provider, created).await
}

/// Replaces a not-found error with a list of the providers if the cause is an unknown provider.
pub(crate) async fn explain_unknown_provider<T>(
    controller: &Controller,
    name: &str,
    result: Result<T, ClientError>,
) -> Result<T> {
    let result = result.map_err(Error::from);
    if !result.as_ref().is_err_and(Error::is_missing_in_app) {
        return result;
    }
    let Ok(known) = controller.providers().await else { return result };
    if known.iter().any(|provider| provider.name == name) {
        return result;
    }
    let names: Vec<&str> = known.iter().map(|provider| provider.name.as_str()).collect();
    let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    Err(Error::msg(format!("unknown provider {name:?} (available: {names})")))
}

pub(crate) fn required_id(resource: &Resource) -> Result<&ResourceId> {
    let id = resource.id.as_ref();
    id.ok_or_else(|| Error::msg("the controller returned a resource without an ID"))
}

pub(crate) fn id_of(resource: &Resource) -> String {
    resource.id.as_ref().map(ToString::to_string).unwrap_or_default()
}

pub(crate) fn provider_id(resource: &Resource) -> &str {
    resource.provider.as_ref().map_or("", |id| id.as_str())
}
