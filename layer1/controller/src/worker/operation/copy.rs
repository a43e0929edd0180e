//! The stage in which a new database gets its data: from another database, or from the continuous backup.

use std::time::Duration;

use appliance_api::transfer::require_complete;
use controller_api::{DatabaseRestore, DatabaseRestoreRequest, Provider, Resource};
use kit_http::{ClientError, encode_component};

use super::call::{CallError, Effect};
use super::{Failure, Next, RETRIES, Run, Step};
use crate::apps::resources::backups;
use crate::apps::resources::completeness::Completeness;
use crate::apps::resources::servers::growth;
use crate::apps::resources::{dumps, relay, servers};
use crate::error::{Error, Result, optional};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::operations::Stage;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Run<'_> {
    pub(super) async fn copy(&mut self) -> Step {
        let client = self.worker.client().await?;
        let ((caller, app), provider) =
            (self.authorize(&client).await?, self.provider(&client).await?);
        let target = self.resource(&client).await?.resource;
        let source = match &self.operation.request.resource {
            Some(id) => Some(store::resources::find(&client, id).await?.resource),
            None => None,
        };
        let completeness = Completeness::of_app(&client, &app).await?;
        drop(client);
        let id = store::rows::text_of(target.id.as_ref()).unwrap_or_default();
        self.note(format!("Copying the data into resource {id}..."));
        let warnings = match source {
            Some(source) => self.copy_resource(&provider, &source, &target, &completeness).await?,
            None => {
                // The data was perhaps smaller at that time, so the restore is tried in any case.
                if let Err(error) = self.grow_for_backup(&provider, &target).await {
                    self.warn(format!("warning: {}", error.message()));
                }
                self.copy_backup(&caller, app.team_name(), &provider, target, &completeness).await?
            }
        };
        for warning in warnings {
            self.warn(format!("warning: {warning}"));
        }
        let mut client = self.worker.client().await?;
        let change = self.begin(&mut client).await?;
        completeness.use_up(&change).await?;
        Ok(self.commit(change, Next::Stage(Stage::Deploy)).await?)
    }

    /// A repeated copy replaces what an earlier one has loaded.
    async fn copy_resource(
        &mut self,
        provider: &Provider,
        source: &Resource,
        target: &Resource,
        completeness: &Completeness,
    ) -> Step<Vec<String>> {
        let origin = servers::provider_of(self.worker, provider, &source.external_id).await?;
        let located = servers::provider_of(self.worker, provider, &target.external_id).await?;
        growth::ensure_for_copy(&self.worker.0.controller, &origin, source, target).await?;
        let source = dumps::endpoint(self.worker, &origin, source).await?;
        let mut target = dumps::endpoint(self.worker, &located, target).await?;
        target.client = completeness.apply(target.client);
        let copy = async {
            let (dumped, restore) = match origin.url == located.url {
                true => (Vec::new(), target.client.copy(&target.resource, &source.resource).await?),
                false => relay::upload(&source, &target).await?,
            };
            Ok::<_, ClientError>([dumped, restore.finish(|_| {}).await?].concat())
        };
        let mut consent = None;
        let failed = |error: ClientError| {
            consent = completeness.consent_for(&error);
            CallError::new(provider, &completeness.explain(error))
        };
        let copied = self.call(async { copy.await.map_err(failed) }).await;
        self.consent = consent;
        copied
    }

    /// Grows the target's server for the current size of the database, unless the restore may have begun.
    async fn grow_for_backup(&self, provider: &Provider, target: &Resource) -> Result<()> {
        let name = self.operation.request.database.as_deref();
        let Some(name) = name.filter(|_| !self.operation.progress.is_uncertain) else {
            return Ok(());
        };
        let found =
            store::resources::find_database(&self.worker.client().await?, &provider.name, name)
                .await;
        let Some(source) = optional(found)?.map(|owned| owned.resource) else { return Ok(()) };
        let origin = servers::provider_of(self.worker, provider, &source.external_id).await?;
        growth::ensure_for_copy(&self.worker.0.controller, &origin, &source, target).await
    }

    /// The backup service knows a restore by its target, and forgets it when it restarts. So a restore that may have
    /// begun is only polled: a second one would load into a database that is not empty.
    async fn copy_backup(
        &mut self,
        caller: &Caller,
        team: &str,
        provider: &Provider,
        target: Resource,
        completeness: &Completeness,
    ) -> Step<Vec<String>> {
        let (http, request) = (&self.worker.0.http, &self.operation.request);
        let url = backups::url(caller, &provider.name, "restores")?;
        let name = target.env.get(backups::DATABASE).ok_or(Error::NotFound)?;
        let status_url = format!("{url}/{}", encode_component(name));
        let request = DatabaseRestoreRequest {
            database: request.database.clone().unwrap_or_default(),
            at: request.at.ok_or(Error::NotFound)?,
            into: target.env,
            untrusted: !caller.is_cluster_admin(),
        };
        let client = self.worker.client().await?;
        let query = backups::restore_query(&client, caller, &provider.name, team, &request).await?;
        let url = format!("{url}{query}");
        drop(client);
        let cause = |error: &ClientError| backups::forwarded(caller, error).message;
        if !self.operation.progress.is_uncertain {
            let failed = |error| match CallError::new(provider, &error).effect {
                // Backups are probably disabled, which waiting does not change.
                Effect::Unavailable => CallError { effect: Effect::Refused, cause: cause(&error) },
                effect @ (Effect::Refused | Effect::Busy | Effect::Unknown) => {
                    CallError { effect, cause: cause(&error) }
                }
            };
            let start = http.post_json::<_, DatabaseRestore>(&url, &request);
            self.call(async { start.await.map_err(failed) }).await?;
        }
        loop {
            match http.get_json::<DatabaseRestore>(&status_url).await {
                Ok(DatabaseRestore { is_finished: false, .. }) => {}
                Ok(DatabaseRestore { error: None, warnings, omitted, .. }) => {
                    return match require_complete(&omitted) {
                        Err(incomplete) if completeness.is_required() => {
                            self.consent = completeness.consent();
                            Err(Failure::Final(completeness.refusal(&incomplete).message))
                        }
                        Ok(()) | Err(_) => Ok(warnings),
                    };
                }
                Ok(DatabaseRestore { error: Some(error), .. }) => {
                    return Err(Failure::Final(error));
                }
                Err(error) if error.is_conflict() => return Err(Failure::Final(cause(&error))),
                Err(error) => return Err(Failure::Temporary(cause(&error), RETRIES)),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
