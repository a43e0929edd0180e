//! Creates a release, deploys it and waits for the result. Used by every command that changes what an app runs.
//!
//! The new release is based on the current one. If another deployment changes that first, the controller returns a
//! conflict and the change is applied again to the new current release, so no change is lost.

mod failed;
pub(super) mod requested;

use std::time::Duration;

use controller_api::{
    DeployRefusal as _, Deployment, DeploymentEvent, DeploymentStatus, EventFilter, EventType,
    ProcessCounts, Release, parse_release_number,
};
use kit_ids::{DeploymentId, ReleaseId};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::archive::Lossless;
use crate::connection::{Controller, Events, optional};
use crate::context::Context;
use crate::error::{Error, Result};

/// How often to poll a deployment that sends no events.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// How long to wait for another deployment to finish.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1800);
/// The maximum number of attempts after conflicts.
const ATTEMPTS: u32 = 20;

/// The app's current release, if it has one.
pub(super) async fn current(controller: &Controller, app: &str) -> Result<Option<Release>> {
    current_as(controller, app).await
}

pub(super) async fn current_as<T: DeserializeOwned>(
    controller: &Controller,
    app: &str,
) -> Result<Option<T>> {
    match controller.app_release_as(app).await.map_err(Error::from) {
        Ok(release) => Ok(Some(release)),
        Err(error) if error.is_missing() && !error.is_about_the_app() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The release with this ID, or the app's release with this number (`v12`).
pub(super) async fn find<T: DeserializeOwned>(
    controller: &Controller,
    app: &str,
    id: &str,
) -> Result<T> {
    if parse_release_number(id).is_none() {
        return Ok(controller.release_as(id).await?);
    }
    match controller.app_release_by_as(app, id).await.map_err(Error::from) {
        Err(error) if error.is_missing() && !error.is_about_the_app() => {
            let is_old = current(controller, app).await?.is_some_and(|release| release.number == 0);
            Err(Error::msg(format!("{app} has no release {id}")).hint(if is_old {
                "this cluster does not number releases until it is updated: use the release's ID"
            } else {
                "`flynn release` lists the app's releases"
            }))
        }
        found => found,
    }
}

/// The release with this ID or number, or the app's current one.
pub(super) async fn chosen(
    controller: &Controller,
    app: &str,
    id: Option<&str>,
) -> Result<Option<Release>> {
    match id {
        Some(id) => find(controller, app, id).await.map(Some),
        None => current(controller, app).await,
    }
}

/// Edits the app's current release (or an empty one) and deploys the result.
pub(super) async fn change(
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
    edit: impl FnMut(&mut Release) -> Result<()>,
) -> Result<ReleaseId> {
    change_or_start(controller, app, context, |_| ProcessCounts::new(), edit).await
}

/// Like [`change`], and starts the `first` processes if the app was never scaled.
pub(super) async fn change_or_start(
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
    first: impl Fn(&Release) -> ProcessCounts,
    mut edit: impl FnMut(&mut Release) -> Result<()>,
) -> Result<ReleaseId> {
    change_json(controller, app, context, first, |release| edit(&mut release.value)).await
}

/// Like [`change_or_start`], with access to the members that this client does not know. They are kept by default.
pub(super) async fn change_json(
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
    first: impl Fn(&Release) -> ProcessCounts,
    mut edit: impl FnMut(&mut Lossless<Release>) -> Result<()>,
) -> Result<ReleaseId> {
    let mut is_reported = false;
    for _ in 0..ATTEMPTS {
        wait_for_others(controller, app, &mut is_reported, context).await?;
        let mut release: Lossless<Release> = current_as(controller, app).await?.unwrap_or_default();
        let base = release.value.id.clone();
        edit(&mut release)?;
        let mut counts = first(&release.value);
        if !counts.is_empty()
            && let Some(base) = &base
            && optional(controller.formation(app, base).await)?.is_some()
        {
            counts.clear();
        }
        let new = &mut release.value;
        (new.id, new.app_id, new.artifact) = (None, controller.app(app).await?.id, None);
        let created = controller.create_release_from(&release).await?;
        let id = created
            .id
            .clone()
            .ok_or_else(|| Error::msg("the controller returned a release without an id"))?;
        if let Some(deployment) = start(controller, app, &id, base.as_ref(), &counts).await? {
            finish(controller, app, &deployment, context).await?;
            if created.number != 0 {
                context.stderr(format!("Released {}: {}", created.label(), created.description))?;
            }
            return Ok(id);
        }
    }
    Err(Error::msg(format!("cannot deploy {app}: it conflicted with {ATTEMPTS} other deployments"))
        .hint("try again when they have finished"))
}

/// Deploys an app's first release with these process counts.
pub(super) async fn first(
    controller: &Controller,
    app: &str,
    release: &ReleaseId,
    processes: &ProcessCounts,
    context: &mut Context<'_>,
) -> Result<()> {
    let deployment = controller.deploy_from(app, release, None, processes).await?;
    finish(controller, app, &deployment, context).await
}

/// Deploys an existing release in place of `base`, and waits until its jobs have replaced the old ones.
pub(super) async fn deploy(
    controller: &Controller,
    app: &str,
    release: &ReleaseId,
    base: Option<&ReleaseId>,
    context: &mut Context<'_>,
) -> Result<()> {
    wait_for_others(controller, app, &mut false, context).await?;
    match start(controller, app, release, base, &ProcessCounts::new()).await? {
        Some(deployment) => finish(controller, app, &deployment, context).await,
        None => Err(Error::msg(format!("another release of {app} was deployed in the meantime"))
            .hint("check `flynn release`, then try again")),
    }
}

/// Returns `None` on a conflict with another deployment.
async fn start(
    controller: &Controller,
    app: &str,
    release: &ReleaseId,
    base: Option<&ReleaseId>,
    processes: &ProcessCounts,
) -> Result<Option<Deployment>> {
    match controller.deploy_from(app, release, base, processes).await {
        Ok(deployment) => Ok(Some(deployment)),
        Err(error) if error.is_conflict() || error.is_deploy_in_progress() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Waits until no deployment is in progress. Prints a notice unless it `is_reported` already.
pub(super) async fn wait_for_others(
    controller: &Controller,
    app: &str,
    is_reported: &mut bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let known = optional(controller.deployments(app).await)?;
    if known.into_iter().flatten().all(|deployment| deployment.finished_at.is_some()) {
        return Ok(());
    }
    if !std::mem::replace(is_reported, true) {
        context.stderr(format!(
            "Another deployment of {app} is in progress, waiting for it to finish."
        ))?;
    }
    let deadline = Instant::now() + WAIT_TIMEOUT;
    Ok(controller.wait_for_running_deployment(app, deadline).await?)
}

/// Waits for the deployment to finish. On failure, prints the failed job's last log lines.
pub(super) async fn finish(
    controller: &Controller,
    app: &str,
    deployment: &Deployment,
    context: &mut Context<'_>,
) -> Result<()> {
    if deployment.finished_at.is_some() {
        return Ok(());
    }
    let Some(id) = &deployment.id else {
        return Err(Error::msg("the controller returned a deployment without an id"));
    };
    let filter = EventFilter::of_app(app).types(&[EventType::Deployment]).object(id.as_str());
    let events = Events::open(controller, &filter, true).await?;
    let result = follow(controller, events, id, context).await;
    if result.is_err() {
        failed::show(controller, app, deployment.new_release.as_ref(), context).await?;
    }
    result
}

/// Waits for the result in the events, and polls the deployment while there are none.
async fn follow(
    controller: &Controller,
    mut events: Events,
    id: &DeploymentId,
    context: &mut Context<'_>,
) -> Result<()> {
    loop {
        let (status, error, requests) = match events.next(Instant::now() + POLL_INTERVAL).await? {
            Some(event) => {
                let reported: DeploymentEvent = event.data_as().unwrap_or_default();
                (reported.status, reported.error, reported.requests)
            }
            None => {
                let deployment = controller.deployment(id).await?;
                (deployment.status, "deployment failed".to_owned(), deployment.requests)
            }
        };
        if let Some(sentence) = requests.and_then(|requests| requests.sentence()) {
            context.stderr(sentence)?;
        }
        match status {
            Some(DeploymentStatus::Complete) => return Ok(()),
            Some(DeploymentStatus::Failed) => return Err(Error::verbatim(error)),
            Some(DeploymentStatus::Pending | DeploymentStatus::Running) | None => {}
        }
    }
}
