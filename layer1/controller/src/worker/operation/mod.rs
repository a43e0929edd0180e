//! Carries out operations on resources.
//!
//! | kind | stages |
//! |---|---|
//! | add, restore | provision, deploy |
//! | restore from a URL | provision, copy: see `source` |
//! | fork, recover | provision, copy, deploy |
//! | attach, detach | deploy |
//! | remove | deploy, deprovision, propagate |
//! | rotate | rotate, propagate |
//! | move | provision, rehearse, copy, open, propagate, deprovision: see `moves` |
//!
//! If the new resource replaces a database of a compose project, `propagate` follows `deploy`.
//!
//! A call to a provider is recorded as uncertain before it is sent, so that a worker that takes over repeats it. After a
//! failure, the stage `undo` reverts what was done. A provider's rotation or removal cannot be reverted: once one may
//! have happened, the operation only goes forward, even if its author has lost the right to start it.

pub(super) mod call;
mod copy;
mod deploy;
pub(super) mod edits;
mod moves;
mod password_copies;
mod propagate;
mod provider;
mod source;
mod switch;
mod undo;

use controller_api::{App, ConsentRequired, OperationKind, OperationMessage, Provider};
use kit_ids::OperationId;
use kit_pg::GenericClient;

pub(super) use self::deploy::{Rollout, rollout};
use super::runner::{
    self, Cancel, Definition, Failure, Fields, Flow, Operation, PERSISTENT_RETRIES, RETRIES, Step,
    message, stage, truncated,
};
use crate::apps::resources::operations;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;
use crate::store::delegation::Principal;
use crate::store::operations::Stage;
pub(super) use crate::store::operations::Unfinished;
use crate::store::resources::Owned;

type Run<'a> = runner::Run<'a, Unfinished>;
type Next = runner::Next<Stage>;

impl Operation for Unfinished {
    const KIND: &'static str = "resource";
    type Stage = Stage;
    type Input = ();

    fn stage(&self) -> Definition<Self> {
        let progress = &self.progress;
        if self.report.kind == OperationKind::Move {
            return moves::definition(self);
        }
        if self.request.from.is_some() {
            return source::definition(self);
        }
        let until_called = if progress.is_uncertain { Cancel::TooLate } else { Cancel::Undo };
        match progress.stage {
            // Only the response says what there is to remove.
            Stage::Provision if progress.is_uncertain => {
                stage!(provision, abandon_request, Cancel::InAction)
            }
            Stage::Provision => stage!(provision, abandon_request, Cancel::Undo),
            // Only a move has the stage `rehearse`.
            Stage::Rehearse | Stage::Copy => stage!(copy, start_undo, Cancel::Undo),
            Stage::Deploy if progress.deployment.is_none() => {
                stage!(deploy, start_undo, Cancel::Undo)
            }
            Stage::Deploy => stage!(deploy, start_undo, Cancel::InAction),
            Stage::Deprovision => stage!(deprovision, keep_resource, until_called),
            Stage::Rotate => stage!(rotate, end_incomplete, until_called),
            // Only a move has the stage `open`.
            Stage::Open | Stage::Propagate => stage!(propagate, end_incomplete, Cancel::TooLate),
            Stage::Undo => stage!(undo, end_undo, Cancel::TooLate),
        }
    }

    fn enter(&mut self, stage: Stage) {
        self.progress.stage = stage;
        self.progress.is_uncertain = false;
        self.progress.deployment = None;
        self.report.progress = None;
    }

    async fn input(_: &impl GenericClient, _: &OperationId) -> Result<Option<()>> {
        Ok(Some(()))
    }

    async fn load(db: &impl GenericClient, id: &OperationId) -> Result<Option<Self>> {
        store::operations::unfinished(db, id).await
    }

    async fn save(&self, change: &Change<'_>, waits_for: &[String]) -> Result<()> {
        store::operations::save(change, self, waits_for).await
    }

    fn add(&mut self, message: OperationMessage) {
        runner::add_message(&mut self.report.messages, message);
    }

    fn error(&self) -> Option<String> {
        self.progress.error.as_deref().map(truncated)
    }

    fn author(&self) -> (&Principal, &str) {
        (&self.principal, &self.report.author)
    }

    fn require(&mut self, consent: ConsentRequired) {
        self.report.consent = Some(consent);
    }

    fn fields(&mut self) -> Fields<'_> {
        let Self { report, progress, .. } = self;
        Fields {
            attempts: &mut progress.attempts,
            status: &mut report.status,
            error: &mut report.error,
            finished_at: &mut report.finished_at,
        }
    }
}

impl Run<'_> {
    /// Repeats the checks of the request with the author's current rights.
    async fn authorize(&self, db: &impl GenericClient) -> Result<(Caller, App)> {
        let Unfinished { request, report, .. } = &self.operation;
        let caller = self.caller(db).await?;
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
}
