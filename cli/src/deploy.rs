//! Starts deployments and waits for their results. Used by every command that changes what an app runs.
//!
//! The controller applies most changes itself ([`request`]). A command that replaces a whole release bases it on the
//! current one: if another deployment changes that first, the controller returns a conflict and the command starts again.

pub(crate) mod build;
pub(crate) mod cancel;
pub(crate) mod failed;
pub(crate) mod kept;
pub(crate) mod progress;
pub(crate) mod requested;

use std::time::Duration;

use controller_api::{
    DeployRefusal as _, Deployment, DeploymentEvent, DeploymentStatus, EventFilter, EventType,
    ProcessCounts, Release, ReleaseChange, Replacement, parse_release_number,
};
use kit_http::ClientError;
use kit_ids::{DeploymentId, ReleaseId};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use self::progress::Screen;
use crate::attached::unless_interrupted;
use crate::connection::{Controller, Events, optional_in_app};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::lossless::Lossless;

/// How often to poll a deployment that sends no events.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// How long to wait for another deployment to finish.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1800);
/// The maximum number of attempts after conflicts.
const ATTEMPTS: u32 = 20;

pub(crate) const NEWER_CHANGE: Option<Replacement> = Some(Replacement::Change);
pub(crate) const ROLLBACK: Option<Replacement> = Some(Replacement::Rollback);

/// The app's current release, if it has one.
pub(crate) async fn current(controller: &Controller, app: &str) -> Result<Option<Release>> {
    optional_in_app(controller.app_release_as(app).await)
}

/// A release for a message: its number on a terminal, and otherwise its ID.
pub(crate) async fn name(controller: &Controller, id: &ReleaseId, context: &Context<'_>) -> String {
    if context.is_terminal()
        && let Ok(release) = controller.release(id).await
    {
        return release.label();
    }
    id.to_string()
}

/// Tells scripts the ID of a release whose number has been printed.
pub(crate) fn print_id(id: &ReleaseId, context: &mut Context<'_>) -> Result<()> {
    if context.is_terminal() { Ok(()) } else { context.stderr(format!("Created release {id}.")) }
}

/// The release with this ID, or the app's release with this number (`v12`).
pub(crate) async fn find<T: DeserializeOwned>(
    controller: &Controller,
    app: &str,
    id: &str,
) -> Result<T> {
    if parse_release_number(id).is_none() {
        return Ok(controller.release_as(id).await?);
    }
    match controller.app_release_by_as(app, id).await.map_err(Error::from) {
        Err(error) if error.is_missing_in_app() => {
            Err(Error::msg(format!("{app} has no release {id}"))
                .hint("`flynn release` lists the app's releases"))
        }
        found => found,
    }
}

/// The release with this ID or number, or the app's current one.
pub(crate) async fn chosen(
    controller: &Controller,
    app: &str,
    id: Option<&str>,
) -> Result<Option<Release>> {
    match id {
        Some(id) => find(controller, app, id).await.map(Some),
        None => current(controller, app).await,
    }
}

/// Sends a request that changes the app's release, waits for its deployment and prints its warnings.
pub(crate) async fn request<F: Future<Output = Result<ReleaseChange, ClientError>>>(
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
    send: impl Fn() -> F,
) -> Result<ReleaseChange> {
    let change = send_when_idle(controller, app, context, send).await?;
    let finished = finish_change(controller, app, &change, context).await;
    context.warn(&change.warnings)?;
    finished.map(|()| change)
}

/// Sends a request that changes the app's release, and repeats it after each deployment that is in its way.
pub(crate) async fn send_when_idle<T, F: Future<Output = Result<T, ClientError>>>(
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
    send: impl Fn() -> F,
) -> Result<T> {
    Ok(send_replacing(controller, app, NEWER_CHANGE, context, send).await??)
}

