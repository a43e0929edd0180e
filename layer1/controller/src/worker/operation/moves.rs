//! The stages of a move between database servers (ADR 64 and 73).
//!
//! At most one copy accepts the app's writes. The target has a password that only the operation knows, until the
//! resource's record names it. The source is locked before the copy that counts, and unlocked only by `abort`, which
//! cannot follow the switch. An interrupted copy starts again with an empty target, and its end is the same commit as
//! the switch.
//!
//! A worker that has lost its claim may still send requests, so a stage calls `fence` before it changes a copy.

mod abort;
mod changes;
mod copy;
mod pause;
mod plan;
mod side;
mod switch;
mod undo;

use controller_api::{App, OperationKind, Resource};

use self::side::Side;
use super::{Cancel, Definition, Failure, Run, Step, Unfinished};
use crate::apps::resources::moves;
use crate::apps::resources::servers::{self, Placement};
use crate::error::{Error, Result};
use crate::store::operations::{Move, Stage};
use crate::worker::runner::stage;

/// How many causes of a failure are named.
const MAX_CAUSES: usize = 10;

/// After the switch, which ends the stage `copy`, a move only goes forward.
pub(super) fn definition(operation: &Unfinished) -> Definition<Unfinished> {
    let is_undo = operation.request.undo;
    match operation.progress.stage {
        Stage::Provision if is_undo => stage!(plan_undo, start_undo, Cancel::Undo),
        // A move has neither of the last two.
        Stage::Provision | Stage::Deploy | Stage::Rotate => {
            stage!(plan_move, start_undo, Cancel::Undo)
        }
        Stage::Rehearse => stage!(rehearse, end_rehearsal, Cancel::Undo),
        Stage::Copy if is_undo => stage!(reopen_and_switch, start_undo, Cancel::Undo),
        Stage::Copy => stage!(copy_and_switch, start_undo, Cancel::Undo),
        Stage::Open => stage!(open_target, leave_target_locked, Cancel::TooLate),
        Stage::Propagate => stage!(propagate, leave_apps, Cancel::TooLate),
        Stage::Deprovision => stage!(retire_source, leave_source, Cancel::TooLate),
        Stage::Undo => stage!(abort_move, end_abort, Cancel::TooLate),
    }
}

impl Run<'_> {
    pub(super) fn is_move(&self) -> bool {
        self.operation.report.kind == OperationKind::Move
    }

    fn plan(&self) -> Result<Move> {
        self.operation.progress.moving.clone().ok_or(Error::NotFound)
    }

    async fn current(&self) -> Result<Resource> {
        Ok(self.resource(&self.worker.client().await?).await?.resource)
    }

    /// A server that a move creates has the move's ID in its name, so no crash can lose track of it.
    fn has_created(&self, server: &App) -> bool {
        server.name.ends_with(self.operation.report.id.as_str())
    }

    /// Checks the author's rights. Returns the source, the target with the operation's password, and its server.
    async fn sides(&self) -> Result<(Side, Side, Placement)> {
        let plan = self.plan()?;
        let client = self.worker.client().await?;
        self.authorize(&client).await?;
        let provider = self.provider(&client).await?;
        let mut resource = self.resource(&client).await?.resource;
        let to = servers::named(&client, plan.target.as_deref()).await?;
        drop(client);
        // A restored cluster has not started a server without databases.
        servers::start(self.worker, &provider, &to).await?;
        let source = self.side(plan.source.as_deref(), &resource).await?;
        let (engine, _) = moves::engine(&provider.name)?;
        resource.env.insert(engine.password_variable.to_owned(), plan.password);
        let target = self.side(plan.target.as_deref(), &resource).await?;
        Ok((source, target, to))
    }
}

fn refuse_any(what: &str, causes: &[String]) -> Step<()> {
    if causes.is_empty() {
        return Ok(());
    }
    let mut text = format!("{what}: {}", causes[..causes.len().min(MAX_CAUSES)].join("; "));
    if causes.len() > MAX_CAUSES {
        text += &format!("; and {} more", causes.len() - MAX_CAUSES);
    }
    Err(Failure::Final(text))
}

fn server_title(name: Option<&str>) -> String {
    name.map_or_else(|| "the shared server".to_owned(), |name| format!("server {name}"))
}
