//! The deployment of a release, followed to its end.

use std::collections::BTreeSet;
use std::time::Duration;

use controller_api::{
    Deployment, DeploymentEvent, DeploymentStatus, EventFilter, EventType, EventsFrom,
};
use kit_ids::ReleaseId;
use tokio::time::{Instant, timeout_at};

use super::follow::Events;
use super::{ReceiveError, StageContext, reasons};
use crate::outage;
use crate::terminal::Terminal;

/// How often a deployment is looked at, in case its events are missing.
const POLL_INTERVAL: Duration = Duration::from_secs(20);

/// Why a deployment failed.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) error: String,
    /// The process type whose job did not start, where that is known.
    pub(super) process_type: String,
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
                Ok(deployment) => DeploymentEvent {
                    status: deployment.status,
                    requests: deployment.requests,
                    error: "the deployment failed".to_owned(),
                    ..DeploymentEvent::default()
                },
                Err(error) if error.is_not_found() => return Err(lost(&error)),
                Err(_) => DeploymentEvent::default(),
            },
        };
        if let Some(sentence) = event.requests.and_then(|requests| requests.sentence()) {
            terminal.print_line(&format!("       {sentence}")).await;
        }
        match event.status {
            Some(DeploymentStatus::Complete) => return Ok(Ok(())),
            Some(DeploymentStatus::Failed) => {
                let named = Some(event.job_type).filter(|name| !name.is_empty());
                let process_type = named.unwrap_or(process_type);
                return Ok(Err(Failure { error: event.error, process_type }));
            }
            Some(DeploymentStatus::Pending | DeploymentStatus::Running)
                if !event.job_type.is_empty() && !event.error.is_empty() =>
            {
                let line = format!("       {}: {}", event.job_type, event.error);
                process_type = event.job_type;
                if printed.insert(line.clone()) {
                    terminal.print_line(&line).await;
                }
            }
            Some(DeploymentStatus::Pending | DeploymentStatus::Running) | None => {}
        }
    }
}

/// Shows what the job printed last; gives the whole reason.
pub(super) async fn explain(
    context: &StageContext<'_>,
    release: &ReleaseId,
    failure: Failure,
    terminal: &mut Terminal,
) -> String {
    let Failure { error, process_type } = failure;
    let Some(job) = reasons::failed_job(context, release, &process_type).await else {
        return error;
    };
    if let Some(id) = &job.id {
        let lines = reasons::last_lines(context, id).await;
        if !lines.is_empty() {
            terminal
                .print_line(&format!("-----> Last lines of the {} job:", job.process_type))
                .await;
        }
        for line in lines {
            terminal.print_line(&format!("       {line}")).await;
        }
    }
    if let Some(status) = job.exit_status.filter(|status| *status != 0) {
        terminal
            .print_line(&format!("-----> The {} job exited with status {status}", job.process_type))
            .await;
    }
    match job.host_error.filter(|cause| !error.contains(cause.as_str())) {
        Some(cause) if error.is_empty() => cause,
        Some(cause) => format!("{error} ({cause})"),
        None => error,
    }
}
