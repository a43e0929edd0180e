//! Waits for a scale request to complete, printing each job's state changes.

use std::time::Duration;

use controller_api::{Event, EventFilter, EventType, Job, ScaleRequest, ScaleState};
use tokio::time::Instant;

use super::progress::Progress;
use crate::commands::ps::shown_id;
use crate::connection::{Controller, Events};
use crate::context::Context;
use crate::error::{Error, Result};

/// How long to wait without any progress.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for the completion event once the requested jobs are up.
const SETTLE: Duration = Duration::from_secs(1);

/// Opens the stream before the request is sent, so that nothing is missed.
pub(super) async fn subscribe(controller: &Controller, app: &str) -> Result<Events> {
    let types = [EventType::Job, EventType::ScaleRequest, EventType::ScaleRequestCancelation];
    Events::open(controller, &EventFilter::of_app(app).types(&types), false).await
}

/// Prints job events until the requested counts are reached.
pub(super) async fn until_complete(
    mut events: Events,
    request: &ScaleRequest,
    mut progress: Progress,
    context: &mut Context<'_>,
) -> Result<()> {
    let started = Instant::now();
    let mut deadline = started + TIMEOUT;
    let (mut reached, mut nearest) = (None, progress.distance());
    loop {
        let settled =
            progress.is_reached().then(|| *reached.get_or_insert(Instant::now() + SETTLE));
        if settled.is_none() {
            reached = None;
        }
        let event = match events.next(settled.unwrap_or(deadline).min(deadline)).await? {
            Some(event) => event,
            None if settled.is_some() => return Ok(()),
            None => break,
        };
        match event.object_type {
            Some(EventType::Job) => {
                print_job(&event, &mut progress, context)?;
                let distance = progress.distance();
                if distance < nearest {
                    (nearest, deadline) = (distance, Instant::now() + TIMEOUT);
                }
            }
            Some(EventType::ScaleRequest | EventType::ScaleRequestCancelation) => {
                if is_complete(&event, request)? {
                    return Ok(());
                }
            }
            Some(_) | None => {}
        }
    }
    for (job, reason) in progress.reasons() {
        context.stderr(format!("{} {}: {reason}", job.process_type, shown_id(job)))?;
    }
    let (waited, idle) = (started.elapsed().as_secs(), TIMEOUT.as_secs());
    Err(Error::verbatim(format!(
        "timed out waiting for scale to complete (waited {waited} seconds): {}, and nothing has changed for \
         {idle} seconds",
        progress.shortfall()
    )).hint("the scheduler keeps trying; check the jobs with `flynn ps`"))
}

fn print_job(event: &Event, progress: &mut Progress, context: &mut Context<'_>) -> Result<()> {
    let Ok(job) = event.data_as::<Job>() else { return Ok(()) };
    let Some(job) = progress.record(job) else { return Ok(()) };
    let time = chrono::Local::now().format("%H:%M:%S%.3f");
    let state = job.state.map(|state| state.to_string()).unwrap_or_default();
    context.stdout(format!("{time} ==> {} {} {state}", job.process_type, shown_id(job)))
}

fn is_complete(event: &Event, request: &ScaleRequest) -> Result<bool> {
    let Ok(update) = event.data_as::<ScaleRequest>() else { return Ok(false) };
    if update.id.is_none() || update.id != request.id {
        return Ok(false);
    }
    match update.state {
        Some(ScaleState::Complete) => Ok(true),
        Some(ScaleState::Cancelled) => Err(Error::verbatim("scale request cancelled")),
        Some(ScaleState::Pending) | None => Ok(false),
    }
}
