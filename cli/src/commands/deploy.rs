//! Creates a release, deploys it and waits for the result. Used by every command that changes what an app runs.
//!
//! The new release is based on the current one. If another deployment changes that first, the controller returns a
//! conflict and the change is applied again to the new current release, so no change is lost.

mod failed;

use std::time::Duration;

use controller_api::{
    DeployRefusal as _, Deployment, DeploymentEvent, DeploymentStatus, EventFilter, EventType,
    ProcessCounts, Release,
};
use kit_ids::{DeploymentId, ReleaseId};
use tokio::time::Instant;

use crate::connection::{Controller, Events, EventsEnd, optional};
use crate::context::Context;
use crate::error::Error;

/// How often to poll a deployment that sends no events.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// How long to wait for another deployment to finish.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1800);
/// The maximum number of attempts after conflicts.
const ATTEMPTS: u32 = 20;

/// The app's current release, if it has one.
pub(super) async fn current(controller: &Controller, app: &str) -> Result<Option<Release>, Error> {
    match controller.app_release(app).await.map_err(Error::from) {
        Ok(release) => Ok(Some(release)),
        Err(error) if error.is_missing() && !error.is_about_the_app() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The release with this ID, or the app's current one.
pub(super) async fn chosen(
    controller: &Controller,
    app: &str,
    id: Option<&str>,
) -> Result<Option<Release>, Error> {
    match id {
        Some(id) => Ok(Some(controller.release_as(id).await?)),
        None => current(controller, app).await,
    }
}

/// Edits the app's current release (or an empty one) and deploys the result.
pub(super) async fn change(
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
    edit: impl FnMut(&mut Release) -> Result<(), Error>,
) -> Result<ReleaseId, Error> {
    change_or_start(controller, app, context, |_| ProcessCounts::new(), edit).await
}

/// Like [`change`], and starts the `first` processes if the app was never scaled.
pub(super) async fn change_or_start(
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
    first: fn(&Release) -> ProcessCounts,
    mut edit: impl FnMut(&mut Release) -> Result<(), Error>,
) -> Result<ReleaseId, Error> {
    let mut others = OtherDeployments::default();
    for _ in 0..ATTEMPTS {
        others.wait(controller, app, context).await?;
        let mut release = current(controller, app).await?.unwrap_or_default();
        let base = release.id.clone();
        edit(&mut release)?;
        let mut counts = first(&release);
        if !counts.is_empty() && is_scaled(controller, app, base.as_ref()).await? {
            counts.clear();
        }
        let id = create(controller, app, release).await?;
        if let Some(deployment) = start(controller, app, &id, base.as_ref(), &counts).await? {
            finish(controller, app, &deployment, context).await?;
            return Ok(id);
        }
    }
    Err(Error::msg(format!("cannot deploy {app}: it conflicted with {ATTEMPTS} other deployments"))
        .hint("try again when they have finished"))
}

/// Whether the release has a formation.
async fn is_scaled(
    controller: &Controller,
    app: &str,
    release: Option<&ReleaseId>,
) -> Result<bool, Error> {
    let Some(release) = release else { return Ok(false) };
    Ok(optional(controller.formation(app, release).await)?.is_some())
}

/// Deploys an app's first release with these process counts.
pub(super) async fn first(
    controller: &Controller,
    app: &str,
    release: &ReleaseId,
    processes: &ProcessCounts,
    context: &mut Context<'_>,
) -> Result<(), Error> {
    let deployment = controller.deploy_from(app, release, None, processes).await?;
    finish(controller, app, &deployment, context).await
}

/// Creates a copy of `release` for the app.
pub(super) async fn create(
    controller: &Controller,
    app: &str,
    release: Release,
) -> Result<ReleaseId, Error> {
    let owner = controller.app(app).await?;
    let new = Release { id: None, app_id: owner.id, artifact: None, ..release };
    let created = controller.create_release(&new).await?;
    created.id.ok_or_else(|| Error::msg("the controller returned a release without an id"))
}

/// Deploys an existing release in place of `base`, and waits until its jobs have replaced the old ones.
pub(super) async fn deploy(
    controller: &Controller,
    app: &str,
    release: &ReleaseId,
    base: Option<&ReleaseId>,
    context: &mut Context<'_>,
) -> Result<(), Error> {
    OtherDeployments::default().wait(controller, app, context).await?;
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
) -> Result<Option<Deployment>, Error> {
    match controller.deploy_from(app, release, base, processes).await {
        Ok(deployment) => Ok(Some(deployment)),
        Err(error) if error.is_conflict() || error.is_deploy_in_progress() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

#[derive(Default)]
struct OtherDeployments {
    is_reported: bool,
}

impl OtherDeployments {
    /// Waits until no deployment is in progress. Prints a notice the first time.
    async fn wait(
        &mut self,
        controller: &Controller,
        app: &str,
        context: &mut Context<'_>,
    ) -> Result<(), Error> {
        let known = optional(controller.deployments(app).await)?;
        if known.into_iter().flatten().all(|deployment| deployment.finished_at.is_some()) {
            return Ok(());
        }
        if !self.is_reported {
            self.is_reported = true;
            context.stderr(format!(
                "Another deployment of {app} is in progress, waiting for it to finish."
            ))?;
        }
        let deadline = Instant::now() + WAIT_TIMEOUT;
        Ok(controller.wait_for_running_deployment(app, deadline).await?)
    }
}

/// Waits for the deployment to finish. On failure, prints the failed job's last log lines.
async fn finish(
    controller: &Controller,
    app: &str,
    deployment: &Deployment,
    context: &mut Context<'_>,
) -> Result<(), Error> {
    if deployment.finished_at.is_some() {
        return Ok(());
    }
    let Some(id) = &deployment.id else {
        return Err(Error::msg("the controller returned a deployment without an id"));
    };
    let filter = EventFilter::of_app(app).types(&[EventType::Deployment]).object(id.as_str());
    let mut events = Events::open(controller, &filter, true).await?;
    loop {
        match is_finished(controller, &mut events, id).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) => {
                failed::show(controller, app, deployment.new_release.as_ref(), context).await?;
                return Err(error);
            }
        }
    }
}

/// Waits for the next event, or polls the deployment after a timeout.
async fn is_finished(
    controller: &Controller,
    events: &mut Events,
    id: &DeploymentId,
) -> Result<bool, Error> {
    match events.next(Some(Instant::now() + POLL_INTERVAL)).await {
        Ok(event) => {
            let reported: DeploymentEvent = event.data_as().unwrap_or_default();
            check_status(reported.status, &reported.error)
        }
        Err(EventsEnd::TimedOut) => {
            let deployment = controller.deployment(id).await?;
            check_status(deployment.status, "deployment failed")
        }
        Err(EventsEnd::Failed(error)) => Err(error),
    }
}

fn check_status(status: Option<DeploymentStatus>, error: &str) -> Result<bool, Error> {
    match status {
        Some(DeploymentStatus::Complete) => Ok(true),
        Some(DeploymentStatus::Failed) => Err(Error::verbatim(error)),
        Some(DeploymentStatus::Pending | DeploymentStatus::Running) | None => Ok(false),
    }
}
