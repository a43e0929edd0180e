//! Requests to providers for new resources. A provider may take minutes, and the client or this process may
//! exit before it responds. So the request is stored before the provider gets it, and deleted in the
//! transaction that stores the resource. A resource that no client waits for any more is removed: by the task
//! that requested it, or by [`settle`] when that task was cut short.

use std::time::Duration;

use appliance_api::provider::Provisioned;
use controller_api::{Provider, Resource};
use kit_ids::AppId;
use kit_pg::GenericClient;
use serde_json::Value;
use tokio::sync::oneshot;

use crate::apps::resources::provisioning::{self, Data, Outcome};
use crate::apps::resources::servers::{self, Placement};
use crate::error::{Result, optional};
use crate::state::{Backends, Controller};
use crate::store;
use crate::store::change::Change;
use crate::store::provision_requests::Abandoned;

/// After this time no task works on a request any more: it is longer than the longest call to a provider.
const ABANDONED: Duration = provisioning::TIMEOUT.saturating_mul(2);
/// How long [`settle`] retries a request that gets no valid response from the provider.
const GIVEN_UP: Duration = Duration::from_secs(24 * 3600);

/// The key in the configuration of a database that a backup drill needs only briefly.
pub(crate) const SCRATCH: &str = "flynn_backup_drill";

/// A request to a provider for one resource.
#[derive(Debug)]
pub(crate) struct ProvisionRequest {
    id: String,
    /// It has the URL that `placement` gives it.
    provider: Provider,
    placement: Placement,
    config: Value,
}

impl ProvisionRequest {
    pub(crate) async fn record(
        db: &impl GenericClient,
        provider: Provider,
        placement: Placement,
        config: Value,
    ) -> Result<Self> {
        let id = store::provision_requests::insert(db, &provider, &config).await?;
        // A purge that starts after this check finds the stored request.
        if let Some(removed) = config["restore"].as_str()
            && let Err(error) = super::kept::refuse_during_purge(db, &[removed.to_owned()]).await
        {
            store::provision_requests::delete(db, &id).await?;
            return Err(error);
        }
        Ok(Self::new(id, &provider, placement, config))
    }

    fn new(id: String, registered: &Provider, placement: Placement, config: Value) -> Self {
        Self { id, provider: placement.provider(registered).clone(), placement, config }
    }

    /// Calls the provider to create the resource for `apps` and sends it to `reply`. The resource is removed if
    /// `reply` has disconnected.
    pub(crate) async fn run(
        self,
        controller: Controller,
        apps: Vec<AppId>,
        reply: oneshot::Sender<Result<Resource>>,
    ) {
        let response = match self.provision(&controller).await {
            Outcome::Created(created) if reply.is_closed() => {
                tracing::info!(provider = %self.provider.name, "the client disconnected, removing the resource");
                return self.undo(&controller, &created.id).await;
            }
            Outcome::Created(created) => self.store(&controller, created, apps).await,
            Outcome::Refused(error) => {
                self.delete(&controller).await;
                Err(error.into())
            }
            // The request stays stored, to be settled later.
            Outcome::Unknown(error) => Err(error.into()),
        };
        // A client that has just disconnected finds the resource in the list.
        drop(reply.send(response));
    }

    async fn provision(&self, controller: &Controller) -> Outcome {
        match provisioning::provision(controller, &self.provider, &self.config, &self.id).await {
            // Nothing is removed under an ID that is not verified: it may be another team's.
            Outcome::Created(created) => {
                let expected = servers::expected_id(&self.config, &self.id);
                self.placement
                    .adopt(created, &expected)
                    .map_or_else(Outcome::Refused, Outcome::Created)
            }
            failed @ (Outcome::Refused(_) | Outcome::Unknown(_)) => failed,
        }
    }

    async fn store(
        &self,
        controller: &Controller,
        created: Provisioned,
        apps: Vec<AppId>,
    ) -> Result<Resource> {
        let external_id = created.id.clone();
        let stored = async {
            let mut client = controller.client().await?;
            let mut change = Change::begin(&mut client).await?;
            let provider = self.provider.id.clone();
            let resource = Resource {
                provider,
                external_id: created.id,
                env: created.env,
                apps,
                ..Resource::default()
            };
            store::provision_requests::delete(change.tx(), &self.id).await?;
            let removed = self.config["restore"].as_str();
            let resource = insert(&mut change, &self.provider, resource, removed).await?;
            change.commit().await?;
            Ok(resource)
        };
        let stored: Result<Resource> = stored.await;
        match &stored {
            Ok(resource) => publish(controller, resource).await,
            Err(_) => self.undo(controller, &external_id).await,
        }
        stored
    }

