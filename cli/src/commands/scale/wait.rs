//! The time between a scale request and its completion: one line for each step of a job.

use std::time::Duration;

use controller_api::{Event, EventFilter, EventType, Job, ScaleRequest, ScaleState};
use tokio::time::Instant;

use super::progress::Progress;
use crate::commands::ps::shown_id;
use crate::connection::{Controller, Events, EventsEnd};
use crate::context::Context;
use crate::error::{Error, Result};

/// How long the command waits while no further job starts, is up or ends.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long the controller has to call a request complete whose jobs are there.
const SETTLE: Duration = Duration::from_secs(1);

/// Opens the stream before the request is sent, so that nothing is missed.
pub(super) async fn subscribe(controller: &Controller, app: &str) -> Result<Events> {
    let types = [EventType::Job, EventType::ScaleRequest, EventType::ScaleRequestCancelation];
    controller.events(&EventFilter::of_app(app).types(&types), false).await
}

/// Prints the events of the jobs that were asked for until they are there.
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
        let event = match events.next(Some(settled.unwrap_or(deadline).min(deadline))).await {
            Ok(event) => event,
            Err(EventsEnd::TimedOut) if settled.is_some() => return Ok(()),
            Err(EventsEnd::TimedOut) => return Err(too_late(&progress, started, context)?),
            Err(EventsEnd::Failed(failure)) => return Err(failure),
        };
        match event.object_type {
            Some(EventType::Job) => {
                tell_job(&event, &mut progress, context)?;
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
}

fn too_late(progress: &Progress, started: Instant, context: &mut Context<'_>) -> Result<Error> {
    for (job, reason) in progress.reasons() {
        context.stderr(format!("{} {}: {reason}", job.process_type, shown_id(job)))?;
    }
    let (waited, idle) = (started.elapsed().as_secs(), TIMEOUT.as_secs());
    Ok(Error::msg(format!(
        "timed out waiting for scale to complete (waited {waited} seconds): {}, and nothing has changed for \
         {idle} seconds. Flynn goes on trying: `flynn ps` shows the jobs",
        progress.shortfall()
    )))
}

fn tell_job(event: &Event, progress: &mut Progress, context: &mut Context<'_>) -> Result<()> {
    let Ok(job) = event.data_as::<Job>() else { return Ok(()) };
    let Some(job) = progress.note(job) else { return Ok(()) };
    let time = chrono::Local::now().format("%H:%M:%S%.3f");
    let state = job.state.map(|state| state.to_string()).unwrap_or_default();
    context.stdout(format!("{time} ==> {} {} {state}", job.process_type, shown_id(job)))
}

fn is_complete(event: &Event, request: &ScaleRequest) -> Result<bool> {
    let Ok(told) = event.data_as::<ScaleRequest>() else { return Ok(false) };
    if told.id.is_none() || told.id != request.id {
        return Ok(false);
    }
    match told.state {
        Some(ScaleState::Complete) => Ok(true),
        Some(ScaleState::Cancelled) => Err(Error::msg("scale request cancelled")),
        Some(ScaleState::Pending) | None => Ok(false),
    }
}
