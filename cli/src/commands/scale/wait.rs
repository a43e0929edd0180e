//! Waits for a scale request to complete, printing each job's state changes.

use std::time::Duration;

use controller_api::{
    Event, EventFilter, EventType, Job, JobBuilder, Release, ScaleRequest, ScaleState,
};
use tokio::time::Instant;

use super::progress::Progress;
use crate::connection::{Controller, Events, optional};
use crate::context::Context;
use crate::error::{Error, Result};

/// How long to wait without progress, unless a job is starting or stopping.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for the completion event once the requested jobs are up.
const SETTLE: Duration = Duration::from_secs(1);

/// Opens the stream before the request is sent, so that nothing is missed.
pub(super) async fn subscribe(controller: &Controller, app: &str) -> Result<Events> {
    let types = [EventType::Job, EventType::ScaleRequest, EventType::ScaleRequestCancelation];
    Events::open(controller, &EventFilter::of_app(app).types(&types), false).await
}

/// How long a job may take to start or stop: as long as a deployment of the release would wait for it.
pub(super) async fn job_timeout(
    controller: &Controller,
    app: &str,
    release: &Release,
) -> Result<Duration> {
    let app = controller.app(app).await?;
    let mut images = Vec::new();
    if let Some(id) = release.artifacts.last() {
        images.extend(optional(controller.artifact(id).await)?);
    }
    let check = JobBuilder::new(&app, release, &images).map(|builder| builder.time_to_healthy());
    let stop = release.processes.values().map(|process| process.effective_stop_timeout()).max();
    let longest = check.unwrap_or_default().max(stop.unwrap_or_default()) + TIMEOUT;
    Ok(longest.max(Duration::from_secs(app.deploy_timeout.try_into().unwrap_or(0))))
}

/// Prints job events until the requested counts are reached. `job_timeout` is only awaited if a job is slow.
pub(super) async fn until_complete(
    mut events: Events,
    request: &ScaleRequest,
    mut progress: Progress,
    job_timeout: impl Future<Output = Result<Duration>>,
    context: &mut Context<'_>,
) -> Result<()> {
    let (started, mut job_timeout) = (Instant::now(), Box::pin(job_timeout));
    let (mut advanced, mut extended) = (started, None);
    let (mut reached, mut nearest) = (None, progress.distance());
    loop {
        let settled =
            progress.is_reached().then(|| *reached.get_or_insert(Instant::now() + SETTLE));
        if settled.is_none() {
            reached = None;
        }
        let limit = extended.filter(|_| progress.is_busy()).unwrap_or(TIMEOUT);
        let deadline = advanced + limit;
        let event = match events.next(settled.unwrap_or(deadline).min(deadline)).await? {
            Some(event) => event,
            None if settled.is_some() => return warn_about_exits(&progress, context),
            None if progress.is_busy() && extended.is_none() => {
                extended = Some(job_timeout.as_mut().await?);
                continue;
            }
            None => break,
        };
        match event.object_type {
            Some(EventType::Job) => {
                print_job(&event, &mut progress, context)?;
                let distance = progress.distance();
                if distance < nearest {
                    (nearest, advanced) = (distance, Instant::now());
                }
            }
            Some(EventType::ScaleRequest | EventType::ScaleRequestCancelation) => {
                if is_complete(&event, request, &progress)? {
                    return warn_about_exits(&progress, context);
                }
            }
            Some(_) | None => {}
        }
    }
    for reason in progress.reasons() {
        context.stderr(reason)?;
    }
    let next = match progress.exited_types().next() {
        Some(name) => format!("see why the jobs exit with `flynn log -t {name}`"),
        None if progress.is_busy() => {
            "check the jobs with `flynn ps`, or wait longer with `flynn deployment timeout SECONDS`"
                .to_owned()
        }
        None => "check the jobs with `flynn ps`".to_owned(),
    };
    let (waited, shortfall) = (started.elapsed().as_secs(), progress.shortfall());
    let text =
        format!("timed out waiting for scale to complete (waited {waited} seconds): {shortfall}");
    Err(Error::msg(text).hint(format!("the scheduler keeps trying; {next}")))
}

/// A job without a health check is up once it has started, so a request can complete although its jobs crash.
fn warn_about_exits(progress: &Progress, context: &mut Context<'_>) -> Result<()> {
    progress.exited_types().try_for_each(|name| {
        context.stderr(format!("warning: a {name} job exited: see `flynn log -t {name}`"))
    })
}

fn print_job(event: &Event, progress: &mut Progress, context: &mut Context<'_>) -> Result<()> {
    let Ok(job) = event.data_as::<Job>() else { return Ok(()) };
    let Some(job) = progress.record(job).cloned() else { return Ok(()) };
    let time = chrono::Local::now().format(if context.is_terminal() { "%T" } else { "%T%.3f" });
    let state = job.state.map(|state| state.to_string()).unwrap_or_default();
    let exit = progress.unexpected_exit(&job).map(|how| format!(" ({how})")).unwrap_or_default();
    context.stdout(format!("{time} ==> {} {state}{exit}", context.job_name(&job)))
}

fn is_complete(event: &Event, request: &ScaleRequest, progress: &Progress) -> Result<bool> {
    let Ok(update) = event.data_as::<ScaleRequest>() else { return Ok(false) };
    if update.id.is_none() || update.id != request.id {
        return Ok(false);
    }
    match update.state {
        Some(ScaleState::Complete) => Ok(true),
        // A deployment replaces a request whose jobs are up, if the scheduler has not reported them yet.
        Some(ScaleState::Cancelled) if progress.is_reached() => Ok(true),
        Some(ScaleState::Cancelled) => Err(Error::msg("scale request cancelled").hint(
            "a deployment or a later request has replaced it: check the jobs with `flynn ps`, then try again",
        )),
        Some(ScaleState::Pending) | None => Ok(false),
    }
}
