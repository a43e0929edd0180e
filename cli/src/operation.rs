//! Follows operations of all kinds. The controller runs them, so they continue when this process exits.

use compose_client::Output;
use controller_api::Followed;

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

impl Output for &Screen<'_, '_> {
    async fn line(&mut self, text: &str) {
        // A closed stderr is no reason to stop following, since the exit status still matters.
        drop(self.stderr(text));
    }
}
