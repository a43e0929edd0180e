//! Carries out compose operations.
//!
//! | stage | what it does |
//! |---|---|
//! | apps | creates the missing apps |
//! | images | pulls or builds all missing images, before anything that runs is changed |
//! | stop | stops the services that are not in the target; `down` begins here |
//! | databases | restores the databases of a restored project, and creates the missing managed ones |
//! | names | sets short names, and adds the routes that replace none |
//! | services | deploys or runs each service when its dependencies are done |
//! | routes | changes the remaining routes |
//! | delete | deletes the services that the request names |
//! | finish | records the revision |
//!
//! Each step reads the operation and the project from the database, and commits its change together with its progress
//! under the worker's claim. It compares the target with what exists, so another operation with the same target
//! continues where a failed one has stopped. After an error or a cancellation nothing more is started, and the operation
//! finishes when what it has started has. While it waits, it holds no claim.

mod finish;
mod images;
mod removal;
mod restoring;
mod services;
mod setup;

use std::time::Duration;

use controller_api::{ComposeAction, ComposeStep, OperationStatus, Timestamp};
use kit_http::ErrorCode;
use kit_ids::{GroupId, OperationId};
use kit_pg::{Client, GenericClient};
use tracing::Instrument as _;

use super::Worker;
use crate::apps::releases::Author;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::integrations::compose::project::{self, Members};
use crate::state::Controller;
use crate::store::change::Change;
use crate::store::compose::operations::{self, Failure, Order, Stage, Status, Unfinished};
use crate::store::queue::Claim;

/// How often a step is repeated while something is unavailable. The pauses add up to four minutes.
const RETRIES: i32 = 8;
const MAX_STEPS: usize = 1000;
/// The characters that are kept of a step's text or a cause.
const MAX_TEXT: usize = 2000;

/// What follows a step's commit.
enum Next {
    Continue,
    /// The stage has nothing more to do.
    Advance,
    /// The task is due again when one of these builds, deployments, runs or resource operations has finished.
    Wait(Vec<String>),
    Poll(Duration),
    Finish,
}

pub(super) async fn perform(worker: &Worker, claim: &Claim, id: &OperationId) -> Result<()> {
    let order = operations::order(&worker.client().await?, id).await?;
    while let Some(order) = &order
        && let Some(mut run) = Run::load(worker, claim, order, id).await?
    {
        let span = tracing::info_span!("compose", project = run.operation.report.project, %id);
        let has_task = match Box::pin(run.step()).instrument(span).await {
            Ok(has_task) => has_task,
            Err(Error::Api(error))
                if error.code == ErrorCode::ServiceUnavailable && claim.failures < RETRIES =>
            {
                return Err(error.into());
            }
            // What the failed step has not committed is discarded.
            Err(error) => match Run::load(worker, claim, order, id).await? {
                Some(mut fresh) => fresh.record(&run.service, error).await?,
                None => break,
            },
        };
        if !has_task {
            return Ok(());
        }
    }
    super::finish::abandon(claim, &mut worker.client().await?).await.map(drop)
}

/// One step of an operation.
struct Run<'a> {
    worker: &'a Worker,
    claim: &'a Claim,
    order: &'a Order,
    operation: Unfinished,
    /// The service that the step is changing, for its error.
    service: String,
}

impl<'a> Run<'a> {
    /// None if the operation has finished.
    async fn load(
        worker: &'a Worker,
        claim: &'a Claim,
        order: &'a Order,
        id: &OperationId,
    ) -> Result<Option<Self>> {
        let operation = operations::unfinished(&worker.client().await?, id).await?;
        Ok(operation.map(|operation| Self {
            worker,
            claim,
            order,
            operation,
            service: String::new(),
        }))
    }

    /// Returns whether the worker still has the task.
    async fn step(&mut self) -> Result<bool> {
        let stage = self.operation.progress.stage;
        let mut removed = None;
        // These call providers and hosts, for which no transaction may wait.
        match stage {
            Stage::Databases => removed = self.find_removed().await?,
            Stage::Delete if !self.is_ending() => self.delete_next().await?,
            Stage::Finish => self.describe_errors().await?,
            Stage::Apps
            | Stage::Images
            | Stage::Stop
            | Stage::Names
            | Stage::Services
            | Stage::Routes
            | Stage::Delete => {}
        }
        let mut client = self.worker.client().await?;
        let mut change = self.begin(&mut client).await?;
        let members = &mut self.members(change.tx()).await?;
        let next = match stage {
            Stage::Apps | Stage::Stop | Stage::Names | Stage::Routes | Stage::Delete
                if self.is_ending() =>
            {
                Next::Advance
            }
            Stage::Apps => self.create_apps(&mut change, members).await?,
            Stage::Images => self.get_images(&change, members).await?,
            Stage::Stop => self.stop_services(&mut change, members).await?,
            Stage::Databases => {
                match Box::pin(self.restore_databases(&mut change, members, removed)).await? {
                    Some(next) => next,
                    None => self.create_databases(&mut change, members).await?,
                }
            }
            Stage::Names => self.set_names(&mut change, members).await?,
            Stage::Services => Box::pin(self.deploy_services(&mut change, members)).await?,
            Stage::Routes => self.change_routes(&mut change, members).await?,
            Stage::Delete => self.note_deletions(members),
            Stage::Finish => self.finish(&change, members).await?,
        };
        self.commit(change, next).await
    }

