//! `flynn operation`: lists, follows and cancels operations of all kinds.

use controller_api::{AnyOperation, ClientError, OperationStatus};
use kit_ids::OperationId;

use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::operation;
use crate::render::age;

/// List, follow and cancel operations on databases, restores, and changes of compose projects
///
/// The list has the running and the latest operations that you can see, or with -a those of one app.
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    /// An operation to follow. Prints its messages until it has finished, and fails unless it is complete
    #[arg(value_name = "id")]
    id: Option<OperationId>,
    /// Print JSON. For an operation, print its current state instead of following it
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Cancel an operation, and wait until it has stopped. Fails if it was too late
    Cancel {
        /// The operation's ID
        #[arg(value_name = "id")]
        id: OperationId,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    match (args.action, args.id) {
        (None, None) => list(&controller, args.json, context).await,
        (None, Some(id)) => show(&controller, &id, args.json, context).await,
        (Some(Action::Cancel { id }), None) => cancel(&controller, &id, args.json, context).await,
        (Some(_), Some(id)) => {
            Err(Error::msg(format!("unexpected argument \"{id}\" before the command")))
        }
    }
}

async fn list(controller: &Controller, json: bool, context: &mut Context<'_>) -> Result<()> {
    let app = if context.names_app { Some(context.target()?.app?) } else { None };
    let operations = controller.any_operations(app.as_deref()).await.map_err(failed)?;
    let header = ["ID", "TARGET", "ACTION", "STATUS", "STAGE", "STARTED", "AUTHOR"];
    context.list(json, operations, header, |operation| {
        [
            operation.id.to_string(),
            operation.target().to_owned(),
            operation.action.clone(),
            operation.state().to_owned(),
            operation.stage.unwrap_or_else(|| "-".to_owned()),
            age(operation.created_at),
            operation.author,
        ]
    })
}

async fn show(
    controller: &Controller,
    id: &OperationId,
    json: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let found = controller.any_operation(id).await.map_err(failed)?;
    if json {
        return context.json(&found);
    }
    match follow(controller, found, context).await?.error {
        Some(error) => Err(Error::msg(error)),
        None => context.stderr("The operation is complete."),
    }
}

async fn cancel(
    controller: &Controller,
    id: &OperationId,
    json: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let requested = controller.cancel_operation(id).await.map_err(failed)?;
    let name = format!("the operation on {} ({})", requested.target(), requested.action);
    context.stderr(format!("Requested to cancel {name}."))?;
    let finished = follow(controller, requested, context).await?;
    if json {
        context.json(&finished)?;
    }
    let error = finished.error.as_deref().unwrap_or_default();
    if finished.status == OperationStatus::Complete {
        return Err(Error::msg("it was too late to cancel the operation, and it is complete"));
    }
    if !finished.is_canceled() {
        return Err(Error::msg(format!("the operation was not canceled, but has failed: {error}")));
    }
    // The first line only names who has canceled it.
    error.lines().skip(1).try_for_each(|line| context.stderr(line))?;
    let rest = if finished.kind == "compose" { " Its finished steps remain." } else { "" };
    context.stderr(format!("Canceled {name}.{rest}"))
}

async fn follow(
    controller: &Controller,
    found: AnyOperation,
    context: &mut Context<'_>,
) -> Result<AnyOperation> {
    let app = found.app.clone();
    operation::follow(controller, found, app.as_deref(), context).await
}

fn failed(error: ClientError) -> Error {
    let is_older = error.is_not_found() && error.api().is_none();
    let error = Error::requiring("`flynn operation`", error);
    if !is_older {
        return error;
    }
    error.hint("until then, use `flynn resource operations`, `flynn backup restores` or `flynn compose wait`")
}