/// Repeats a request after each deployment that is in its way, and returns the first other response. The request comes
/// first, so that only one that the controller would accept cancels a deployment that `replacement` may replace.
pub(crate) async fn send_replacing<T, F: Future<Output = Result<T, ClientError>>>(
    controller: &Controller,
    app: &str,
    replacement: Option<Replacement>,
    context: &mut Context<'_>,
    send: impl Fn() -> F,
) -> Result<Result<T, ClientError>> {
    let mut is_reported = false;
    for _ in 0..ATTEMPTS {
        match send().await {
            Err(error) if error.is_deploy_in_progress() => {
                wait_for_others(controller, app, replacement, &mut is_reported, context).await?;
            }
            response => return Ok(response),
        }
    }
    Err(too_many_conflicts(app))
}

/// Waits for the deployment of a change.
pub(crate) async fn finish_change(
    controller: &Controller,
    app: &str,
    change: &ReleaseChange,
    context: &mut Context<'_>,
) -> Result<()> {
    if change.unchanged {
        context.stderr(format!("{}: No changes", change.label()))?;
        return context.stderr(format!("hint: to restart the jobs, run `flynn -a {app} restart`"));
    }
    let Some(next) = &change.deployment.next_deployment else {
        finish(controller, app, &change.deployment, context).await?;
        return context.stderr(format!("Released {}: {}", change.label(), change.description));
    };
    context.stderr(format!("Saved {}: {}", change.label(), change.description))?;
    kept::follow(controller, app, next, context).await
}

fn too_many_conflicts(app: &str) -> Error {
    Error::msg(format!("cannot deploy {app}: it conflicted with {ATTEMPTS} other deployments"))
        .hint("try again when they have finished")
}

/// Edits the app's current release (or an empty one) and deploys the result. The members that this client does not know
/// are kept by default.
pub(crate) async fn change_json(
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
    mut edit: impl FnMut(&mut Lossless<Release>) -> Result<()>,
) -> Result<ReleaseId> {
    let mut is_reported = false;
    for _ in 0..ATTEMPTS {
        // The edit may still be invalid, so it replaces no deployment.
        wait_for_others(controller, app, None, &mut is_reported, context).await?;
        let mut release: Lossless<Release> =
            optional_in_app(controller.app_release_as(app).await)?.unwrap_or_default();
        let base = release.value.id.clone();
        edit(&mut release)?;
        let new = &mut release.value;
        new.id = None;
        new.app_id = controller.app(app).await?.id;
        let created = controller.create_release_from(&release).await?;
        let id = created
            .id
            .clone()
            .ok_or_else(|| Error::msg("the controller returned a release without an id"))?;
        if let Some(deployment) = start(controller, app, &id, base.as_ref()).await? {
            finish(controller, app, &deployment, context).await?;
            context.stderr(format!("Released {}: {}", created.label(), created.description))?;
            return Ok(id);
        }
    }
    Err(too_many_conflicts(app))
}

