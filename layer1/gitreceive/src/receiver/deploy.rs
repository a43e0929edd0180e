//! The deployment of a release, followed to its end.

use std::collections::BTreeSet;
use std::time::Duration;

use controller_api::{
    Deployment, DeploymentEvent, DeploymentStatus, EventFilter, EventType, EventsFrom, FailedJob,
    Release,
};
use tokio::time::{Instant, timeout_at};

use super::follow::Events;
use super::{ReceiveError, StageContext, reasons};
use crate::outage;
use crate::terminal::Terminal;

/// How often a deployment is looked at, in case its events are missing.
const POLL_INTERVAL: Duration = Duration::from_secs(20);

/// The last lines that are shown of a job, after the error messages that precede them.
const LINES: usize = 15;

const SERVING: &str = "-----> The new release is accepting requests; checking that it stays up...";

/// Why a deployment failed.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) error: String,
    /// The process type whose job did not start, where that is known.
    pub(super) process_type: String,
    /// Whether it was canceled or replaced, so that no job is to blame.
    pub(super) is_canceled: bool,
}

/// Waits until the new jobs have replaced the old ones, and prints meanwhile what it waits for.
pub(super) async fn follow(
    context: &StageContext<'_>,
    deployment: Deployment,
    terminal: &mut Terminal,
) -> Result<Result<(), Failure>, ReceiveError> {
    let lost =
        |error: &(dyn std::error::Error + 'static)| ReceiveError::Deploy(outage::explain(error));
    if deployment.finished_at.is_some() {
        return Ok(Ok(()));
    }
    let id = deployment.id.ok_or(ReceiveError::NoId)?;
    let app = context.target.id.as_str();
    let filter = EventFilter::of_app(app).types(&[EventType::Deployment]).object(id.as_str());
    let events = Events::open(&context.controller, filter, EventsFrom::Beginning).await;
    let mut events = events.map_err(|error| lost(&error))?;
    let (mut printed, mut process_type) = (BTreeSet::new(), String::new());
    loop {
        let event = match timeout_at(Instant::now() + POLL_INTERVAL, events.next()).await {
            Ok(Ok(event)) => event.data_as().unwrap_or_default(),
            Ok(Err(error)) => return Err(lost(&error)),
            Err(_) => match context.controller.deployment(&id).await {
                Ok(deployment) => deployment.into(),
                Err(error) if error.is_not_found() => return Err(lost(&error)),
                Err(_) => DeploymentEvent::default(),
            },
        };
        if let Some(sentence) = event.requests.and_then(|requests| requests.sentence()) {
            terminal.print_line(&format!("       {sentence}")).await;
        }
        for warning in &event.warnings {
            terminal.print_line(&format!("WARNING: {warning}")).await;
        }
        if event.is_serving() && printed.insert(SERVING.to_owned()) {
            terminal.print_line(SERVING).await;
        }
        match event.status {
            Some(DeploymentStatus::Complete) => return Ok(Ok(())),
            Some(DeploymentStatus::Failed) => {
                let named = Some(event.job_type).filter(|name| !name.is_empty());
                let process_type = named.unwrap_or(process_type);
                return Ok(Err(Failure {
                    error: event.error,
                    process_type,
                    is_canceled: event.canceled,
                }));
            }
            Some(DeploymentStatus::Pending | DeploymentStatus::Running)
                if !event.job_type.is_empty() && !event.error.is_empty() =>
            {
                let line = format!("       {}: {}", event.job_type, event.error);
                process_type = event.job_type;
                if printed.insert(line.clone()) {
                    terminal.print_line(&line).await;
                }
                // git prints nothing of ours after Ctrl-C.
                let hint = format!(
                    "       The deployment continues if you interrupt the push. To stop it: flynn -a {} deployment cancel",
                    context.target.app.name
                );
                if terminal.is_interactive() && printed.insert(hint.clone()) {
                    terminal.print_line(&hint).await;
                }
            }
            Some(DeploymentStatus::Pending | DeploymentStatus::Running) | None => {}
        }
    }
}

/// Shows what the job printed last. Returns the whole reason, and its cause if a job of the release has run.
pub(super) async fn explain(
    context: &StageContext<'_>,
    release: &Release,
    failure: Failure,
    terminal: &mut Terminal,
) -> (String, Option<Box<controller_api::Failure>>) {
    let (Failure { error, process_type, .. }, app) = (failure, context.target.id.as_str());
    let Some(job) = context.controller.failed_job(app, release, &process_type).await else {
        return (error, None);
    };
    let reason = match job.host_error.filter(|cause| !error.contains(cause.as_str())) {
        Some(cause) if error.is_empty() => cause,
        Some(cause) => format!("{error} ({cause})"),
        None => error,
    };
    let output = match &job.id {
        Some(id) => reasons::output(context, id).await,
        None => Vec::new(),
    };
    let (process_type, exit_status) = (&job.process_type, job.exit_status);
    let failure =
        FailedJob { release, process_type, reason: &reason, exit_status, output: &output }
            .failure();
    if !failure.lines.is_empty() {
        terminal.print_line(&format!("-----> Last lines of the {process_type} job:")).await;
    }
    for line in kit_diagnostics::crash_excerpt(&output, LINES) {
        terminal.print_line(&format!("       {line}")).await;
    }
    if let Some(status) = exit_status.filter(|status| *status != 0) {
        terminal
            .print_line(&format!("-----> The {process_type} job exited with status {status}"))
            .await;
    }
    (reason, Some(Box::new(failure)))
}
