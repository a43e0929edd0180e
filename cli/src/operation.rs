//! Follows operations of all kinds. The controller runs them, so they continue when this process exits.

use compose_client::Output;
use controller_api::{AnyOperation, Followed, OperationStatus};
use kit_ids::OperationId;

use crate::attached::unless_interrupted;
use crate::connection::Controller;
use crate::context::Context;
use crate::deploy::progress::Screen;
use crate::error::{Error, Result};

/// The commands for an operation that nobody is following.
pub(crate) fn hint(operation: &impl Followed) -> String {
    let id = operation.id();
    format!("follow it with `flynn operation {id}`, or stop it with `flynn operation cancel {id}`")
}

/// Tells a person who waits for a long operation that Ctrl-C is safe.
pub(crate) fn announce(context: &mut Context<'_>) -> Result<()> {
    if !context.is_terminal() {
        return Ok(());
    }
    context.stderr("This continues if you interrupt it; `flynn operation` shows or cancels it.")
}

/// Prints an operation's messages to stderr, and returns it when it has completed or failed. A terminal also shows the
/// deployments of `app`.
pub(crate) async fn follow<T: Followed>(
    controller: &Controller,
    operation: T,
    app: Option<&str>,
    context: &mut Context<'_>,
) -> Result<T> {
    let hint = hint(&operation);
    let message = format!("the operation continues\nhint: {hint}");
    let screen = Screen::new(context);
    let work = Box::pin(async {
        let followed = compose_client::follow(controller, operation, &mut &screen).await;
        followed
            .map_err(|error| Error::from(error).hint(format!("the operation continues: {hint}")))
    });
    match app {
        Some(app) => unless_interrupted(&message, screen.show_during(controller, app, work)).await,
        None => unless_interrupted(&message, work).await,
    }
}

/// Requests a cancellation and waits for its effect. Fails if it came too late.
pub(crate) async fn cancel(
    controller: &Controller,
    id: &OperationId,
    json: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let requested = controller.cancel_operation(id).await?;
    let name = format!("the operation on {} ({})", requested.target(), requested.action);
    context.stderr(format!("Requested to cancel {name}."))?;
    let finished = follow_any(controller, requested, context).await?;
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

pub(crate) async fn follow_any(
    controller: &Controller,
    found: AnyOperation,
    context: &mut Context<'_>,
) -> Result<AnyOperation> {
    let app = found.app.clone();
    follow(controller, found, app.as_deref(), context).await
}

impl Output for &Screen<'_, '_> {
    async fn line(&mut self, text: &str) {
        // A closed stderr is no reason to stop following, since the exit status still matters.
        drop(self.stderr(text));
    }

    fn status(&mut self, text: Option<String>) {
        self.set_operation_status(text);
    }
}
