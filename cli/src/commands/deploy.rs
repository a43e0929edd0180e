//! A changed release becomes the app's: created, deployed, waited for. Used by every command that
//! changes what an app runs.
//!
//! A release is made from the current one. While it is made, somebody else may deploy another: the
//! controller then refuses, and the change is made again to what is current by then, so that no change is
//! lost.

mod failed;

use std::time::Duration;

use controller_api::{
    App, DeployRefusal as _, Deployment, DeploymentEvent, DeploymentStatus, EventFilter, EventType,
    Formation, ProcessCounts, Release,
};
use kit_ids::ReleaseId;
use tokio::time::Instant;

use crate::connection::{Controller, Events, EventsEnd, Path};
use crate::context::Context;
use crate::error::Error;

/// How often a deployment is looked at, should its events not tell.
const LOOK_AGAIN: Duration = Duration::from_secs(30);
/// How long the end of somebody else's deployment is waited for.
const OTHER_DEPLOYMENTS: Duration = Duration::from_secs(1800);
/// How often a change is made again because others were faster.
const ATTEMPTS: u32 = 20;

/// The app's current release, if it has one.
pub(super) async fn current(controller: &Controller, app: &str) -> Result<Option<Release>, Error> {
    match controller.get(Path::of(&["apps", app, "release"])).await {
        Ok(release) => Ok(Some(release)),
        Err(failure) if failure.is_missing() && !failure.is_about_the_app() => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// The release of that id, or the app's current one.
pub(super) async fn chosen(
    controller: &Controller,
    app: &str,
    id: Option<&str>,
) -> Result<Option<Release>, Error> {
    match id {
        Some(id) => controller.get(Path::of(&["releases", id])).await.map(Some),
        None => current(controller, app).await,
    }
}

/// Changes the app's current release (an empty one, where it has none) and deploys the outcome.
pub(super) async fn change(
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
    edit: impl FnMut(&mut Release) -> Result<(), Error>,
) -> Result<ReleaseId, Error> {
    change_or_start(controller, app, context, |_| ProcessCounts::new(), edit).await
}

/// The same, and starts `first` processes of an app that was never scaled.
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
    Err(Error::msg(format!("others deploy {app} again and again: try again when they have ended")))
}

/// Whether anybody has said how many processes of the release should run.
async fn is_scaled(
    controller: &Controller,
    app: &str,
    release: Option<&ReleaseId>,
) -> Result<bool, Error> {
    let Some(release) = release else { return Ok(false) };
    let path = Path::of(&["apps", app, "formations", release.as_str()]);
    let formation: Option<Formation> = controller.find(path).await?;
    Ok(formation.is_some())
}

/// Deploys the first release of an app, and starts so many processes of it.
pub(super) async fn first(
    controller: &Controller,
    app: &str,
    release: &ReleaseId,
    processes: &ProcessCounts,
    context: &mut Context<'_>,
) -> Result<(), Error> {
    let deployment = controller.api().deploy_from(app, release, None, processes).await?;
    finish(controller, app, &deployment, context).await
}

/// Creates a copy of `release` for the app.
pub(super) async fn create(
    controller: &Controller,
    app: &str,
    release: Release,
) -> Result<ReleaseId, Error> {
    let owner: App = controller.get(Path::of(&["apps", app])).await?;
    let new = Release { id: None, app_id: owner.id, artifact: None, ..release };
    let created: Release = controller.post(Path::of(&["releases"]), &new).await?;
    created.id.ok_or_else(|| Error::msg("the controller answered a release without an id"))
}

/// Makes a release that exists the current one in place of `base`, and waits until its jobs have replaced
/// the old ones.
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
        None => Err(Error::msg(format!(
            "somebody has deployed {app} meanwhile: see flynn release, then decide again"
        ))),
    }
}

/// None when another deployment was faster.
async fn start(
    controller: &Controller,
    app: &str,
    release: &ReleaseId,
    base: Option<&ReleaseId>,
    processes: &ProcessCounts,
) -> Result<Option<Deployment>, Error> {
    let asked = controller.api().deploy_from(app, release, base, processes).await;
    match asked {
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
    /// Waits until none is under way; says so once.
    async fn wait(
        &mut self,
        controller: &Controller,
        app: &str,
        context: &mut Context<'_>,
    ) -> Result<(), Error> {
        let known: Option<Vec<Deployment>> =
            controller.find(Path::of(&["apps", app, "deployments"])).await?;
        if known.into_iter().flatten().all(|deployment| deployment.finished_at.is_some()) {
            return Ok(());
        }
        if !self.is_reported {
            self.is_reported = true;
            context.stderr(format!(
                "Another deployment of {app} is under way, waiting for its end."
            ))?;
        }
        let deadline = Instant::now() + OTHER_DEPLOYMENTS;
        Ok(controller.api().wait_for_running_deployment(app, deadline).await?)
    }
}

/// Waits for the deployment's end. Of a failed one, what its jobs printed last is shown.
async fn finish(
    controller: &Controller,
    app: &str,
    deployment: &Deployment,
    context: &mut Context<'_>,
) -> Result<(), Error> {
    if deployment.finished_at.is_some() {
        return Ok(());
    }
    let Some(id) = deployment.id.as_ref().map(ToString::to_string) else {
        return Err(Error::msg("the controller answered a deployment without an id"));
    };
    let filter = EventFilter::of_app(app).types(&[EventType::Deployment]).object(&id);
    let mut events = controller.events(&filter, true).await?;
    loop {
        match is_over(controller, &mut events, &id).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(failure) => {
                failed::show(controller, app, deployment.new_release.as_ref(), context).await?;
                return Err(failure);
            }
        }
    }
}

/// Waits for one more event, or looks at the deployment itself.
async fn is_over(controller: &Controller, events: &mut Events, id: &str) -> Result<bool, Error> {
    match events.next(Some(Instant::now() + LOOK_AGAIN)).await {
        Ok(event) => {
            let reported: DeploymentEvent = event.data_as().unwrap_or_default();
            verdict(reported.status, &reported.error)
        }
        Err(EventsEnd::TimedOut) => {
            let deployment: Deployment = controller.get(Path::of(&["deployments", id])).await?;
            verdict(deployment.status, "deployment failed")
        }
        Err(EventsEnd::Failed(failure)) => Err(failure),
    }
}

fn verdict(status: Option<DeploymentStatus>, error: &str) -> Result<bool, Error> {
    match status {
        Some(DeploymentStatus::Complete) => Ok(true),
        Some(DeploymentStatus::Failed) => Err(Error::msg(error)),
        Some(DeploymentStatus::Pending | DeploymentStatus::Running) | None => Ok(false),
    }
}
