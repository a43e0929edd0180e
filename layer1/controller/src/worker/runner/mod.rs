//! Runs operations of all kinds (ADR 70): it repeats failed steps, handles cancellations, and records the result.
//!
//! An operation is a sequence of stages, and a stage is one or more steps. Every step reads the operation from the
//! database, and stores its result in one transaction under the worker's claim. What a step has not committed is
//! discarded when it fails, when it is interrupted by a cancellation, or when its worker is killed. In all three cases
//! the stored state alone decides what follows, so a step that is safe to kill is also safe to cancel.

mod failure;
mod messages;
mod stage;

use std::time::Duration;

use controller_api::{ConsentRequired, OperationMessage, OperationStatus, Timestamp};
use kit_ids::OperationId;
use kit_pg::{Client, GenericClient};
use tracing::Instrument as _;

pub(super) use self::failure::{Failure, PATIENT_RETRIES, PERSISTENT_RETRIES, RETRIES, pause};
pub(super) use self::messages::{add_message, message, truncated, warning};
pub(super) use self::stage::{Cancel, Definition, Fields, Next, Operation, stage};
use super::Worker;
use crate::apps::releases::Author;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store::change::Change;
use crate::store::queue::Claim;
use crate::store::{self, cancellations};

/// How often a running step checks for a cancellation.
const CANCEL_INTERVAL: Duration = Duration::from_millis(500);
const TOO_LATE: &str = "The operation could not be canceled, because it had passed the point at which it can be undone.";

pub(super) type Step<T = Flow> = Result<T, Failure>;

/// Whether the worker still has the task after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flow {
    Continue,
    Stop,
}

/// One step of an operation.
pub(super) struct Run<'a, O: Operation> {
    pub(super) worker: &'a Worker,
    pub(super) input: &'a O::Input,
    pub(super) operation: O,
    pub(super) canceled_by: Option<String>,
    /// What the step is changing. If the step fails, the stage's undo still sees it.
    pub(super) subject: String,
    /// The consent for lack of which the step was refused. The step sets it only together with that failure.
    pub(super) consent: Option<ConsentRequired>,
    claim: &'a Claim,
    id: &'a OperationId,
}

pub(super) async fn perform<O: Operation>(
    worker: &Worker,
    claim: &Claim,
    id: &OperationId,
) -> Result<()> {
    let input = O::input(&worker.client().await?, id).await?;
    let mut has_succeeded = false;
    while let Some(input) = &input {
        let client = worker.client().await?;
        let Some(operation) = O::load(&client, id).await? else { break };
        let canceled_by = cancellations::requester(&client, id).await?;
        drop(client);
        let mut run = Run {
            worker,
            input,
            operation,
            canceled_by,
            subject: String::new(),
            consent: None,
            claim,
            id,
        };
        if has_succeeded {
            *run.operation.fields().attempts = 0;
        }
        let stage = run.operation.stage().name;
        let attempts = *run.operation.fields().attempts;
        let span = tracing::info_span!("operation", kind = O::KIND, %id, stage);
        let result = run.step().instrument(span.clone()).await;
        has_succeeded = matches!(result, Some(Ok(_)));
        let flow = match result {
            Some(Ok(flow)) => flow,
            ended => {
                run.recover(stage, attempts, ended.and_then(Result::err)).instrument(span).await?
            }
        };
        if flow == Flow::Stop {
            return Ok(());
        }
    }
    super::finish::abandon(claim, &mut worker.client().await?).await.map(drop)
}

impl<'a, O: Operation> Run<'a, O> {
    /// `None` if the step was canceled.
    async fn step(&mut self) -> Option<Step> {
        match self.is_held().await {
            Ok(false) => {}
            Ok(true) => {
                return Some(
                    self.save(Next::Poll(failure::MAX_PAUSE)).await.map_err(Failure::from),
                );
            }
            Err(error) => return Some(Err(error.into())),
        }
        let Definition { action, cancel, .. } = self.operation.stage();
        match cancel {
            _ if self.canceled_by.is_none() => {}
            Cancel::Undo => return None,
            Cancel::TooLate if self.operation.error().is_none() => self.warn(TOO_LATE),
            Cancel::TooLate | Cancel::InAction => {}
        }
        // What a stage declares can change with each commit of its step.
        let canceled = cancellation::<O>(self.worker, self.id);
        tokio::select! {
            result = action(self) => Some(result),
            () = canceled => None,
        }
    }

    /// A restored cluster changes nothing until its hold is released.
    async fn is_held(&self) -> Result<bool> {
        store::hold::is_held(&self.worker.client().await?).await
    }

