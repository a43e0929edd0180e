//! Points the host name of each resource on a team's server to that server.
//!
//! The name is a discoverd service without instances, whose metadata names the server's service. The resources are the
//! source of truth: a name that was not published, or that discoverd lost with all others, is repaired within seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{Resource, resource_alias};
use discoverd_api::{Client as Discoverd, DiscoverdError, ServiceConfig, ServiceMeta};
use kit_http::{ApiError, ErrorCode};
use kit_pg::{GenericClient, Pool};
use rand::seq::SliceRandom as _;
use serde::{Deserialize, Serialize};

use super::has_own_providers;
use crate::error::{Error, Result};
use crate::state::Backends;
use crate::store;
use crate::store::team_servers::Placed;

/// For how long after a resource's removal the deletion of its name is repeated.
const REMOVAL_PERIOD: Duration = Duration::from_secs(24 * 3600);
/// How many of the names that were correct are checked again in one round.
const SAMPLE: usize = 10;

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
            Ok(current) => {
                point(controller.pool(), discoverd, placed, &name, current).await.map(drop)
            }
            Err(error) => Err(unavailable(&error)),
        });
    }
    result
}

/// The names that were correct at their last check: the server of each resource, by its ID.
#[derive(Debug, Default)]
pub struct Verified(BTreeMap<String, String>);

impl Verified {
    /// Repairs the names of new and moved resources, and a sample of the others. If one of those was wrong, discoverd
    /// may have lost more, so all are checked.
    pub async fn repair(&mut self, pool: &Pool, discoverd: &Discoverd) -> Result<()> {
        let mut all = store::team_servers::placed(&pool.client().await?, None).await?;
        all.retain(|it| has_own_providers(&it.provider));
        all.shuffle(&mut rand::rng());
        let mut before = std::mem::take(&mut self.0);
        let mut sampled = 0;
        let mut result = Ok(());
        for placed in all {
            let was_correct = before.get(&placed.id) == Some(&placed.server);
            sampled += usize::from(was_correct);
            if !was_correct || sampled <= SAMPLE {
                let name = resource_alias(&placed.provider, &placed.external_id);
                let is_correct = match discoverd.meta(&name).await {
                    Ok(current) => point(pool, discoverd, &placed, &name, current).await,
                    Err(error) => Err(unavailable(&error)),
                };
                if !matches!(is_correct, Ok(true)) {
                    if was_correct {
                        before.clear();
                    }
                    result = result.and(is_correct.map(drop));
                    continue;
                }
            }
            self.0.insert(placed.id, placed.server);
        }
        result
    }
}

/// Returns whether the name was correct.
async fn point(
    pool: &Pool,
    discoverd: &Discoverd,
    placed: &Placed,
    name: &str,
    current: Option<ServiceMeta>,
) -> Result<bool> {
    let target = current.as_ref().and_then(|meta| meta.parse::<Alias>().ok());
    if target.is_some_and(|alias| alias.service == placed.server) {
        return Ok(true);
    }
    // The resource may have moved since it was read. A later move changes the index, so that the write below fails.
    let again = store::team_servers::placed(&pool.client().await?, Some(&placed.id)).await?;
    let Some(Placed { server: service, .. }) = again.into_iter().next() else { return Ok(false) };
    let meta = ServiceMeta::replace(current.map_or(0, |meta| meta.index), &Alias { service });
    let meta = meta.map_err(|error| Error::internal(&error))?;
    let written = async {
        discoverd.ensure_service(name, ServiceConfig::default()).await?;
        discoverd.set_meta(name, &meta).await
    };
    let Err(error) = written.await else { return Ok(false) };
    // Another controller has just written it.
    let is_lost =
        matches!(error.code(), Some(ErrorCode::ObjectExists | ErrorCode::PreconditionFailed));
    if is_lost { Ok(false) } else { Err(unavailable(&error)) }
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
