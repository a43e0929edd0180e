//! Deploys an image the way `git push` deploys code. The new release is based on the current one, and is recreated if
//! another deployment changes that first. The first push starts one process.

use std::time::Duration;

use controller_api::{
    App, Artifact, Client, Denial, DeployRefusal as _, Deployment, DeploymentEvent,
    DeploymentStatus, EventFilter, EventType, Job, JobState, ProcessCounts, Release,
    free_service_name, service_name, taken_service,
};
use kit_diagnostics::{CRASH_LINES, crash_excerpt, with_causes};
use kit_http::{ClientError, Request};
use kit_ids::{DeploymentId, JobId, ReleaseId};
use serde::Deserialize;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The number of log lines shown for a job that failed to start.
const LINES: usize = 8;
/// How long the controller may be unavailable during a deployment.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// A failed deployment. The client shows the message to the user.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeployError {
    #[error("the image was stored, but not deployed: {0}")]
    Failed(String),
    #[error(
        "the image was stored, but not deployed: timed out waiting for another deployment of the app"
    )]
    Others,
    #[error("the request to the controller failed")]
    Controller(#[from] ClientError),
}

/// Deploys the image, unless the app already runs it.
pub(crate) async fn deploy(
    controller: &Client,
    app: &App,
    image: &Artifact,
    time_limit: Duration,
) -> Result<(), DeployError> {
    let deadline = Instant::now() + time_limit;
    let id = app.id.as_ref().map_or(app.name.as_str(), |id| id.as_str());
    loop {
        match controller.wait_for_running_deployment(id, deadline).await {
            Err(ClientError::Timeout { .. }) if Instant::now() + POLL_INTERVAL > deadline => {
                return Err(DeployError::Others);
            }
            other => other?,
        }
        let current = found(controller.app_release(id).await)?;
        if current.as_ref().is_some_and(|current| runs(current, image)) {
            return Ok(());
        }
        let base = current.as_ref().and_then(|release| release.id.clone());
        let is_first = match &base {
            Some(base) => found(controller.formation(id, base).await)?.is_none(),
            None => true,
        };
        let release = registry_api::release(app, current.as_ref(), image);
        let counts = if is_first {
            registry_api::first_counts(&release, image)
        } else {
            ProcessCounts::new()
        };
        let release = create(controller, app, release).await?;
        match controller.deploy_from(id, &release, base.as_ref(), &counts).await {
            Ok(deployment) => return follow(controller, id, &release, &deployment).await,
            Err(error) if error.is_conflict() || error.is_deploy_in_progress() => {}
            Err(error) if error.api().is_some() => {
                return Err(DeployError::Failed(with_causes(&error)));
            }
            Err(error) => return Err(error.into()),
        }
    }
}

fn runs(release: &Release, image: &Artifact) -> bool {
    release.artifacts.iter().eq(image.id.iter())
}

fn found<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Creates the release. If another app owns the default service name, the service is renamed.
async fn create(
    controller: &Client,
    app: &App,
    mut release: Release,
) -> Result<ReleaseId, DeployError> {
    loop {
        let error = match controller.create_release(&release).await {
            Ok(made) => {
                let missing = || DeployError::Failed("the release has no id".to_owned());
                return made.id.ok_or_else(missing);
            }
            Err(error) => error,
        };
        let taken = taken_service(&error).map(str::to_owned);
        if taken.as_deref() == Some(&service_name(&app.name, registry_api::WEB)) {
            rename(&mut release, &service_name(&app.name, registry_api::WEB), &app.name);
        } else if error.api().is_some() {
            return Err(DeployError::Failed(with_causes(&error)));
        } else {
            return Err(error.into());
        }
    }
}

fn rename(release: &mut Release, service: &str, app: &str) {
    let free = free_service_name(app, registry_api::WEB);
    for process in release.processes.values_mut() {
        let of_ports = process.ports.iter_mut().filter_map(|port| port.service.as_mut());
        let names = of_ports.map(|service| &mut service.name).chain([&mut process.service]);
        names.filter(|name| name.as_str() == service).for_each(|name| name.clone_from(&free));
    }
}

/// Waits for the deployment to finish.
async fn follow(
    controller: &Client,
    app: &str,
    release: &ReleaseId,
    deployment: &Deployment,
) -> Result<(), DeployError> {
    let Some(id) = &deployment.id else {
        return if deployment.finished_at.is_some() {
            Ok(())
        } else {
            Err(DeployError::Failed("the deployment has no id".to_owned()))
        };
    };
    let mut last_response = Instant::now();
    let mut known = deployment.clone();
    while known.finished_at.is_none() {
        tokio::time::sleep(POLL_INTERVAL).await;
        match controller.deployment(id).await {
            Ok(now) => {
                known = now;
                last_response = Instant::now();
            }
            Err(error)
                if Denial::from_error(&error).is_some()
                    || last_response.elapsed() > OUTAGE_TIMEOUT =>
            {
                return Err(error.into());
            }
            Err(error) => tracing::debug!(%error, "cannot get the deployment, retrying"),
        }
    }
    if known.status != Some(DeploymentStatus::Failed) {
        return Ok(());
    }
    let mut reason = reason(controller, app, id).await;
    let hint = registry_api::port_hint(&reason);
    if let Some(job) = failed_job(controller, app, release).await {
        reason.push_str(&output_tail(controller, app, &job).await);
    }
    reason.extend(hint.map(|hint| format!("\nhint: {hint}")));
    Err(DeployError::Failed(reason))
}

async fn reason(controller: &Client, app: &str, deployment: &DeploymentId) -> String {
    let filter =
        EventFilter::of_app(app).types(&[EventType::Deployment]).object(deployment.as_str());
    let events = controller.events(&filter, Some(5)).await.unwrap_or_default();
    let reasons = events.iter().filter_map(|event| event.data_as::<DeploymentEvent>().ok());
    let mut reasons = reasons.map(|event| event.error).filter(|error| !error.is_empty());
    reasons.next().unwrap_or_else(|| "the deployment failed".to_owned())
}

/// The release's newest job, preferring jobs that have exited.
async fn failed_job(controller: &Client, app: &str, release: &ReleaseId) -> Option<JobId> {
    let jobs = controller.jobs(app).await.ok()?;
    let has_ended = |job: &Job| {
        matches!(job.state, Some(JobState::Down | JobState::Crashed | JobState::Failed))
    };
    let of_release = jobs.into_iter().filter(|job| job.release.as_ref() == Some(release));
    of_release.max_by_key(|job| (has_ended(job), job.created_at))?.id
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Line {
    msg: String,
}

/// A job's last log lines, or an empty string if the log is unavailable.
async fn output_tail(controller: &Client, app: &str, job: &JobId) -> String {
    let path = format!("/apps/{app}/log?job_id={job}&lines={CRASH_LINES}");
    let Ok(response) = controller.http().send(Request::get(&path)).await else {
        return String::new();
    };
    let text = response.bytes().await.unwrap_or_default();
    let lines = text.split(|byte| *byte == b'\n');
    let lines = lines.filter_map(|line| serde_json::from_slice::<Line>(line).ok());
    let lines = crash_excerpt(&lines.map(|line| line.msg).collect::<Vec<_>>(), LINES);
    let shown: String = lines.iter().map(|line| format!("\n    {line}")).collect();
    if shown.is_empty() { shown } else { format!(". Last log lines:{shown}") }
}
