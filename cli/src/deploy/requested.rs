//! Deployments that the controller creates itself, for a restart or a changed setting.

use controller_api::{DeployRefusal as _, Deployment, RunSettingsChange};
use kit_http::ClientError;

use super::{ATTEMPTS, finish, wait_for_others};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

/// Sends a request that starts a deployment, after any other deployment has finished.
pub(crate) async fn send<T, F: Future<Output = Result<T, ClientError>>>(
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
    request: impl Fn() -> F,
) -> Result<T> {
    let (mut is_reported, mut attempts) = (false, 0);
    loop {
        attempts += 1;
        match request().await {
            Err(error) if error.is_deploy_in_progress() && attempts < ATTEMPTS => {
                wait_for_others(controller, app, &mut is_reported, context).await?;
            }
            response => return response.map_err(explain),
        }
    }
}

/// Waits for the deployment of a changed setting, if there is one, and prints the setting's new `state`.
pub(crate) async fn finish_change(
    controller: &Controller,
    app: &str,
    deployment: Option<Deployment>,
    state: &str,
    context: &mut Context<'_>,
) -> Result<()> {
    let Some(deployment) = deployment else {
        return context.stderr(format!("Nothing changed: {state}."));
    };
    finish(controller, app, &deployment, context).await.map_err(|error| {
        let is_failure = matches!(error, Error::Verbatim(_));
        if is_failure {
            Error::msg(format!(
                "the setting was not changed, because its deployment failed: {error}"
            ))
        } else {
            error
        }
    })?;
    let release = deployment.new_release.map(|id| id.to_string()).unwrap_or_default();
    context.stderr(format!("Created release {release}: {state}."))
}

/// Older controllers do not have these endpoints.
pub(crate) fn explain(error: ClientError) -> Error {
    let error = Error::from(error);
    match error.is_missing() {
        true if error.is_about_the_app() => error,
        true => Error::unsupported("this command"),
        false => error.plain(),
    }
}

/// Deploys a change, and prints the new `state`.
pub(crate) async fn change_run_settings(
    name: &str,
    change: &RunSettingsChange,
    state: &str,
    context: &mut Context<'_>,
) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let request = || controller.change_run_settings(&app, name, change);
    let deployment = send(&controller, &app, context, request).await?;
    finish_change(&controller, &app, deployment, state, context).await
}