    /// Removes what the provider created, unless a stored resource has that id. The request stays stored if that
    /// fails, or while a newer request may be restoring the resource.
    async fn undo(&self, controller: &Controller, external_id: &str) {
        let undone: Result<()> = async {
            let client = controller.client().await?;
            let (id, provider) = (&self.id, &self.provider);
            let (is_stored, is_being_restored) = store::provision_requests::resource_state(
                &client,
                id,
                provider,
                external_id,
                ABANDONED,
            )
            .await?;
            drop(client);
            if !is_stored {
                if is_being_restored {
                    return Ok(());
                }
                // The provider keeps the data: the resource may be a restored one.
                let data = if self.config[SCRATCH] == true { Data::Destroy } else { Data::Keep };
                provisioning::deprovision(controller, provider, external_id, data).await?;
            }
            self.delete(controller).await;
            Ok(())
        }
        .await;
        if let Err(error) = undone {
            tracing::warn!(provider = %self.provider.name, external_id, ?error, "cannot remove the resource, retrying later");
        }
    }

    async fn delete(&self, controller: &Controller) {
        let deleted = async {
            store::provision_requests::delete(&controller.client().await?, &self.id).await
        };
        if let Err(error) = deleted.await {
            tracing::warn!(request = %self.id, ?error, "cannot delete the provisioning request");
        }
    }
}

/// Stores a resource that a provider has created or restored, within its owner's quota. `removed` is the external ID
/// whose restore was requested.
pub(crate) async fn insert(
    change: &mut Change<'_>,
    provider: &Provider,
    resource: Resource,
    removed: Option<&str>,
) -> Result<Resource> {
    // A restored Redis may have a raised memory limit.
    let memory = match resource.apps.first() {
        Some(owner) => crate::apps::quotas::memory_of(change, owner).await?,
        None => None,
    };
    let resource = store::resources::insert(change, resource).await?;
    if removed == Some(resource.external_id.as_str()) {
        store::resources::inherit_moves(change, &resource).await?;
    }
    // Earlier attempts to restore this resource have nothing left to undo.
    store::provision_requests::delete_restores(change, provider, &resource.external_id).await?;
    if let Some(owner) = resource.apps.first() {
        crate::apps::quotas::check_new_database(change, owner).await?;
        crate::apps::quotas::check_memory(change, owner, memory).await?;
    }
    Ok(resource)
}

/// Publishes the host name of a resource that was just stored. After a failure, the controller repairs it soon.
pub(crate) async fn publish(controller: &impl Backends, resource: &Resource) {
    if let Err(error) = servers::publish(controller, resource).await {
        tracing::warn!(resource = ?resource.id, error = error.message(), "cannot publish a host name");
    }
}

/// Removes the resources of requests whose task stopped before the provider responded.
pub(crate) async fn settle(controller: &Controller) -> Result<()> {
    let client = controller.client().await?;
    // A refusal would count as the provider's response, and drop the request.
    if store::hold::is_held(&client).await? {
        return Ok(());
    }
    let mut abandoned = Vec::new();
    for claimed in store::provision_requests::claim(&client, ABANDONED, GIVEN_UP).await? {
        let Abandoned { id, provider, config, is_old } = claimed;
        let provider = optional(store::providers::find(&client, &provider).await)?;
        match provider.zip(servers::of_request(&client, &config).await?) {
            Some((provider, placement)) => {
                abandoned.push((ProvisionRequest::new(id, &provider, placement, config), is_old));
            }
            None => store::provision_requests::delete(&client, &id).await?,
        }
    }
    // Providers may take minutes, and connections are few.
    drop(client);
    for (request, is_old) in abandoned {
        request.settle(controller, is_old).await;
    }
    Ok(())
}

impl ProvisionRequest {
    async fn settle(&self, controller: &Controller, is_old: bool) {
        // The resource that was to be restored is known by its id; restoring it again would fail.
        if let Some(removed) = self.config.get("restore").and_then(Value::as_str) {
            return self.undo(controller, removed).await;
        }
        // The provider responds to a repeated request with the resource it created for the first one.
        match self.provision(controller).await {
            Outcome::Created(created) => self.undo(controller, &created.id).await,
            Outcome::Refused(_) | Outcome::Unknown(_) if is_old => {
                tracing::warn!(provider = %self.provider.name, request = %self.id, "giving up: the provider may have an orphaned resource");
                self.delete(controller).await;
            }
            Outcome::Refused(_) | Outcome::Unknown(_) => {}
        }
    }
}
