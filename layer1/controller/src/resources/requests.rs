//! Requests to providers for new resources. A provider may take minutes, and the client or this process may
//! be gone before it answers. So the request is stored before the provider gets it, and deleted in the
//! transaction that stores the resource. A resource that no client waits for any more is removed: by the task
//! that requested it, or by [`settle`] when that task was cut short.

use std::time::Duration;

use controller_api::{Provider, Resource};
use kit_ids::AppId;
use kit_pg::{GenericClient, Json as Jsonb};
use serde_json::Value;
use tokio::sync::oneshot;

use crate::change::Change;
use crate::error::{Error, Result};
use crate::resources::provisioning::{self, Data, Outcome, Provisioned};
use crate::resources::{self, providers};
use crate::rows;
use crate::state::Controller;

/// After this time no task works on a request any more: it is longer than the longest call to a provider.
const ABANDONED: Duration = provisioning::TIMEOUT.saturating_mul(2);
/// How long [`settle`] retries a request of which the provider gives no usable answer.
const GIVEN_UP: Duration = Duration::from_secs(24 * 3600);

/// A request to a provider for one resource.
#[derive(Debug)]
pub(crate) struct ProvisionRequest {
    id: String,
    provider: Provider,
    config: Value,
}

impl ProvisionRequest {
    pub(crate) async fn record(
        db: &impl GenericClient,
        provider: Provider,
        config: Value,
    ) -> Result<Self> {
        let query = "INSERT INTO resource_orders (provider_id, config) \
             VALUES ($1::text::uuid, $2) RETURNING id::text AS id";
        let provider_id = rows::text_of(provider.id.as_ref());
        let row = db.query_one(query, &[&provider_id, &Jsonb(&config)]).await?;
        Ok(Self { id: rows::text(&row, "id")?, provider, config })
    }

    /// Has the provider create the resource for `apps` and sends it to `asker`. The resource is removed if
    /// `asker` is gone.
    pub(crate) async fn run(
        self,
        controller: Controller,
        apps: Vec<AppId>,
        asker: oneshot::Sender<Result<Resource>>,
    ) {
        let answer = match self.provision(&controller).await {
            Outcome::Made(made) if asker.is_closed() => {
                tracing::info!(provider = %self.provider.name, "nobody waits for the resource: it is removed");
                return self.undo(&controller, &made.id).await;
            }
            Outcome::Made(made) => self.store(&controller, made, apps).await,
            Outcome::Refused(error) => {
                self.delete(&controller).await;
                Err(error.into())
            }
            // The request stays stored, to be settled later.
            Outcome::Unknown(error) => Err(error.into()),
        };
        // A client that has just gone finds the resource in the list.
        drop(asker.send(answer));
    }

    async fn provision(&self, controller: &Controller) -> Outcome {
        provisioning::provision(controller.http(), &self.provider, &self.config, &self.id).await
    }

    async fn store(
        &self,
        controller: &Controller,
        made: Provisioned,
        apps: Vec<AppId>,
    ) -> Result<Resource> {
        let external_id = made.id.clone();
        let stored = async {
            let mut client = controller.client().await?;
            let mut change = Change::begin(&mut client).await?;
            let provider = self.provider.id.clone();
            let resource = Resource {
                provider,
                external_id: made.id,
                env: made.env,
                apps,
                ..Resource::default()
            };
            let resource = resources::store(&mut change, resource).await?;
            change.tx().execute(DELETE, &[&self.id]).await?;
            // Earlier attempts to restore this resource have nothing left to undo.
            let earlier = "DELETE FROM resource_orders \
                 WHERE provider_id = $1::text::uuid AND config ->> 'restore' = $2";
            let provider = rows::text_of(self.provider.id.as_ref());
            change.tx().execute(earlier, &[&provider, &external_id]).await?;
            change.commit().await?;
            Ok(resource)
        };
        let stored: Result<Resource> = stored.await;
        if stored.is_err() {
            self.undo(controller, &external_id).await;
        }
        stored
    }

