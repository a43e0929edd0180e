//! Changes an app's release without undoing somebody else's change.

use controller_api::{
    App, Client, ClientError, DeployRefusal as _, Deployment, ProcessCounts, Release,
};

use crate::action::Done;
use crate::error::{Error, Result};

const IN_PROGRESS: &str = "Another deployment is in progress. Try again when it has finished.";

/// The app's current release, or an empty one.
pub(super) async fn current(api: &Client, app: &App) -> Result<Release> {
    match &app.release {
        Some(id) => Ok(api.app_release_by(&app.name, id.as_str()).await?),
        None => Ok(Release::default()),
    }
}

/// Stores and deploys an edited copy of the current release, which still has that release's ID.
pub(super) async fn deploy_edited(api: &Client, app: &App, mut release: Release) -> Result<Done> {
    // The controller would refuse the deployment, but only after the release has taken a number.
    if api.deployments(&app.name).await?.iter().any(|it| it.finished_at.is_none()) {
        return Err(Error::invalid(IN_PROGRESS));
    }
    let base = release.id.take();
    (release.app_id, release.artifact) = (app.id.clone(), None);
    let created = api.create_release(&release).await?;
    let id = created.id.as_ref().ok_or(Error::Internal)?;
    let started = api.deploy_from(&app.name, id, base.as_ref(), &ProcessCounts::new()).await;
    Ok(notice(&started.map_err(refusal)?, &created.label()))
}

pub(super) fn notice(deployment: &Deployment, label: &str) -> Done {
    Done::notice(match deployment.finished_at {
        Some(_) => format!("{label} is the current release. No jobs had to be replaced."),
        None => format!("The deployment of {label} has started."),
    })
}

/// Explains why a deployment was not started.
pub(super) fn refusal(error: ClientError) -> Error {
    if error.is_deploy_in_progress() {
        Error::invalid(IN_PROGRESS)
    } else if error.is_conflict() {
        Error::invalid("Another release was deployed in the meantime. Check it, then try again.")
    } else {
        error.into()
    }
}