/// Deploys an existing release in place of `base`, and waits until its jobs have replaced the old ones. The
/// deployment of a rollback may be that of a new release, which has the current variables of the app's databases.
pub(crate) async fn deploy(
    controller: &Controller,
    app: &str,
    release: &ReleaseId,
    base: Option<&ReleaseId>,
    context: &mut Context<'_>,
) -> Result<Deployment> {
    let counts = ProcessCounts::new();
    let send = || controller.deploy_from(app, release, base, &counts);
    match send_replacing(controller, app, ROLLBACK, context, send).await? {
        Ok(deployment) => finish(controller, app, &deployment, context).await.map(|()| deployment),
        Err(error) if error.is_conflict() => {
            Err(Error::msg(format!("another release of {app} was deployed in the meantime"))
                .hint("check `flynn release`, then try again"))
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns `None` on a conflict with another deployment.
async fn start(
    controller: &Controller,
    app: &str,
    release: &ReleaseId,
    base: Option<&ReleaseId>,
) -> Result<Option<Deployment>> {
    match controller.deploy_from(app, release, base, &ProcessCounts::new()).await {
        Ok(deployment) => Ok(Some(deployment)),
        Err(error) if error.is_conflict() || error.is_deploy_in_progress() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Waits until no deployment is in progress, and cancels one that `replacement` may replace. Prints a notice unless
/// it `is_reported` already.
async fn wait_for_others(
    controller: &Controller,
    app: &str,
    replacement: Option<Replacement>,
    is_reported: &mut bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let known = controller.deployments(app).await?;
    if known.iter().all(|deployment| deployment.finished_at.is_some()) {
        return Ok(());
    }
    if !std::mem::replace(is_reported, true) {
        context.stderr(format!(
            "Another deployment of {app} is in progress, waiting for it to finish."
        ))?;
    }
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let screen = Screen::new(context);
    let wait = async {
        let mut printed = Ok(());
        let print =
            |it: controller_api::Cancellation| printed = screen.stderr(it.replacement_notice());
        controller.replace_running_deployment(app, replacement, deadline, print).await?;
        printed
    };
    let message = interruption("this change was not deployed, and the other deployment", app);
    unless_interrupted(&message, screen.show_during(controller, app, wait)).await
}

fn interruption(subject: &str, app: &str) -> String {
    format!(
        "interrupted: {subject} continues\nhint: to stop it, run `flynn -a {app} deployment cancel`"
    )
}

fn id_of(deployment: &Deployment) -> Result<&DeploymentId> {
    let missing = || Error::msg("the controller returned a deployment without an id");
    deployment.id.as_ref().ok_or_else(missing)
}

/// Waits for the deployment to finish. On failure, prints the failed job's last log lines.
pub(crate) async fn finish(
    controller: &Controller,
    app: &str,
    deployment: &Deployment,
    context: &mut Context<'_>,
) -> Result<()> {
    match &deployment.next_deployment {
        Some(next) => kept::follow(controller, app, next, context).await,
        None if deployment.finished_at.is_some() => Ok(()),
        None => follow_to_end(controller, app, deployment, context).await,
    }
}

async fn follow_to_end(
    controller: &Controller,
    app: &str,
    deployment: &Deployment,
    context: &mut Context<'_>,
) -> Result<()> {
    let id = id_of(deployment)?;
    let subject = if deployment.restart.is_some() { "the restart" } else { "the deployment" };
    let (last, process_type) = {
        let screen = Screen::new(context);
        let work = screen.show_during(controller, app, follow(controller, app, id));
        unless_interrupted(&interruption(subject, app), work).await?
    };
    if let Some(sentence) = last.requests.and_then(|requests| requests.sentence()) {
        context.stderr(sentence)?;
    }
    if last.status == Some(DeploymentStatus::Complete) {
        return context.warn(&last.warnings);
    }
    if !last.canceled {
        if deployment.restart.is_some() && !process_type.is_empty() {
            failed::show_newest(controller, app, &process_type, context).await?;
        } else {
            let jobs = (deployment.new_release.as_ref(), process_type.as_str());
            failed::show(controller, app, jobs, context).await?;
        }
    }
    Err(Error::Deployment(last.error))
}

/// Waits for the last event, and polls the deployment while there are none. Also returns the last process type with
/// a reported problem.
async fn follow(
    controller: &Controller,
    app: &str,
    id: &DeploymentId,
) -> Result<(DeploymentEvent, String)> {
    let filter = EventFilter::of_app(app).types(&[EventType::Deployment]).object(id.as_str());
    let mut events = Events::open(controller, &filter, true).await?;
    let mut process_type = String::new();
    loop {
        let event: DeploymentEvent = match events.next(Instant::now() + POLL_INTERVAL).await? {
            Some(event) => event.data_as().unwrap_or_default(),
            None => controller.deployment(id).await?.into(),
        };
        if !event.job_type.is_empty() && !event.error.is_empty() {
            process_type.clone_from(&event.job_type);
        }
        if matches!(event.status, Some(DeploymentStatus::Complete | DeploymentStatus::Failed)) {
            return Ok((event, process_type));
        }
    }
}

/// The release's ID for display.
pub(crate) fn release_id(release: &controller_api::Release) -> String {
    release.id.as_ref().map(ToString::to_string).unwrap_or_default()
}

/// Accepts `12` and `V12` for `v12`.
pub(crate) fn reference(text: &str) -> Result<String, std::convert::Infallible> {
    let number = format!("v{}", text.strip_prefix('V').unwrap_or(text));
    let is_number = controller_api::parse_release_number(&number).is_some();
    Ok(if is_number { number } else { text.to_owned() })
}