    /// Removes what the provider created, unless a stored resource has that id. The request stays stored if that
    /// fails, or while a newer request may be restoring the resource.
    async fn undo(&self, controller: &Controller, external_id: &str) {
        let query = "SELECT EXISTS (SELECT 1 FROM resources WHERE external_id = $1 AND deleted_at IS NULL \
               AND provider_id = $2::text::uuid) AS is_stored, \
             EXISTS (SELECT 1 FROM resource_orders WHERE config ->> 'restore' = $1 AND id <> $3::text::uuid \
               AND created_at > now() - make_interval(secs => $4)) AS is_being_restored";
        let provider = rows::text_of(self.provider.id.as_ref());
        let undone: Result<()> = async {
            let client = controller.client().await?;
            let recent = ABANDONED.as_secs_f64();
            let row =
                client.query_one(query, &[&external_id, &provider, &self.id, &recent]).await?;
            drop(client);
            if !row.try_get::<_, bool>("is_stored")? {
                if row.try_get("is_being_restored")? {
                    return Ok(());
                }
                // The provider keeps the data: the resource may be a restored one.
                provisioning::deprovision(
                    controller.http(),
                    &self.provider,
                    external_id,
                    Data::Keep,
                )
                .await?;
            }
            self.delete(controller).await;
            Ok(())
        }
        .await;
        if let Err(failure) = undone {
            tracing::warn!(provider = %self.provider.name, external_id, ?failure, "resource not removed, trying again later");
        }
    }

    async fn delete(&self, controller: &Controller) {
        let forgotten: Result<()> = async {
            controller.client().await?.execute(DELETE, &[&self.id]).await?;
            Ok(())
        }
        .await;
        if let Err(failure) = forgotten {
            tracing::warn!(request = %self.id, ?failure, "request stays on record for now");
        }
    }
}

const DELETE: &str = "DELETE FROM resource_orders WHERE id = $1::text::uuid";

/// Removes the resources of requests whose task ended before the provider had answered.
pub(crate) async fn settle(controller: &Controller) -> Result<()> {
    // The update of `tried_at` reserves the requests for the longest time one may take.
    let claim = "UPDATE resource_orders SET tried_at = now() WHERE id IN ( \
           SELECT id FROM resource_orders WHERE tried_at < now() - make_interval(secs => $1) \
           ORDER BY tried_at LIMIT 10 FOR UPDATE SKIP LOCKED) \
         RETURNING id::text AS id, provider_id::text AS provider_id, config, \
           created_at < now() - make_interval(secs => $2) AS is_old";
    let client = controller.client().await?;
    let (abandoned_after, given_up_after) = (ABANDONED.as_secs_f64(), GIVEN_UP.as_secs_f64());
    let found = client.query(claim, &[&abandoned_after, &given_up_after]).await?;
    let mut abandoned = Vec::with_capacity(found.len());
    for row in found {
        let id = rows::text(&row, "id")?;
        match providers::find(&client, &rows::text(&row, "provider_id")?).await {
            Ok(provider) => {
                let request =
                    ProvisionRequest { id, provider, config: rows::json(&row, "config")? };
                abandoned.push((request, row.try_get("is_old")?));
            }
            Err(Error::NotFound) => {
                client.execute(DELETE, &[&id]).await?;
            }
            Err(failure) => return Err(failure),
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
        // The provider answers a repeated request with the resource it created for the first one.
        match self.provision(controller).await {
            Outcome::Made(made) => self.undo(controller, &made.id).await,
            Outcome::Refused(_) | Outcome::Unknown(_) if is_old => {
                tracing::warn!(provider = %self.provider.name, request = %self.id, "the provider may have a resource that nobody uses");
                self.delete(controller).await;
            }
            Outcome::Refused(_) | Outcome::Unknown(_) => {}
        }
    }
}
