//! Has the controller deploy an image, and follows that deployment.

use std::time::Duration;

use controller_api::{
    App, Artifact, BuildResult, Client, Denial, DeployRefusal as _, Deployment, DeploymentEvent,
    DeploymentStatus, EventFilter, EventType, Job, JobState, NewBuildDeployment,
};
use kit_diagnostics::{CRASH_LINES, crash_excerpt, with_causes};
use kit_http::{ClientError, Request};
use kit_ids::{DeploymentId, JobId, ReleaseId};
use registry_api::build::kept_hint;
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
    let build = BuildResult { artifact: image.id.clone(), ..BuildResult::default() };
    let request = NewBuildDeployment { build, unless_current: true, ..Default::default() };
    let started = loop {
        match controller.deploy_build(id, &request).await {
            Ok(started) => break started,
            Err(error) if error.is_deploy_in_progress() => {}
            Err(error) if error.api().is_some() => {
                return Err(DeployError::Failed(with_causes(&error)));
            }
            Err(error) => return Err(error.into()),
        }
        // A stuck deployment is not replaced, because `docker push` could not tell its user.
        match controller.wait_for_running_deployment(id, deadline).await {
            Err(ClientError::Timeout { .. }) if Instant::now() + POLL_INTERVAL > deadline => {
                return Err(DeployError::Others);
            }
            Ok(()) if Instant::now() > deadline => return Err(DeployError::Others),
            other => other?,
        }
    };
    let (Some(deployment), Some(release)) = (&started.deployment, &started.release.id) else {
        return Ok(());
    };
    follow(controller, id, release, deployment, &kept_hint(&app.name, started.is_first)).await
}

/// Waits for the deployment to finish. An error ends with `next_step`.
async fn follow(
    controller: &Client,
    app: &str,
    release: &ReleaseId,
    deployment: &Deployment,
    next_step: &str,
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
    if let Some(cancellation) = known.cancellation {
        return Err(DeployError::Failed(format!("{}\nhint: {next_step}", cancellation.error())));
    }
    let mut reason = reason(controller, app, id).await;
    let hint = registry_api::port_hint(&reason);
    if let Some(job) = failed_job(controller, app, release).await {
        reason.push_str(&output_tail(controller, app, &job).await);
    }
    reason.extend(hint.into_iter().chain([next_step]).map(|hint| format!("\nhint: {hint}")));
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
