//! What actions of several steps share: they outlive their request.

use std::time::Duration;

use controller_api::{Client, Release, Role};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::action::Done;
use crate::error::{Error, Result};
use crate::page::AppPage;

/// Routers wait ten minutes for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(540);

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

/// For `map_err`: says what state a failed step has left.
pub(super) fn leaving(state: &str) -> impl Fn(Error) -> Error {
    move |error| Error::invalid(format!("{}\n{state}", error.message()))
}
