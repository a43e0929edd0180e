//! What actions of several steps share: they outlive their request, and wait for their deployment.

use std::time::Duration;

use controller_api::{Client, DeployRefusal as _, DeploymentStatus, ProcessCounts, Release, Role};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::action::Done;
use crate::error::{Error, Result};
use crate::page::AppPage;

/// Routers wait ten minutes for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(540);
const DEPLOYMENT_TIMEOUT: Duration = Duration::from_secs(1800);
/// How often a change is applied again after it lost against another deployment.
const ATTEMPTS: u32 = 5;

/// Runs an admin's action to its end even if the visitor leaves, and waits for its result.
pub(super) async fn run<F>(page: AppPage, action: impl FnOnce(AppPage) -> F) -> Result<Done>
where
    F: Future<Output = Result<Done>> + Send + 'static,
{
    // The controller would refuse the last step, but only after the deployment.
    page.require(Role::Admin)?;
    if page.app.is_system() {
        return Err(Error::Refused(
            "This app is part of the platform, so its data cannot be changed here.".to_owned(),
        ));
    }
    let share = page.site.pools.changes.take(&page.who, 1)?;
    let (tasks, app) = (page.site.tasks.clone(), page.app.name.clone());
    let (action, (sender, result)) = (action(page), oneshot::channel());
    tasks.spawn("data", async move {
        let _share = share;
        if let Err(Err(error)) = sender.send(action.await) {
            tracing::warn!(%app, error = %error.message(), "an action failed after its visitor had left");
        }
    });
    match timeout(RESPONSE_TIMEOUT, result).await {
        Ok(result) => result.unwrap_or(Err(Error::Internal)),
        Err(_) => Err(Error::invalid(
            "This has not finished yet, and continues in the background. Do not repeat it: check this page later.",
        )),
    }
}

/// An empty release if the app has none.
pub(super) async fn current_release(api: &Client, app: &str) -> Result<Release> {
    match api.app_release(app).await {
        Err(error) if error.is_not_found() => Ok(Release::default()),
        release => Ok(release?),
    }
}

/// Deploys the current release with a change, and waits until it runs. An edit that changes nothing deploys nothing.
pub(super) async fn deploy(
    api: &Client,
    app: &str,
    mut edit: impl FnMut(&mut Release) -> Result<()>,
) -> Result<()> {
    let deadline = Instant::now() + DEPLOYMENT_TIMEOUT;
    for _ in 0..ATTEMPTS {
        api.wait_for_running_deployment(app, deadline).await?;
        let current = current_release(api, app).await?;
        let mut release = current.clone();
        edit(&mut release)?;
        if release == current {
            return Ok(());
        }
        (release.id, release.app_id, release.artifact) = (None, api.app(app).await?.id, None);
        let release = api.create_release(&release).await?;
        let id = release.id.as_ref().ok_or(Error::Internal)?;
        let mut deployment =
            match api.deploy_from(app, id, current.id.as_ref(), &ProcessCounts::new()).await {
                Err(error) if error.is_conflict() || error.is_deploy_in_progress() => continue,
                started => started?,
            };
        if let (None, Some(id)) = (deployment.finished_at, deployment.id.clone()) {
            api.wait_for_running_deployment(app, deadline).await?;
            deployment = api.deployment(&id).await?;
        }
        return match deployment.status {
            Some(DeploymentStatus::Failed) => Err(Error::invalid(format!(
                "The deployment of {} to {app} failed; its page of deployments has the cause.",
                release.label()
            ))),
            Some(_) | None => Ok(()),
        };
    }
    Err(Error::invalid(format!(
        "Other deployments of {app} kept coming first. Try again when they have finished."
    )))
}

/// For `map_err`: says what state a failed step has left.
pub(super) fn leaving(state: &str) -> impl Fn(Error) -> Error {
    move |error| Error::invalid(format!("{}\n{state}", error.message()))
}
