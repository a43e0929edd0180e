//! The stages in which a provider creates, removes or rotates a resource.

use controller_api::resource_variables as variables;
use controller_api::{
    App, EventType, OperationKind, Provider, ProviderDescription, Resource, ServerOptions,
};
use http::StatusCode;
use kit_http::ClientError;
use kit_pg::GenericClient;
use serde_json::{Value, json};

use super::call::{CallError, Effect};
use super::{Failure, Next, Run, Step, message};
use crate::apps::resources::provisioning::{self, Data, ProviderError};
use crate::apps::resources::servers::{self, Placement};
use crate::apps::resources::{engines, operations, requests};
use crate::apps::{quotas, releases};
use crate::error::{Error, Result, optional};
use crate::store;
use crate::store::operations::Stage;

impl Run<'_> {
    pub(super) async fn provision(&mut self) -> Step {
        let client = self.worker.client().await?;
        let ((_, app), provider) = (self.authorize(&client).await?, self.provider(&client).await?);
        drop(client);
        let is_repeated = self.operation.progress.is_uncertain;
        if !is_repeated {
            if self.operation.report.kind == OperationKind::Add
                && self.operation.request.options.is_default()
                && self.reuse(&app, &provider).await?
            {
                return Ok(super::Flow::Continue);
            }
            quotas::check_next_database(&self.worker.client().await?, &self.operation.report.app)
                .await?;
        }
        let (options, source) = self.options(&provider).await?;
        let placement = Box::pin(self.place(&provider, &app, &options, source.as_ref())).await?;
        let located = placement.provider(&provider);
        let mut config = self.config();
        // A provider restores a resource only once, and only that response has its password.
        if let Some(id) = self.operation.request.removed.clone().filter(|_| is_repeated) {
            self.call(remove_unrecorded(self.worker, located, &id)).await?;
        }
        let count = Box::pin(self.start_server(&provider, &placement)).await?;
        servers::configure(&mut config, (&provider, &placement), Some(&app), &options, count);
        let (http, key) = (&self.worker.0.http, self.operation.report.id.clone());
        let request = provisioning::create(http, located, &config, key.as_str());
        let created = self.call(async { Ok(request.await?) }).await?;
        let expected = servers::expected_id(&config, key.as_str());
        let created = placement.adopt(created, &expected).map_err(Error::from)?;
        let resource = Resource {
            provider: provider.id.clone(),
            external_id: created.id.clone(),
            env: created.env,
            apps: vec![self.operation.report.app.clone()],
            ..Resource::default()
        };
        match self.store_created(&provider, resource).await {
            Err(Failure::Final(cause)) => {
                // This fails if the claim was lost: the resource is then the other worker's.
                self.call(remove_unrecorded(self.worker, located, &created.id)).await?;
                self.operation.progress.is_uncertain = false;
                self.save(Next::Continue).await?;
                Err(Failure::Final(cause))
            }
            stored => stored,
        }
    }

    /// What the provider is told about the new resource.
    pub(super) fn config(&self) -> Value {
        let removed = self.operation.request.removed.as_ref();
        let mut config = removed.map_or_else(|| json!({}), |id| json!({"restore": id}));
        servers::add_name(&mut config, self.operation.progress.server.as_deref());
        config
    }

    /// A copy gets a server like that of its source, which is returned too.
    async fn options(&self, provider: &Provider) -> Result<(ServerOptions, Option<Resource>)> {
        let (db, request) = (self.worker.client().await?, &self.operation.request);
        let source = match (&request.resource, &request.database) {
            (Some(id), _) => Some(store::resources::find(&db, id).await?),
            (None, Some(name)) => {
                optional(store::resources::find_database(&db, &provider.name, name).await)?
            }
            (None, None) => None,
        };
        let Some(source) = source else { return Ok((request.options.clone(), None)) };
        Ok((servers::options_like(&db, provider, &source.resource).await?, Some(source.resource)))
    }

    /// Chooses the server. A request that may have had an effect is repeated on the same one.
    async fn place(
        &mut self,
        provider: &Provider,
        app: &App,
        options: &ServerOptions,
        source: Option<&Resource>,
    ) -> Result<Placement> {
        let (progress, key) = (&self.operation.progress, self.operation.report.id.as_str());
        if progress.is_uncertain {
            return servers::named(&self.worker.client().await?, progress.server.as_deref()).await;
        }
        let placement = match &self.operation.request.removed {
            Some(id) => {
                self.require_removed(provider, id).await?;
                servers::select_former(self.worker, provider, id).await?
            }
            None => match source {
                Some(source) => {
                    servers::select_for_copy(self.worker, provider, app, options, key, source)
                        .await?
                }
                None => servers::select(self.worker, provider, app, options, key).await?,
            },
        };
        self.operation.progress.server = placement.name().map(str::to_owned);
        Ok(placement)
    }

    /// Takes a resource that is attached but not in use, as the endpoint that only provisions leaves one.
    async fn reuse(&mut self, app: &App, provider: &Provider) -> Result<bool> {
        let mut client = self.worker.client().await?;
        let change = self.begin(&mut client).await?;
        store::operations::lock_starts(&change).await?;
        let release = releases::current_or_empty(change.tx(), app).await?;
        for resource in store::resources::of_app(change.tx(), &self.operation.report.app).await? {
            let is_used = |env| variables::is_in_use(env, &resource);
            let id = store::rows::text_of(resource.id.as_ref()).unwrap_or_default();
            if resource.provider != provider.id
                || resource.env.is_empty()
                || resource.apps.len() > 1
                || is_used(&release.env)
                || release.processes.values().any(|process| is_used(&process.env))
                || operations::refuse_busy(change.tx(), std::slice::from_ref(&id)).await.is_err()
            {
                continue;
            }
            self.warn(format!(
                "Using resource {id}, which is attached to {} but not in use.",
                app.name
            ));
            self.operation.report.resource = resource.id;
            self.commit(change, Next::Stage(Stage::Deploy)).await?;
            return Ok(true);
        }
        Ok(false)
    }

    /// A mistyped ID must neither start an engine, nor be removed by a repeated attempt.
    async fn require_removed(&self, provider: &Provider, id: &str) -> Result<()> {
        if provisioning::removed(self.worker, provider).await?.iter().any(|it| it.id == id) {
            return Ok(());
        }
        let name = &provider.name;
        Err(Error::invalid(format!(
            "{name} has no removed resource {id:?}: `flynn resource removed {name}` lists the IDs that can be restored"
        )))
    }

    async fn start_server(
        &mut self,
        provider: &Provider,
        placement: &Placement,
    ) -> Result<Option<u32>> {
        if !servers::is_started(self.worker, provider, placement).await? {
            self.note(match placement.name() {
                Some(name) => format!("Starting the database server {name}..."),
                None => format!("Starting {} for its first use on this cluster...", provider.name),
            });
            self.save(Next::Continue).await?;
        }
        let count = servers::start(self.worker, provider, placement).await?;
        let description = match placement {
            Placement::Team(_) => ProviderDescription::builtin(&provider.name),
            // The request for the resource reports a failure of the provider.
            Placement::Shared => {
                provisioning::client(self.worker, provider).await?.describe().await.ok().flatten()
            }
        };
        if let Some(notice) = description.and_then(|it| it.notice) {
            self.note(notice);
        }
        Ok(count)
    }

    /// It changes nothing in memory unless it succeeds.
    async fn store_created(&mut self, provider: &Provider, resource: Resource) -> Step {
        let mut client = self.worker.client().await?;
        let mut change = self.begin(&mut client).await?;
        store::apps::lock(&change, &self.operation.report.app).await?;
        let removed = self.operation.request.removed.as_deref();
        let resource = requests::insert(&mut change, provider, resource, removed).await?;
        let stage = match self.operation.report.kind {
            OperationKind::Fork | OperationKind::Recover => Stage::Copy,
            OperationKind::Add
            | OperationKind::Restore
            | OperationKind::Attach
            | OperationKind::Detach
            | OperationKind::Remove
            | OperationKind::Rotate
            | OperationKind::Move => Stage::Deploy,
        };
        self.operation.report.resource.clone_from(&resource.id);
        self.operation.progress.has_created = true;
        let committed = self.commit(change, Next::Stage(stage)).await;
        drop(client);
        requests::publish(self.worker, &resource).await;
        // The commit may have succeeded nevertheless, so the resource must not be removed.
        committed.map_err(|error| Failure::Temporary(error.message().to_owned(), super::RETRIES))
    }

    pub(super) async fn deprovision(&mut self) -> Step {
        let (provider, resource) = self.prepare_irreversible().await?;
        let is_repeated = self.operation.progress.is_uncertain;
        let unavailable = engines::unavailable(&self.worker.client().await?, &provider).await?;
        let provider = servers::provider_of(self.worker, &provider, &resource.external_id).await?;
        let request =
            provisioning::remove(&self.worker.0.http, &provider, &resource.external_id, Data::Keep);
        self.call(async {
            if unavailable.is_some() {
                return Ok(());
            }
            match request.await {
                Err(ProviderError::Status { status: StatusCode::NOT_FOUND, .. }) if is_repeated => {
                    Ok(())
                }
                removed => Ok(removed?),
            }
        })
        .await?;
        let mut client = self.worker.client().await?;
        let mut change = self.begin(&mut client).await?;
        if let Some(owned) = optional(self.resource(change.tx()).await)? {
            store::resources::delete(&change, &owned.resource).await?;
            store::resources::announce(&mut change, EventType::ResourceDeletion, &owned.resource)?;
        }
        Ok(self.commit(change, Next::Stage(Stage::Propagate)).await?)
    }

    pub(super) async fn rotate(&mut self) -> Step {
        // A running deployment's jobs have the old password, and would fail.
        if !self.operation.progress.is_uncertain {
            let app = &self.operation.report.app;
            let running = store::deployments::running(&self.worker.client().await?, app).await?;
            if let Some(running) = running {
                let name = store::resources::app_name(&self.worker.client().await?, app).await?;
                self.note_waiting(&name, None);
                return Ok(self.save(Next::wait([running])).await?);
            }
        }
        let (provider, resource) = self.prepare_irreversible().await?;
        let old = resource.provisioned();
        let placement = servers::locate(&self.worker.client().await?, &provider, &old.id).await?;
        let client = provisioning::client(self.worker, placement.provider(&provider)).await?;
        let rotated =
            self.call(async { rotation(&provider, &old.id, client.rotate(&old).await) }).await?;
        let rotated = placement.adopt(rotated, &old.id).map_err(Error::from)?;
        let mut client = self.worker.client().await?;
        let mut change = self.begin(&mut client).await?;
        let current = self.resource(change.tx()).await?.resource;
        // An app may have been attached during the call.
        if let Some(caller) = self.operation.principal.caller(change.tx()).await? {
            self.find_targets(change.tx(), &caller, &current).await?;
        }
        self.warn_of_volumes(change.tx()).await?;
        self.operation.progress.has_unsettled_copies = true;
        let id = store::rows::text_of(current.id.as_ref()).unwrap_or_default();
        let resource = Resource { env: rotated.env, ..current };
        store::resources::update_env(&change, &id, &resource).await?;
        store::resources::announce(&mut change, EventType::Resource, &resource)?;
        Ok(self.commit(change, Next::Stage(Stage::Propagate)).await?)
    }

    /// Some apps store their database's password in a file at their first start.
    async fn warn_of_volumes(&mut self, db: &impl GenericClient) -> Result<()> {
        for target in self.operation.progress.targets.clone() {
            let Some(app) = optional(store::apps::find(db, target.app.as_str()).await)? else {
                continue;
            };
            let release = releases::current_or_empty(db, &app).await?;
            if release.processes.values().flat_map(|it| &it.volumes).any(|it| !it.delete_on_stop) {
                let text = format!(
                    "The files in the volumes of {} keep the old password. If the app reads it from one, update that \
                     file with `flynn cp`.",
                    app.name
                );
                self.add(message(text, true, Some(&target.app)));
            }
        }
        Ok(())
    }

    /// The last check of the author's rights. It selects the apps that will follow the provider's change.
    async fn prepare_irreversible(&mut self) -> Result<(Provider, Resource)> {
        let client = self.worker.client().await?;
        let provider = self.provider(&client).await?;
        if let (true, Some(before)) =
            (self.operation.progress.is_uncertain, &self.operation.progress.before)
        {
            return Ok((provider, before.clone()));
        }
        let (caller, _) = self.authorize(&client).await?;
        let resource = self.resource(&client).await?.resource;
        self.find_targets(&client, &caller, &resource).await?;
        self.operation.progress.before = Some(resource.clone());
        Ok((provider, resource))
    }
}

