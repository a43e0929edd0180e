//! The calls to the providers of a move's two servers, and how often each is repeated.

use appliance_api::provider::{Inventory, MoveStep, RemovedResource};
use controller_api::{Provider, Resource, server_provider_url};
use kit_http::ClientError;

use crate::apps::resources::provisioning::{self, Data};
use crate::apps::resources::relay::Endpoint;
use crate::error::Result;
use crate::worker::operation::call::{CallError, Effect};
use crate::worker::operation::{Failure, Next, PERSISTENT_RETRIES, RETRIES, Run, Step};

/// Each repetition of the copy prolongs the pause.
pub(super) const COPY_RETRIES: u32 = 2;

/// One of the two copies.
pub(super) struct Side {
    /// Its URL is that of the copy's server, with a new fencing token.
    pub(super) provider: Provider,
    pub(super) endpoint: Endpoint,
}

impl Side {
    pub(super) async fn step(&self, step: MoveStep) -> Result<Inventory, CallError> {
        let done = self.endpoint.client.move_step(&self.endpoint.resource, &step).await;
        done.map_err(|error| self.error(&error))
    }

    /// Creates the read-only login that `source` describes, if it has one.
    pub(super) async fn add_reader(&self, source: &Inventory) -> Step<()> {
        if !source.has_read_only_login {
            return Ok(());
        }
        let Endpoint { client, resource } = &self.endpoint;
        let added = client.restore_read_only_login(resource, source.read_only_salt).await;
        added.map_err(|error| after_call(self.error(&error)))
    }

    pub(super) async fn remove(&self, run: &Run<'_>, data: Data) -> Result<(), CallError> {
        let (http, id) = (&run.worker.0.http, &self.endpoint.resource.id);
        Ok(provisioning::remove(http, &self.provider, id, data).await?)
    }

    /// The database as its server lists it while it is kept after a removal or a move.
    pub(super) async fn kept(&self, run: &Run<'_>) -> Step<Option<RemovedResource>> {
        let listed = provisioning::removed_by(run.worker, &self.provider).await;
        let listed = listed.map_err(|it| Failure::Temporary(it.message().to_owned(), RETRIES))?;
        Ok(listed.into_iter().find(|it| it.id == self.endpoint.resource.id))
    }

    pub(super) fn error(&self, error: &ClientError) -> CallError {
        CallError::new(&self.provider, error)
    }
}

/// For a short call. The database may be busy with a call of a worker that was killed.
pub(super) fn after_call(CallError { effect, cause }: CallError) -> Failure {
    match effect {
        Effect::Refused => Failure::Final(cause),
        Effect::Busy => Failure::Temporary(cause, PERSISTENT_RETRIES),
        Effect::Unavailable | Effect::Unknown => Failure::Temporary(cause, RETRIES),
    }
}

/// For a call that reads or writes all data.
pub(super) fn after_copy(CallError { effect, cause }: CallError) -> Failure {
    match effect {
        Effect::Refused | Effect::Busy => Failure::Final(cause),
        Effect::Unavailable | Effect::Unknown => Failure::Temporary(cause, COPY_RETRIES),
    }
}

/// For a call without which no copy accepts writes.
pub(super) fn persistent(error: CallError) -> Failure {
    Failure::Temporary(error.cause, PERSISTENT_RETRIES)
}

/// The salt of a database's read-only login, if it has one.
pub(super) fn reader_salt(database: &Inventory) -> Option<u64> {
    database.has_read_only_login.then_some(database.read_only_salt)
}

impl Run<'_> {
    /// The resource on a team's server, or on the shared one.
    pub(super) async fn side(&self, server: Option<&str>, resource: &Resource) -> Result<Side> {
        let mut provider = self.provider(&self.worker.client().await?).await?;
        if let Some(server) = server {
            provider.url = server_provider_url(server);
        }
        // Only the instance that has registered a token accepts it.
        if provider.url.contains("-api.discoverd") {
            provider.url = provider.url.replacen("://", "://leader.", 1);
        }
        let separator = if provider.url.contains('?') { '&' } else { '?' };
        provider.url += &format!("{separator}fence={:032x}", rand::random::<u128>());
        let client = provisioning::client(self.worker, &provider).await?;
        Ok(Side { provider, endpoint: Endpoint { client, resource: resource.provisioned() } })
    }

    /// Makes the provider refuse the changes of all earlier workers, and saves the progress. Because that checks the
    /// claim, a worker uses only a token that was registered before its successor's.
    pub(super) async fn fence(
        &mut self,
        side: &Side,
        failure: fn(CallError) -> Failure,
    ) -> Step<()> {
        let fenced = side.endpoint.client.fence(&side.endpoint.resource.id).await;
        fenced.map_err(|error| failure(side.error(&error)))?;
        Ok(self.save(Next::Continue).await.map(drop)?)
    }
}
