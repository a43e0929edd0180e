//! Carries out operations on resources.
//!
//! | kind | stages |
//! |---|---|
//! | add, restore | provision, deploy |
//! | fork, recover | provision, copy, deploy |
//! | attach, detach | deploy |
//! | remove | deploy, deprovision, propagate |
//! | rotate | rotate, propagate |
//! | move | provision, copy, open, propagate, deprovision: see `moves` |
//!
//! If the new resource replaces a database of a compose project, `propagate` follows `deploy`.
//!
//! Every step reads the operation from the database, and stores its result in one transaction under the worker's claim.
//! A call to a provider is recorded as uncertain before it is sent, so that a worker that takes over repeats it. After a
//! failure, the stage `undo` reverts what was done. A provider's rotation or removal cannot be reverted: once one may
//! have happened, the operation only goes forward, even if its author has lost the right to start it.
//!
//! An operation that waits for a deployment gives up its claim, because the deployment needs one of the same slots.

pub(super) mod call;
mod copy;
mod deploy;
pub(super) mod edits;
mod moves;
mod password_copies;
mod propagate;
mod provider;
mod switch;
mod undo;

use std::time::Duration;

use controller_api::{App, OperationMessage, OperationStatus, Provider, Timestamp};
use kit_http::ErrorCode;
use kit_ids::{AppId, DeploymentId, OperationId};
use kit_pg::{Client, GenericClient, PgError};

use super::{Worker, finish};
use crate::apps::releases::Author;
use crate::apps::resources::operations;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;
use crate::store::operations::{Stage, Unfinished};
use crate::store::queue::Claim;
use crate::store::resources::Owned;

/// How often a stage is retried while a provider is unavailable. The pauses add up to half a minute.
pub(super) const RETRIES: u32 = 5;
/// The same where giving up would leave a change incomplete: about an hour.
pub(super) const PERSISTENT_RETRIES: u32 = 125;
const MAX_PAUSE: Duration = Duration::from_secs(30);
const MAX_MESSAGES: usize = 200;
/// Characters that are kept of a message.
const MAX_TEXT: usize = 2000;

/// Why a step did not succeed.
#[derive(Debug)]
pub(super) enum Failure {
    /// Repeating it would not help.
    Final(String),
    /// It is repeated until the stage has failed this many times.
    Temporary(String, u32),
}

type Step<T = Flow> = Result<T, Failure>;

/// Whether the worker still has the task after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    Continue,
    Stop,
}

/// What follows a step's commit.
#[derive(Debug)]
enum Next {
    Continue,
    Stage(Stage),
    /// The task is due again when one of these deployments has finished.
    Wait(Vec<DeploymentId>),
    Retry(Duration),
    /// The operation has failed if its progress has an error, and is complete otherwise.
    Finish,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Api(error) if error.code == ErrorCode::ServiceUnavailable => {
                Self::Temporary(error.message, PERSISTENT_RETRIES)
            }
            Error::Api(error) => Self::Final(error.message),
            Error::NotFound => Self::Final(
                "the app or the resource was deleted, or is no longer visible to the operation's author".to_owned(),
            ),
        }
    }
}

impl From<PgError> for Failure {
    fn from(error: PgError) -> Self {
        Error::from(error).into()
    }
}

pub(super) async fn perform(worker: &Worker, claim: &Claim, id: &OperationId) -> Result<()> {
    while let Some(mut run) = Run::load(worker, claim, id).await? {
        let flow = match Box::pin(run.step()).await {
            Ok(flow) => flow,
            // What the failed step has not committed is discarded.
            Err(failure) => match Run::load(worker, claim, id).await? {
                Some(mut run) => run.record(failure).await?,
                None => break,
            },
        };
        if flow == Flow::Stop {
            return Ok(());
        }
    }
    finish::abandon(claim, &mut worker.client().await?).await.map(drop)
}

/// One step of an operation.
struct Run<'a> {
    worker: &'a Worker,
    claim: &'a Claim,
    operation: Unfinished,
}

impl<'a> Run<'a> {
    /// None if the operation has finished, or was deleted with its app.
    async fn load(worker: &'a Worker, claim: &'a Claim, id: &OperationId) -> Result<Option<Self>> {
        let operation = store::operations::unfinished(&worker.client().await?, id).await?;
        Ok(operation.map(|operation| Self { worker, claim, operation }))
    }

    async fn step(&mut self) -> Step {
        if self.is_move() {
            return Box::pin(self.move_step()).await;
        }
        match self.operation.progress.stage {
            Stage::Provision => self.provision().await,
            Stage::Copy => self.copy().await,
            Stage::Deploy => self.deploy().await,
            Stage::Deprovision => self.deprovision().await,
            Stage::Rotate => self.rotate().await,
            Stage::Propagate => self.propagate().await,
            Stage::Undo => self.undo().await,
            Stage::Open => Err(Error::NotFound.into()),
        }
    }