    /// Records a step's error. A second one finishes the operation without waiting for what it has started.
    async fn record(&mut self, service: &str, error: Error) -> Result<bool> {
        let error = error.if_not_found(Error::invalid(
            "the project or one of its apps was deleted, or is no longer visible to the operation's author",
        ));
        tracing::warn!(operation = %self.operation.report.id, service, ?error, "a step of a compose operation failed");
        let mut client = self.worker.client().await?;
        let change = self.begin(&mut client).await?;
        let was_ending = self.is_ending();
        let progress = &mut self.operation.progress;
        progress.errors.push(failure(service, error.message()));
        progress.services.remove(service);
        let next = match progress.stage {
            Stage::Finish => {
                self.operation.report.error = Some(truncated(error.message()));
                Next::Finish
            }
            _ if was_ending => Next::Advance,
            Stage::Apps
            | Stage::Images
            | Stage::Stop
            | Stage::Databases
            | Stage::Names
            | Stage::Services
            | Stage::Routes
            | Stage::Delete => Next::Continue,
        };
        self.commit(change, next).await
    }

    /// Begins a transaction that fails if another worker has taken over.
    async fn begin<'c>(&self, client: &'c mut Client) -> Result<Change<'c>> {
        let change = Change::begin(client).await?;
        self.claim.lock(&change).await?;
        Ok(change)
    }

    async fn commit(&mut self, change: Change<'_>, next: Next) -> Result<bool> {
        let (mut waits_for, has_task) =
            (Vec::new(), matches!(next, Next::Continue | Next::Advance));
        match next {
            Next::Continue => {}
            Next::Advance => self.advance(),
            Next::Wait(ids) => {
                waits_for = ids;
                self.claim.postpone(&change, Duration::ZERO).await?;
            }
            Next::Poll(pause) => self.claim.postpone(&change, pause).await?,
            Next::Finish => {
                let report = &mut self.operation.report;
                report.status = match report.error {
                    Some(_) => OperationStatus::Failed,
                    None => OperationStatus::Complete,
                };
                report.finished_at = Some(Timestamp(chrono::Utc::now()));
                self.claim.finish(&change).await?;
            }
        }
        operations::save(&change, &self.operation, &waits_for).await?;
        change.commit().await?;
        Ok(has_task)
    }

    fn advance(&mut self) {
        let progress = &mut self.operation.progress;
        for status in std::mem::take(&mut progress.services).into_values() {
            if let Status::Failed { failure, .. } = status {
                progress.errors.push(failure);
            }
        }
        if let Some(name) = &self.operation.canceled_by {
            progress.errors.insert(0, failure("", &format!("canceled by {name}")));
        }
        progress.stage = match progress.stage {
            _ if !progress.errors.is_empty() => Stage::Finish,
            Stage::Apps => Stage::Images,
            Stage::Images if self.order.target.is_images_only() => Stage::Finish,
            Stage::Images => Stage::Stop,
            Stage::Stop if self.order.action == ComposeAction::Down => Stage::Delete,
            Stage::Stop => Stage::Databases,
            Stage::Databases => Stage::Names,
            Stage::Names => Stage::Services,
            Stage::Services => Stage::Routes,
            Stage::Routes => Stage::Delete,
            Stage::Delete | Stage::Finish => Stage::Finish,
        };
    }

    fn is_ending(&self) -> bool {
        self.operation.canceled_by.is_some() || !self.operation.progress.errors.is_empty()
    }

    fn controller(&self) -> &'a Controller {
        &self.worker.0.controller
    }

    fn group(&self) -> Result<GroupId> {
        self.operation.group.clone().ok_or(Error::NotFound)
    }

    async fn members(&self, db: &impl GenericClient) -> Result<Members> {
        match &self.operation.group {
            Some(group) => project::members(db, group).await,
            None => Ok(Members::new()),
        }
    }

    /// The author with the current rights, which every change checks again.
    async fn caller(&self, db: &impl GenericClient) -> Result<Caller> {
        let principal = &self.operation.principal;
        principal.caller(db).await?.ok_or_else(|| {
            Error::invalid(format!("the credentials of {} are no longer valid", principal.name))
        })
    }

    fn author(&self) -> Author {
        Author::new(self.operation.report.author.clone())
    }

    fn status(&self, service: &str) -> Option<Status> {
        self.operation.progress.services.get(service).cloned()
    }

    fn set_status(&mut self, service: &str, status: Status) {
        self.operation.progress.services.insert(service.to_owned(), status);
    }

    fn fail(&mut self, service: &str, cause: &str) {
        self.note(service, format!("Failed: {cause}"));
        self.set_status(service, Status::Failed { failure: failure(service, cause), done: None });
    }

    /// Reports a change of a service.
    fn note(&mut self, service: &str, text: impl Into<String>) {
        self.add(ComposeStep {
            service: service.to_owned(),
            text: text.into(),
            ..Default::default()
        });
    }

    fn add(&mut self, step: ComposeStep) {
        let steps = &mut self.operation.report.steps;
        if steps.len() < MAX_STEPS {
            steps.push(ComposeStep { text: truncated(&step.text), ..step });
        }
    }
}

/// Waits for these, or else ends the stage.
fn wait_or_advance(ids: Vec<String>) -> Next {
    if ids.is_empty() { Next::Advance } else { Next::Wait(ids) }
}

fn failure(service: &str, cause: &str) -> Failure {
    Failure { service: service.to_owned(), cause: truncated(cause), job: None }
}

/// PostgreSQL cannot store NUL.
fn truncated(text: &str) -> String {
    text.chars().filter(|letter| *letter != '\0').take(MAX_TEXT).collect()
}
