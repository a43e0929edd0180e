//! Deploys an uploaded image, and follows the deployment of a kept build that a change of the configuration started.

use controller_api::{BuildDeployment, Deployment, Release};
use kit_ids::DeploymentId;

use super::{finish, follow_to_end};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

/// Waits for the deployment of a build. If it fails, the error says how to try the build again.
pub(crate) async fn finish_build(
    controller: &Controller,
    app: &str,
    started: &BuildDeployment,
    context: &mut Context<'_>,
) -> Result<()> {
    let missing = || Error::msg("the controller did not start a deployment");
    let deployment = started.deployment.as_ref().ok_or_else(missing)?;
    finish(controller, app, deployment, context).await.map_err(|error| {
        if !matches!(error, Error::Deployment(_)) {
            return error;
        }
        let error = match registry_api::port_hint(&error.description()) {
            Some(hint) => error.hint(hint),
            None => error,
        };
        error.hint(registry_api::build::kept_hint(app, started.is_first))
    })?;
    print_release(&started.release, context)
}

/// Follows the deployment of the kept build. Its failure is only a warning, because the change itself was made.
pub(crate) async fn follow(
    controller: &Controller,
    app: &str,
    id: &DeploymentId,
    context: &mut Context<'_>,
) -> Result<()> {
    context.stderr(format!("Starting the kept build of {app} with this change."))?;
    let deployment = controller.deployment(id).await?;
    match follow_to_end(controller, app, &deployment, context).await {
        Ok(()) => print_released(controller, &deployment, context).await,
        Err(Error::Deployment(reason)) => {
            context.stderr(format!(
                "warning: the change was saved, but the build did not start: {reason}"
            ))?;
            context.stderr(format!("hint: {}", registry_api::build::kept_hint(app, true)))
        }
        Err(error) => Err(error),
    }
}

pub(crate) async fn print_released(
    controller: &Controller,
    deployment: &Deployment,
    context: &mut Context<'_>,
) -> Result<()> {
    let Some(id) = &deployment.new_release else { return Ok(()) };
    print_release(&controller.release_as(id.as_str()).await?, context)
}

fn print_release(release: &Release, context: &mut Context<'_>) -> Result<()> {
    context.stderr(format!("Released {}: {}", release.label(), release.description))
}
