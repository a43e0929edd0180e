//! Points the host name of each resource on a team's server to that server.
//!
//! The name is a discoverd service without instances, whose metadata names the server's service. The resources are the
//! source of truth: a name that is missing or outdated is repaired within seconds.

use std::time::Duration;

use controller_api::{Resource, resource_alias};
use discoverd_api::{Client as Discoverd, DiscoverdError, ServiceConfig, ServiceMeta};
use kit_http::{ApiError, ErrorCode};
use kit_pg::GenericClient;
use serde::{Deserialize, Serialize};

use super::has_own_providers;
use crate::error::{Error, Result};
use crate::state::Backends;
use crate::store;
use crate::store::team_servers::Placed;

/// For how long after a resource's removal the deletion of its name is repeated.
const REMOVAL_PERIOD: Duration = Duration::from_secs(24 * 3600);

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Alias {
    service: String,
}

/// The server of the resource whose host name has this service. Any other name is returned unchanged.
pub(crate) async fn behind_alias(db: &impl GenericClient, service: String) -> Result<String> {
    if !host_api::is_database_alias(&service) {
        return Ok(service);
    }
    let mut all = store::team_servers::placed(db, None).await?.into_iter();
    let found = all.find(|it| resource_alias(&it.provider, &it.external_id) == service);
    Ok(found.map_or(service, |it| it.server))
}

/// Makes the host name of a stored resource resolve to its current server. It does nothing for a shared server.
pub(crate) async fn publish(controller: &impl Backends, resource: &Resource) -> Result<()> {
    let id = store::rows::text_of(resource.id.as_ref()).unwrap_or_default();
    repair(controller, Some(&id)).await
}

/// Publishes the name of the resource with this ID, or all names.
pub(crate) async fn repair(controller: &impl Backends, resource: Option<&str>) -> Result<()> {
    let Some(discoverd) = controller.hosts().discoverd() else { return Ok(()) };
    let mut all = store::team_servers::placed(&controller.client().await?, resource).await?;
    all.retain(|it| has_own_providers(&it.provider));
    let mut result = Ok(());
    for placed in &all {
        let name = resource_alias(&placed.provider, &placed.external_id);
        // The next repair of all names corrects a stale read, but an operation continues as if the name were published.
        let current = match resource {
            Some(_) => discoverd.meta_from_leader(&name).await,
            None => discoverd.meta(&name).await,
        };
        result = result.and(match current {
            Ok(current) => point(controller, discoverd, placed, &name, current).await,
            Err(error) => Err(unavailable(&error)),
        });
    }
    result
}

async fn point(
    controller: &impl Backends,
    discoverd: &Discoverd,
    placed: &Placed,
    name: &str,
    current: Option<ServiceMeta>,
) -> Result<()> {
    let target = current.as_ref().and_then(|meta| meta.parse::<Alias>().ok());
    if target.is_some_and(|alias| alias.service == placed.server) {
        return Ok(());
    }
    // The resource may have moved since it was read. A later move changes the index, so that the write below fails.
    let again = store::team_servers::placed(&controller.client().await?, Some(&placed.id)).await?;
    let Some(Placed { server: service, .. }) = again.into_iter().next() else { return Ok(()) };
    let meta = ServiceMeta::replace(current.map_or(0, |meta| meta.index), &Alias { service });
    let meta = meta.map_err(|error| Error::internal(&error))?;
    let written = async {
        discoverd.ensure_service(name, ServiceConfig::default()).await?;
        discoverd.set_meta(name, &meta).await
    };
    let Err(error) = written.await else { return Ok(()) };
    // Another controller has just written it.
    let is_lost =
        matches!(error.code(), Some(ErrorCode::ObjectExists | ErrorCode::PreconditionFailed));
    if is_lost { Ok(()) } else { Err(unavailable(&error)) }
}

/// Deletes the names of removed resources.
pub(crate) async fn delete_unused(controller: &impl Backends) -> Result<()> {
    let removed = store::team_servers::removed(&controller.client().await?, REMOVAL_PERIOD).await?;
    for Placed { provider, external_id, .. } in removed {
        if has_own_providers(&provider) {
            delete_service(controller, &resource_alias(&provider, &external_id)).await?;
        }
    }
    Ok(())
}

pub(crate) async fn delete_service(controller: &impl Backends, name: &str) -> Result<()> {
    let Some(discoverd) = controller.hosts().discoverd() else { return Ok(()) };
    match discoverd.remove_service(name).await {
        Err(error) if !error.is_not_found() => Err(unavailable(&error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn unavailable(error: &DiscoverdError) -> Error {
    let cause = kit_diagnostics::with_causes(error);
    ApiError::service_unavailable(format!("cannot update the host name of a database: {cause}"))
        .into()
}