/// Removes a resource that the provider has created or restored, unless the controller has a record of it.
async fn remove_unrecorded(
    worker: &crate::worker::Worker,
    provider: &Provider,
    external_id: &str,
) -> Result<(), CallError> {
    let is_stored =
        async { store::resources::is_stored(&worker.client().await?, provider, external_id).await };
    let unavailable =
        |error: Error| CallError { effect: Effect::Unavailable, cause: error.message().to_owned() };
    if !is_stored.await.map_err(unavailable)? {
        provisioning::remove(&worker.0.http, provider, external_id, Data::Keep).await?;
    }
    Ok(())
}

/// Interprets the response to a rotation. A provider that fails halfway may have locked everybody out.
fn rotation(
    provider: &Provider,
    id: &str,
    response: Result<appliance_api::provider::Provisioned, ClientError>,
) -> Result<appliance_api::provider::Provisioned, CallError> {
    match response {
        Ok(rotated) if rotated.id == id => Ok(rotated),
        Err(error) if error.api().is_some_and(|it| it.status().is_server_error()) => {
            Err(CallError { effect: Effect::Unknown, ..CallError::new(provider, &error) })
        }
        Err(error) if !crate::apps::resources::is_unsupported(&error) => {
            Err(CallError::new(provider, &error))
        }
        Ok(_) | Err(_) => Err(CallError {
            effect: Effect::Refused,
            cause: crate::apps::resources::rotation_unsupported(provider),
        }),
    }
}