    /// Schedules a retry, or gives up the stage.
    async fn record(&mut self, failure: Failure) -> Result<Flow> {
        let attempts = self.operation.progress.attempts;
        let cause = match failure {
            Failure::Temporary(cause, retries) if attempts < retries => {
                if attempts == 0 {
                    self.note(format!("Retrying: {cause}"));
                }
                self.operation.progress.attempts += 1;
                let pause = Duration::from_secs(1 << attempts.min(8)).min(MAX_PAUSE);
                return self.save(Next::Retry(pause)).await;
            }
            Failure::Temporary(cause, _) | Failure::Final(cause) => cause,
        };
        tracing::warn!(operation = %self.operation.report.id, cause, "a step of an operation failed");
        let mut client = self.worker.client().await?;
        let change = self.begin(&mut client).await?;
        let next = self.give_up(&change, cause).await?;
        self.commit(change, next).await
    }

    /// Begins a transaction that fails if another worker has taken over.
    async fn begin<'c>(&self, client: &'c mut Client) -> Result<Change<'c>> {
        let change = Change::begin(client).await?;
        self.claim.lock(&change).await?;
        Ok(change)
    }

    async fn commit(&mut self, change: Change<'_>, next: Next) -> Result<Flow> {
        let Unfinished { report, progress, .. } = &mut self.operation;
        let (mut waits_for, mut flow) = (Vec::new(), Flow::Stop);
        match next {
            Next::Continue => flow = Flow::Continue,
            Next::Stage(stage) => {
                (progress.stage, progress.attempts, flow) = (stage, 0, Flow::Continue);
                (progress.is_uncertain, progress.deployment) = (false, None);
            }
            Next::Wait(deployments) => {
                waits_for = deployments;
                self.claim.postpone(&change, Duration::ZERO).await?;
            }
            Next::Retry(pause) => self.claim.postpone(&change, pause).await?,
            Next::Finish => {
                report.error = progress.error.as_deref().map(truncated);
                let has_failed = report.error.is_some();
                report.status =
                    if has_failed { OperationStatus::Failed } else { OperationStatus::Complete };
                report.finished_at = Some(Timestamp(chrono::Utc::now()));
                self.claim.finish(&change).await?;
            }
        }
        store::operations::save(&change, &self.operation, &waits_for).await?;
        change.commit().await?;
        Ok(flow)
    }

    /// Commits a step that changes only the operation.
    async fn save(&mut self, next: Next) -> Result<Flow> {
        let mut client = self.worker.client().await?;
        let change = self.begin(&mut client).await?;
        self.commit(change, next).await
    }

    /// Repeats the checks of the request with the author's current rights.
    async fn authorize(&self, db: &impl GenericClient) -> Result<(Caller, App)> {
        let Unfinished { principal, request, report, .. } = &self.operation;
        let caller = principal.caller(db).await?.ok_or_else(|| {
            Error::invalid(format!("the credentials of {} are no longer valid", principal.name))
        })?;
        let app = store::apps::find(db, report.app.as_str()).await?;
        // A restored resource is no longer a removed one.
        let mut request = request.clone();
        request.removed.take_if(|_| report.resource.is_some());
        operations::check(db, &caller, &app, &self.provider(db).await?, &request).await?;
        Ok((caller, app))
    }

    async fn provider(&self, db: &impl GenericClient) -> Result<Provider> {
        store::providers::find(db, &self.operation.report.provider).await
    }

    /// The resource that the operation changes or has created.
    async fn resource(&self, db: &impl GenericClient) -> Result<Owned> {
        let id = self.operation.report.resource.as_ref().ok_or(Error::NotFound)?;
        store::resources::find(db, id).await
    }

    fn author(&self) -> Author {
        Author::new(self.operation.report.author.clone())
    }

    fn note(&mut self, text: impl AsRef<str>) {
        self.add(message(text, false, None));
    }

    fn warn(&mut self, text: impl AsRef<str>) {
        self.add(message(text, true, None));
    }

    fn add(&mut self, message: OperationMessage) {
        add_message(&mut self.operation.report.messages, message);
    }
}

/// A repeated step adds nothing twice.
pub(super) fn add_message(messages: &mut Vec<OperationMessage>, mut new: OperationMessage) {
    if messages.len() + 1 == MAX_MESSAGES {
        new = message("Further messages are omitted.", true, None);
    }
    if messages.len() < MAX_MESSAGES && !messages.contains(&new) {
        messages.push(new);
    }
}

pub(super) fn message(
    text: impl AsRef<str>,
    is_warning: bool,
    app: Option<&AppId>,
) -> OperationMessage {
    OperationMessage { text: truncated(text.as_ref()), is_warning, app: app.cloned() }
}

/// A provider's text may have any length, and PostgreSQL cannot store NUL.
fn truncated(text: &str) -> String {
    text.chars().filter(|letter| *letter != '\0').take(MAX_TEXT).collect()
}