    /// Continues from the stored state after a step of `stage` has failed, or was canceled.
    async fn recover(
        &mut self,
        stage: &str,
        attempts: u32,
        failure: Option<Failure>,
    ) -> Result<Flow> {
        let mut client = self.worker.client().await?;
        // The claim's lock waits for a commit of the step that is still on its way.
        let change = self.begin(&mut client).await?;
        let Some(stored) = O::load(change.tx(), self.id).await? else { return Ok(Flow::Continue) };
        self.operation = stored;
        self.canceled_by = cancellations::requester(change.tx(), self.id).await?;
        let Definition { name, undo, cancel, .. } = self.operation.stage();
        let cause = match (failure, self.canceled_by.as_ref().filter(|_| cancel == Cancel::Undo)) {
            // The step's commit has succeeded after all.
            _ if name != stage => return Ok(Flow::Continue),
            (Some(Failure::Final(cause)), _) => cause,
            (_, Some(user)) => cancellations::cause(user),
            (None, None) => return Ok(Flow::Continue),
            (Some(Failure::Temporary(cause, retries)), None) if attempts >= retries => cause,
            (Some(Failure::Temporary(cause, _)), None) => {
                if attempts == 0 {
                    self.note(format!("Retrying: {cause}"));
                }
                *self.operation.fields().attempts = attempts + 1;
                let pause = failure::pause(attempts);
                if !O::KEEPS_INPUT {
                    self.claim.postpone(&change, pause).await?;
                }
                self.commit(change, Next::Continue).await?;
                drop(client);
                if !O::KEEPS_INPUT {
                    return Ok(Flow::Stop);
                }
                let _ = tokio::time::timeout(pause, cancellation::<O>(self.worker, self.id)).await;
                return Ok(Flow::Continue);
            }
        };
        tracing::warn!(cause, subject = self.subject, "giving up a stage of an operation");
        *self.operation.fields().attempts = 0;
        if cancel == Cancel::TooLate {
            self.fail_cancellation();
        }
        if let Some(consent) = self.consent.take() {
            self.operation.require(consent);
        }
        let next = undo(self, &truncated(&cause));
        self.commit(change, next).await
    }

    /// If the operation is being undone after a cancellation, it ends as a failure instead, because some changes stay.
    pub(super) fn fail_cancellation(&mut self) {
        if let Some(user) = self.operation.error().as_deref().and_then(cancellations::requester_in)
        {
            let error = format!("the changes could not be undone after the cancellation by {user}");
            *self.operation.fields().error = Some(error);
        }
    }

    /// Begins a transaction that fails if another worker has taken over.
    pub(super) async fn begin<'c>(&self, client: &'c mut Client) -> Result<Change<'c>> {
        let change = Change::begin(client).await?;
        self.claim.lock(&change).await?;
        Ok(change)
    }

    pub(super) async fn commit(
        &mut self,
        change: Change<'_>,
        next: Next<O::Stage>,
    ) -> Result<Flow> {
        let mut waits_for = Vec::new();
        let mut flow = Flow::Stop;
        if !matches!(next, Next::Continue) {
            *self.operation.fields().attempts = 0;
        }
        let is_newly_canceled = !matches!(next, Next::Continue | Next::Stage(_))
            && self.canceled_by.is_none()
            && cancellations::requester(change.tx(), self.id).await?.is_some();
        match next {
            Next::Continue => flow = Flow::Continue,
            Next::Wait(_) | Next::Poll(_) if is_newly_canceled => flow = Flow::Continue,
            Next::Stage(stage) => {
                self.operation.enter(stage);
                flow = Flow::Continue;
            }
            Next::Wait(ids) => {
                waits_for = ids;
                self.claim.postpone(&change, Duration::ZERO).await?;
            }
            Next::Poll(pause) => self.claim.postpone(&change, pause).await?,
            Next::Finish => {
                self.record_result(is_newly_canceled || self.canceled_by.is_some());
                self.claim.finish(&change).await?;
            }
        }
        self.operation.save(&change, &waits_for).await?;
        change.commit().await?;
        Ok(flow)
    }

    /// Commits a step that changes only the operation.
    pub(super) async fn save(&mut self, next: Next<O::Stage>) -> Result<Flow> {
        let mut client = self.worker.client().await?;
        let change = self.begin(&mut client).await?;
        self.commit(change, next).await
    }

    fn record_result(&mut self, is_canceled: bool) {
        let error = self.operation.fields().error.clone().or_else(|| self.operation.error());
        if is_canceled && error.is_none() {
            self.warn(TOO_LATE);
        }
        let fields = self.operation.fields();
        *fields.status =
            if error.is_some() { OperationStatus::Failed } else { OperationStatus::Complete };
        *fields.error = error;
        *fields.finished_at = Some(Timestamp(chrono::Utc::now()));
    }

    /// The operation's author with the current rights, which every change checks again.
    pub(super) async fn caller(&self, db: &impl GenericClient) -> Result<Caller> {
        let (principal, _) = self.operation.author();
        principal.caller(db).await?.ok_or_else(|| {
            Error::invalid(format!("the credentials of {} are no longer valid", principal.name))
        })
    }

    pub(super) fn author(&self) -> Author {
        Author::new(self.operation.author().1.to_owned())
    }

    pub(super) fn controller(&self) -> &'a Controller {
        &self.worker.0.controller
    }

    pub(super) fn note(&mut self, text: impl AsRef<str>) {
        self.add(message(text, false, None));
    }

    pub(super) fn warn(&mut self, text: impl AsRef<str>) {
        self.add(warning(text));
    }

    pub(super) fn add(&mut self, message: OperationMessage) {
        self.operation.add(message);
    }

    pub(super) fn add_all(&mut self, messages: impl IntoIterator<Item = OperationMessage>) {
        messages.into_iter().for_each(|message| self.add(message));
    }
}

/// Returns when the operation is canceled while its stored stage can be undone.
async fn cancellation<O: Operation>(worker: &Worker, id: &OperationId) {
    loop {
        tokio::time::sleep(CANCEL_INTERVAL).await;
        let check = async {
            let client = worker.client().await?;
            let is_canceled = cancellations::requester(&client, id).await?.is_some()
                && O::load(&client, id).await?.is_some_and(|it| it.stage().cancel == Cancel::Undo);
            Ok::<_, Error>(is_canceled)
        };
        // The step reports an unavailable database itself.
        if check.await.unwrap_or(false) {
            return;
        }
    }
}
