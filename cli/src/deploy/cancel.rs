//! Cancels an app's running deployment, and waits until the old release runs again.

use controller_api::Deployment;
use tokio::time::Instant;

use super::WAIT_TIMEOUT;
use super::progress::Screen;
use crate::attached::unless_interrupted;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::Result;

/// Returns the finished deployment, and a sentence about the result.
pub(crate) async fn cancel(
    controller: &Controller,
    app: &str,
    running: &Deployment,
    context: &mut Context<'_>,
) -> Result<(Deployment, String)> {
    let id = super::id_of(running)?;
    if running.cancellation.is_none() {
        controller.cancel_deployment(app, id, None).await?;
    }
    let wait = async {
        Ok(controller.wait_for_running_deployment(app, Instant::now() + WAIT_TIMEOUT).await?)
    };
    let wait = unless_interrupted("the deployment was canceled, and its rollback continues", wait);
    Screen::new(context).show_during(controller, app, wait).await?;
    let finished = controller.deployment(id).await?;
    let change = finished.cancellation.as_ref().map_or("", |it| &it.change);
    let current = super::current(controller, app).await?;
    let text = match current.filter(|release| !release.artifacts.is_empty()) {
        _ if finished.restart.is_some() => "Canceled the restart.".to_owned(),
        Some(release) => {
            format!(
                "Canceled the deployment of {change}. {} is the current release.",
                release.label()
            )
        }
        None => format!("Canceled the deployment of {change}. {app} has no earlier build to run."),
    };
    Ok((finished, text))
}
