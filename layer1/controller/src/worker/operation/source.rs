//! Replaces a database with a verified copy of one outside the cluster: a restore with `from`.
//!
//! The provider loads and compares the copy beside the database, and swaps the two in one transaction. It stores the
//! operation's ID with the copy. So a worker that takes over, or follows a cancellation, learns whether that has happened.

use appliance_api::provider::{Source, SourceCopy};
use appliance_api::transfer::Event;
use controller_api::{App, ConsentRequired, Provider, Resource, Risk};
use kit_http::ClientError;
use kit_units::Bytes;

use super::call::{CallError, Effect};
use super::{Cancel, Definition, Failure, Next, RETRIES, Run, Step, Unfinished, stage};
use crate::apps::resources::completeness::Completeness;
use crate::apps::resources::provisioning;
use crate::apps::resources::relay::Endpoint;
use crate::apps::resources::servers::{self, growth};
use crate::apps::resources::source_url::SourceUrl;
use crate::error::{Error, Result};
use crate::store;
use crate::store::operations::Stage;

const COMPLETE: &str =
    "Replaced the database. Its rows are equal to the source's at the start of the copy.";

pub(super) fn definition(operation: &Unfinished) -> Definition<Unfinished> {
    let current = operation.progress.stage;
    if current == Stage::Provision {
        stage!(inspect_source, end_unchanged, Cancel::Undo)
    } else if current == Stage::Copy {
        stage!(copy_source, start_undo, Cancel::Undo)
    } else {
        stage!(check_aborted_copy, end_unknown, Cancel::TooLate)
    }
}

