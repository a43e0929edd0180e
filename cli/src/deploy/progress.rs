//! Shows on a terminal how far the app's running deployment is and what it waits for, whatever a command is awaiting.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use controller_api::{ClientError, Deployment, DeploymentStatus};
use tokio::time::Instant;

use crate::connection::Controller;
use crate::context::Context;
use crate::error::Result;
use crate::progress;

const INTERVAL: Duration = Duration::from_secs(1);

/// Standard error with a status line, which is erased before each message and at the end.
pub(crate) struct Screen<'a, 'b> {
    context: RefCell<&'a mut Context<'b>>,
    has_status: Cell<bool>,
    /// How far the followed operation is. It is shown while no deployment is running.
    operation: RefCell<Option<String>>,
}

impl<'a, 'b> Screen<'a, 'b> {
    pub(crate) fn new(context: &'a mut Context<'b>) -> Self {
        Self {
            context: RefCell::new(context),
            has_status: Cell::new(false),
            operation: RefCell::default(),
        }
    }

    pub(crate) fn set_operation_status(&self, text: Option<String>) {
        self.operation.replace(text);
    }

    pub(crate) fn stderr(&self, line: impl Display) -> Result<()> {
        self.erase();
        self.context.borrow_mut().stderr(line)
    }

    /// Shows the progress until `work` is done. That must print through this screen.
    pub(crate) fn show_during<T>(
        &self,
        controller: &Controller,
        app: &str,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = T> {
        // Otherwise every command's future would hold several copies of it.
        let work = Box::pin(work);
        async move {
            if !self.context.borrow().is_terminal() {
                return work.await;
            }
            tokio::select! {
                result = work => result,
                never = Box::pin(self.watch(controller, app)) => match never {},
            }
        }
    }

    async fn watch(&self, controller: &Controller, app: &str) -> std::convert::Infallible {
        let started = Instant::now();
        let mut watched = None;
        let mut causes = BTreeSet::new();
        loop {
            tokio::time::sleep(INTERVAL).await;
            // The work reports a controller that stays unavailable.
            let Ok(Some(status)) = poll(controller, app, &mut watched).await else {
                match self.operation.borrow().as_deref().filter(|_| progress::can_overwrite()) {
                    Some(text) => {
                        progress::print(text);
                        self.has_status.set(true);
                    }
                    None => self.erase(),
                }
                continue;
            };
            if let Some(cause) = status.cause.filter(|cause| causes.insert(cause.clone())) {
                drop(self.stderr(cause));
            }
            if progress::can_overwrite() {
                progress::print(&format!("{} ({} s)", status.text, started.elapsed().as_secs()));
                self.has_status.set(true);
            }
        }
    }

    fn erase(&self) {
        if self.has_status.take() {
            progress::print("");
        }
    }
}

impl Drop for Screen<'_, '_> {
    fn drop(&mut self) {
        self.erase();
    }
}

struct Status {
    text: String,
    cause: Option<String>,
}

/// The status of the app's running deployment. `watched` is that deployment and its release's name, once known.
async fn poll(
    controller: &Controller,
    app: &str,
    watched: &mut Option<(Deployment, String)>,
) -> Result<Option<Status>, ClientError> {
    if watched.is_none()
        && let Some(running) = controller.running_deployment(app).await?
        && let Some(release) = &running.new_release
    {
        let label = controller.release(release).await?.label();
        *watched = Some((running, label));
    }
    let Some((Deployment { id: Some(id), .. }, label)) = watched.clone() else { return Ok(None) };
    let deployment = controller.deployment(&id).await?;
    let event = controller.last_deployment_event(app, &id).await?.unwrap_or_default();
    if deployment.finished_at.is_some() || event.status == Some(DeploymentStatus::Failed) {
        *watched = None;
        return Ok(None);
    }
    if deployment.cancellation.is_some() {
        return Ok(Some(Status { text: format!("Canceling {label}"), cause: None }));
    }
    let run = match &deployment.command_run {
        Some(run) => Some(controller.run(app, run).await?),
        None => None,
    };
    let (done, total) = deployment.progress(&controller.jobs(app).await?);
    let text = if run.is_some_and(|run| !run.state.is_finished()) {
        format!("Deploying {label}: running the release command")
    } else if deployment.restart.is_some() {
        format!("Restarting: {done} of {total} jobs replaced")
    } else {
        format!("Deploying {label}: {done} of {total} jobs up")
    };
    let has_cause = !event.job_type.is_empty() && !event.error.is_empty();
    let cause = has_cause.then(|| format!("Waiting for {}: {}", event.job_type, event.error));
    Ok(Some(Status { text, cause }))
}
