//! `flynn operation`: lists, follows and cancels operations of all kinds.

use kit_ids::OperationId;

use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::operation::{cancel, follow_any};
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
    let operations = controller.any_operations(app.as_deref()).await?;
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
    let found = controller.any_operation(id).await?;
    if json {
        return context.json(&found);
    }
    match follow_any(controller, found, context).await?.error {
        Some(error) => Err(Error::msg(error)),
        None => context.stderr("The operation is complete."),
    }
}
