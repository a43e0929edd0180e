//! Reads an app's release, and reports the result of a request to change it.

use std::time::Duration;

use controller_api::{
    App, Client, ClientError, ConsentRequired, DeployRefusal as _, Deployment, Release,
    ReleaseChange, Replacement,
};
use tokio::time::Instant;

use crate::action::Done;
use crate::error::{Error, Result};

const IN_PROGRESS: &str =
    "Another deployment is in progress. Try again when it has finished, or cancel it.";
/// How long a request waits for the rollback of the deployment that it replaces.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(25);

/// The app's current release, or an empty one.
pub(super) async fn current(api: &Client, app: &App) -> Result<Release> {
    match &app.release {
        Some(id) => Ok(api.app_release_by(&app.name, id.as_str()).await?),
        None => Ok(Release::default()),
    }
}

/// Earlier versions stored an internal word.
pub(super) fn description(release: &Release) -> String {
    release.description.replace("eploy artifact ", "eploy image ")
}

pub(super) fn changed(change: &ReleaseChange) -> Done {
    let warnings = change.warnings.iter().map(|text| format!(" Warning: {text}."));
    let result = match change.unchanged {
        true => format!("{}: No changes. Nothing was deployed.", change.label()),
        false => notice(&change.deployment, &change.label()).notice,
    };
    Done::notice(result + &warnings.collect::<String>())
}

/// Sends a change of the release, in place of a deployment that is stuck.
pub(super) async fn change<F: Future<Output = Result<ReleaseChange, ClientError>>>(
    api: &Client,
    app: &str,
    send: impl Fn() -> F,
) -> Result<Done> {
    let (replaced, change) = replacing(api, app, Replacement::Change, send).await?;
    Ok(Done::notice(replaced + &changed(&change.map_err(refusal)?).notice))
}

/// Sends a request that starts a deployment, and cancels one in its way that it may replace. Returns the sentences
/// about that, and the response.
pub(super) async fn replacing<T, F: Future<Output = Result<T, ClientError>>>(
    api: &Client,
    app: &str,
    replacement: Replacement,
    send: impl Fn() -> F,
) -> Result<(String, Result<T, ClientError>)> {
    let response = send().await;
    if !response.as_ref().is_err_and(|error| error.is_deploy_in_progress()) {
        return Ok((String::new(), response));
    }
    let canceled = match api.running_deployment(app).await?.and_then(|it| it.id) {
        Some(id) => api.cancel_deployment(app, &id, Some(replacement)).await.ok(),
        None => None,
    };
    let Some(replaced) = canceled.and_then(|it| it.cancellation) else {
        return Ok((String::new(), response));
    };
    let replaced = replaced.replacement_notice() + " ";
    // A rollback that takes longer makes the request fail again.
    drop(api.wait_for_running_deployment(app, Instant::now() + ROLLBACK_TIMEOUT).await);
    match send().await {
        Ok(started) => Ok((replaced, Ok(started))),
        Err(error) => Err(Error::invalid(replaced + &refusal(error).message())),
    }
}

pub(super) fn notice(deployment: &Deployment, label: &str) -> Done {
    Done::notice(match deployment.finished_at {
        Some(_) if deployment.next_deployment.is_some() => {
            format!("{label} is saved, and the kept build is tried with it.")
        }
        Some(_) => format!("{label} is the current release. No jobs had to be replaced."),
        None => format!("The deployment of {label} has started."),
    })
}

/// Explains why a deployment was not started.
pub(super) fn refusal(error: ClientError) -> Error {
    if error.is_deploy_in_progress() {
        Error::invalid(IN_PROGRESS)
    } else if error.is_conflict() && error.api().and_then(ConsentRequired::from_error).is_none() {
        Error::invalid("Another release was deployed in the meantime. Check it, then try again.")
    } else {
        error.into()
    }
}
