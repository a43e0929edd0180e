//! Deployments that the controller creates itself, for a restart or a changed setting.

use controller_api::{Deployment, ProcessSettings, RunSettingsChange};

use super::{finish, send_when_idle};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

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
        let is_failure = matches!(error, Error::Deployment(_));
        if is_failure {
            Error::msg(format!(
                "the setting was not changed, because its deployment failed: {error}"
            ))
        } else {
            error
        }
    })?;
    let release = match &deployment.new_release {
        Some(id) => super::name(controller, id, context).await,
        None => String::new(),
    };
    context.stderr(format!("Created release {release}: {state}."))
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
    let deployment = send_when_idle(&controller, &app, context, request).await?;
    finish_change(&controller, &app, deployment, state, context).await
}

/// Prints one setting of each process type below `title`, or all their settings as JSON.
pub(crate) async fn list_settings(
    title: &str,
    describe: fn(ProcessSettings) -> String,
    json: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let settings = controller.process_settings(&app).await?;
    context.list(json, settings, ["TYPE", title], |it| [it.process_type.clone(), describe(it)])
}