impl Run<'_> {
    async fn inspect_source(&mut self) -> Step {
        let source = self.source().await?;
        let (provider, resource, Endpoint { client, .. }) = self.destination().await?;
        let failed = |error| failure(&provider, &error);
        let inspected = client.inspect_source(&source).await;
        if let Some(refusal) = inspected.as_ref().err().and_then(ClientError::api)
            && let Some(server) = Source::unverified_server(refusal)
        {
            return self.accept_server(server, &refusal.message).await;
        }
        let info = inspected.map_err(failed)?;
        growth::ensure_for_data(self.controller(), &resource, info.bytes).await?;
        client.check_space(info.bytes).await.map_err(failed)?;
        self.note(format!(
            "The source {} runs PostgreSQL {} and has {}.",
            self.operation.request.from.as_deref().unwrap_or_default(),
            info.version,
            Bytes(info.bytes).rounded()
        ));
        // This postpones the restarts that the server's growth needs.
        self.operation.progress.server = resource.database_service().map(str::to_owned);
        Ok(self.save(Next::Stage(Stage::Copy)).await?)
    }

    /// Repeats the stage if the app has consented to this server. An operation accepts only one.
    async fn accept_server(&mut self, server: &str, problem: &str) -> Step {
        let app = self.target_app().await?;
        let id = store::apps::id(&app)?;
        let risk = Risk::UnverifiedServer;
        let has_consent =
            store::consents::has(&self.worker.client().await?, &id, risk, server).await?;
        if !has_consent || self.operation.progress.accepted_server.is_some() {
            let required = ConsentRequired { app: app.name, risk, subject: server.to_owned() };
            let refusal = required.error(problem);
            self.consent = Some(required);
            return Err(Failure::Final(refusal.message));
        }
        self.operation.progress.accepted_server = Some(server.to_owned());
        Ok(self.save(Next::Continue).await?)
    }

    async fn copy_source(&mut self) -> Step {
        let app = self.target_app().await?;
        let completeness = Completeness::of_app(&self.worker.client().await?, &app).await?;
        if self.finish_if_copied().await? {
            return self.use_up_consents(&completeness).await;
        }
        let request =
            SourceCopy { source: self.source().await?, key: self.operation.report.id.to_string() };
        let (provider, _, Endpoint { client, resource }) = self.destination().await?;
        let client = completeness.apply(client);
        let failed = |consent: &mut Option<ConsentRequired>, error: ClientError| {
            *consent = completeness.consent_for(&error);
            failure(&provider, &completeness.explain(error))
        };
        // It fails if another worker has taken over.
        self.save(Next::Continue).await?;
        let transfer = client.copy_source(&resource, &request).await;
        let mut transfer = transfer.map_err(|error| failed(&mut self.consent, error))?;
        let mut phase = String::new();
        let warnings = loop {
            match transfer.next_event().await.map_err(|error| failed(&mut self.consent, error))? {
                Event::Done { warnings } => break warnings,
                Event::Progress(text) if text != phase => {
                    self.note(format!("{text}..."));
                    phase = text;
                    // A failover of the controller's database is no reason to repeat the copy.
                    if let Err(error) = self.save(Next::Continue).await {
                        tracing::warn!(
                            error = error.message(),
                            "cannot store the progress of a copy"
                        );
                    }
                }
                Event::Progress(_) | Event::Data(_) => {}
            }
        };
        self.note(COMPLETE);
        for warning in warnings {
            self.warn(format!("warning: {warning}"));
        }
        self.use_up_consents(&completeness).await
    }

    /// Finishes the operation. A copy that fails keeps them, so that it can be repeated.
    async fn use_up_consents(&mut self, completeness: &Completeness) -> Step {
        let mut client = self.worker.client().await?;
        let change = self.begin(&mut client).await?;
        completeness.use_up(&change).await?;
        if let Some(server) = &self.operation.progress.accepted_server {
            let app = &self.operation.report.app;
            store::consents::take(&change, app, Risk::UnverifiedServer, server).await?;
        }
        Ok(self.commit(change, Next::Finish).await?)
    }

    async fn target_app(&self) -> Result<App> {
        store::apps::find(&self.worker.client().await?, self.operation.report.app.as_str()).await
    }

    async fn check_aborted_copy(&mut self) -> Step {
        if !self.finish_if_copied().await? {
            self.note("The database is unchanged.");
        }
        Ok(self.save(Next::Finish).await?)
    }

    /// Waits for an earlier copy of this operation to stop, and reports it if it has succeeded.
    async fn finish_if_copied(&mut self) -> Step<bool> {
        let (provider, _, Endpoint { client, resource }) = self.destination().await?;
        let is_copied = client.is_source_copied(&resource, self.operation.report.id.as_str()).await;
        if !is_copied.map_err(|error| failure(&provider, &error))? {
            return Ok(false);
        }
        self.operation.progress.error = None;
        self.note(COMPLETE);
        self.warn("The operation was interrupted, so warnings about indexes and constraints may be missing.");
        Ok(true)
    }

    fn end_unchanged(&mut self, cause: &str) -> Next {
        self.operation.progress.error = Some(cause.to_owned());
        self.note("The database is unchanged.");
        Next::Finish
    }

    fn end_unknown(&mut self, cause: &str) -> Next {
        self.warn(format!("The database has either its old data or the complete copy: {cause}"));
        Next::Finish
    }

    /// Checks the author's rights and the source's address again.
    async fn source(&self) -> Result<Source> {
        self.authorize(&self.worker.client().await?).await?;
        let url = self.operation.progress.source_url.as_deref().ok_or(Error::NotFound)?;
        let source = SourceUrl::parse(url)?.resolve(self.controller()).await?;
        Ok(Source { accepted_server: self.operation.progress.accepted_server.clone(), ..source })
    }

    /// The operation's resource, with the provider of its server.
    async fn destination(&self) -> Result<(Provider, Resource, Endpoint)> {
        let client = self.worker.client().await?;
        let provider = self.provider(&client).await?;
        let resource = self.resource(&client).await?.resource;
        drop(client);
        let provider = servers::provider_of(self.worker, &provider, &resource.external_id).await?;
        let client = provisioning::client(self.worker, &provider).await?;
        let endpoint = Endpoint { client, resource: resource.provisioned() };
        Ok((provider, resource, endpoint))
    }
}

fn failure(provider: &Provider, error: &ClientError) -> Failure {
    let CallError { effect, cause } = CallError::new(provider, error);
    match effect {
        Effect::Refused => Failure::Final(cause),
        Effect::Busy | Effect::Unavailable | Effect::Unknown => Failure::Temporary(cause, RETRIES),
    }
}
