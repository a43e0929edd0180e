//! Starts, follows and lists the operations on an app's resources.

use controller_api::{Operation, OperationKind, OperationRequest, OperationStatus};
use kit_ids::OperationId;

use crate::connection::Controller;
use crate::context::Context;
use crate::deploy::{failed, kept};
use crate::error::{Error, Result};
use crate::render::age;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Cancel an operation, and wait until it has stopped. Fails if it was too late
    Cancel {
        /// The operation's ID
        #[arg(value_name = "id")]
        id: OperationId,
    },
}

/// Starts an operation and prints its messages until it has finished. It may have failed: see [`result`].
pub(crate) async fn run(
    request: &OperationRequest,
    context: &mut Context<'_>,
) -> Result<Operation> {
    let (controller, app) = context.controller_and_app()?;
    let started = controller.start_operation(&app, request).await?;
    let is_long = matches!(
        request.kind,
        OperationKind::Rotate | OperationKind::Fork | OperationKind::Recover | OperationKind::Move
    );
    if is_long || request.from.is_some() {
        crate::operation::announce(context)?;
    }
    follow(&controller, &app, started, context).await
}

/// Like [`run`], but an operation that has failed is an error.
pub(crate) async fn complete(
    request: &OperationRequest,
    context: &mut Context<'_>,
) -> Result<Operation> {
    let operation = run(request, context).await?;
    result(&operation).map(|()| operation)
}

pub(crate) fn result(operation: &Operation) -> Result<()> {
    operation.error.as_ref().map_or(Ok(()), |error| Err(Error::msg(error)))
}

pub(crate) async fn follow(
    controller: &Controller,
    app: &str,
    operation: Operation,
    context: &mut Context<'_>,
) -> Result<Operation> {
    let operation = crate::operation::follow(controller, operation, Some(app), context).await?;
    if operation.status == OperationStatus::Failed && operation.release.is_some() {
        failed::show(controller, app, (operation.release.as_ref(), ""), context).await?;
    }
    if let (OperationStatus::Complete, Some(id)) = (operation.status, &operation.deployment) {
        let deployment = crate::connection::optional(controller.deployment(id).await)?;
        if let Some(next) = deployment.and_then(|deployment| deployment.next_deployment) {
            kept::follow(controller, app, &next, context).await?;
        }
    }
    Ok(operation)
}

/// Prints a sentence about a complete operation, with the ID of its release for scripts.
pub(crate) fn report(
    operation: &Operation,
    verb: &str,
    before_release: &str,
    context: &mut Context<'_>,
) -> Result<()> {
    let resource = operation.resource.as_ref().map_or("", |id| id.as_str());
    match &operation.release {
        _ if context.is_terminal() => {
            context.stderr(format!("{verb} {} resource {resource}.", operation.provider))
        }
        Some(release) => {
            context.stderr(format!("{verb} resource {resource}{before_release} {release}."))
        }
        None => context.stderr(format!("{verb} resource {resource}.")),
    }
}

/// `flynn resource operations`
pub(crate) async fn list(
    id: Option<OperationId>,
    json: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    if let Some(id) = id {
        let operation = controller.operation(&app, &id).await?;
        if json {
            return context.json(&operation);
        }
        result(&follow(&controller, &app, operation, context).await?)?;
        return context.stderr("The operation is complete.");
    }
    let operations = controller.operations(&app).await?;
    let header = ["ID", "KIND", "PROVIDER", "STATUS", "STARTED", "AUTHOR", "ERROR"];
    context.list(json, operations, header, |operation| {
        let undo = if operation.undo { "-undo" } else { "" };
        let dry_run = if operation.dry_run { "-dry-run" } else { "" };
        [
            operation.id.to_string(),
            format!("{}{undo}{dry_run}", operation.kind),
            operation.provider,
            operation.status.to_string(),
            age(operation.created_at),
            operation.author,
            operation.error.unwrap_or_default().lines().next().unwrap_or_default().to_owned(),
        ]
    })
}
