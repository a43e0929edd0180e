//! What a kind of operation declares to the runner.

use std::time::Duration;

use controller_api::{ConsentRequired, OperationMessage, OperationStatus, Timestamp};
use futures_util::future::BoxFuture;
use kit_ids::OperationId;
use kit_pg::GenericClient;

use super::{Run, Step};
use crate::error::Result;
use crate::store::change::Change;
use crate::store::delegation::Principal;

/// The stored state of an unfinished operation.
pub(in crate::worker) trait Operation: Sized + Send + Sync {
    /// The kind's name in the log.
    const KIND: &'static str;
    /// Whether the worker keeps its claim before a retry, because the input is expensive to read again.
    const KEEPS_INPUT: bool = false;

    /// The stored name of a stage.
    type Stage: Send;
    /// What the steps share for as long as a worker has the claim. They keep nothing else in memory.
    type Input: Send + Sync;

    /// `None` if the operation has finished, or was deleted.
    fn input(
        db: &impl GenericClient,
        id: &OperationId,
    ) -> impl Future<Output = Result<Option<Self::Input>>> + Send;
    /// `None` if the operation has finished, or was deleted.
    fn load(
        db: &impl GenericClient,
        id: &OperationId,
    ) -> impl Future<Output = Result<Option<Self>>> + Send;
    fn save(
        &self,
        change: &Change<'_>,
        waits_for: &[String],
    ) -> impl Future<Output = Result<()>> + Send;

    /// The definition of the current stage.
    fn stage(&self) -> Definition<Self>;
    fn enter(&mut self, stage: Self::Stage);
    fn add(&mut self, message: OperationMessage);
    /// Why the operation will end as failed.
    fn error(&self) -> Option<String>;
    fn author(&self) -> (&Principal, &str);
    fn fields(&mut self) -> Fields<'_>;
    /// Records the consent for lack of which it fails. Only the kinds that set [`Run::consent`] need to.
    fn require(&mut self, _: ConsentRequired) {}
}

/// The stored values that only the runner changes.
pub(in crate::worker) struct Fields<'a> {
    /// How often the current step has failed.
    pub(in crate::worker) attempts: &'a mut u32,
    pub(in crate::worker) status: &'a mut OperationStatus,
    pub(in crate::worker) error: &'a mut Option<String>,
    pub(in crate::worker) finished_at: &'a mut Option<Timestamp>,
}

pub(in crate::worker) struct Definition<O: Operation> {
    pub(in crate::worker) name: &'static str,
    /// Takes one step and commits it. It can be interrupted at any point, and is then repeated.
    pub(in crate::worker) action: for<'r> fn(&'r mut Run<'_, O>) -> BoxFuture<'r, Step>,
    /// Decides what follows a failure or a cancellation with this cause, usually a stage that reverts the changes.
    pub(in crate::worker) undo: fn(&mut Run<'_, O>, &str) -> Next<O::Stage>,
    pub(in crate::worker) cancel: Cancel,
}

/// What a request to cancel does during a stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) enum Cancel {
    /// The runner interrupts the action, and calls the stage's undo.
    Undo,
    /// The action is not interrupted. It reads [`Run::canceled_by`] and stops the deployments or jobs that it has
    /// started, or it leaves the cancellation to the next stage.
    InAction,
    /// The operation continues, and says so.
    TooLate,
}

/// Defines a stage of the `Unfinished` that is in scope, by two methods of its [`Run`] and a [`Cancel`].
macro_rules! stage {
    ($action:ident, $undo:ident, $cancel:expr) => {
        $crate::worker::runner::Definition::<Unfinished> {
            name: stringify!($action),
            action: |run| Box::pin(run.$action()),
            undo: |run, cause| run.$undo(cause),
            cancel: $cancel,
        }
    };
}
pub(in crate::worker) use stage;

/// What follows a step's commit.
#[derive(Debug)]
pub(in crate::worker) enum Next<S> {
    Continue,
    Stage(S),
    /// The worker gives up its claim until one of these builds, deployments, runs or operations has finished, because
    /// they may need its slot.
    Wait(Vec<String>),
    /// The worker gives up its claim for this time.
    Poll(Duration),
    /// The operation has failed if it has an error, and is complete otherwise.
    Finish,
}

impl<S> Next<S> {
    pub(in crate::worker) fn wait(ids: impl IntoIterator<Item: ToString>) -> Self {
        Self::Wait(ids.into_iter().map(|id| id.to_string()).collect())
    }
}
