//! Requests for deployments.
//!
//! A release derived from the current one is deployed with that one as its base. If another release
//! has become current in the meantime, the controller returns a conflict: read the current release,
//! apply the change again and retry.

use std::time::Duration;

use kit_http::{ApiError, ClientError};
use kit_ids::{DeploymentId, ReleaseId};
use serde::Serialize;
use tokio::time::Instant;

use super::{Client, path};
use crate::wire::absent;
use crate::{
    CancelDeployment, Cancellation, Deployment, DeploymentEvent, EventFilter, EventType,
    ProcessCounts, Replacement, RollbackPreview,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The body of a deployment's request.
#[derive(Serialize)]
struct NewDeployment<'a> {
    id: &'a ReleaseId,
    #[serde(skip_serializing_if = "absent")]
    base: Option<&'a str>,
    #[serde(skip_serializing_if = "ProcessCounts::is_empty")]
    processes: &'a ProcessCounts,
}

/// Classifies rejected deployments that can be retried.
pub trait DeployRefusal {
    /// Another deployment is in progress: wait for it, then start again from the current release.
    fn is_deploy_in_progress(&self) -> bool;
}

impl DeployRefusal for ApiError {
    fn is_deploy_in_progress(&self) -> bool {
        self.reason() == Some(crate::REASON_DEPLOY_IN_PROGRESS)
    }
}

impl DeployRefusal for ClientError {
    fn is_deploy_in_progress(&self) -> bool {
        self.api().is_some_and(DeployRefusal::is_deploy_in_progress)
    }
}

impl Client {
    /// Deploys a release regardless of the current one. If the response has `finished_at`, the
    /// deployment is already complete.
    pub async fn deploy(&self, app: &str, id: &ReleaseId) -> Result<Deployment, ClientError> {
        let (base, processes) = (None, &ProcessCounts::new());
        self.http
            .post_json(&path(&["apps", app, "deploy"]), &NewDeployment { id, base, processes })
            .await
    }

    /// Deploys a release derived from `base` (`None` if the app had no release).
    /// [`ClientError::is_conflict`] if `base` is no longer current. If the app runs nothing,
    /// `processes` are started, and the release becomes current only once they are up.
    pub async fn deploy_from(
        &self,
        app: &str,
        id: &ReleaseId,
        base: Option<&ReleaseId>,
        processes: &ProcessCounts,
    ) -> Result<Deployment, ClientError> {
        let base = Some(base.map_or("", |base| base.as_str()));
        self.http
            .post_json(&path(&["apps", app, "deploy"]), &NewDeployment { id, base, processes })
            .await
    }

    /// What deploying a release, given by its ID or number, would change.
    pub async fn preview_rollback(
        &self,
        app: &str,
        release: &str,
    ) -> Result<RollbackPreview, ClientError> {
        self.http.get_json(&path(&["apps", app, "releases", release, "rollback"])).await
    }

    /// Deploys a release as its preview has shown. [`ClientError::is_conflict`] if the preview with this token is stale.
    pub async fn roll_back(
        &self,
        app: &str,
        release: &str,
        token: &str,
    ) -> Result<Deployment, ClientError> {
        let body = serde_json::json!({ "id": release, "preview": token });
        self.http.post_json(&path(&["apps", app, "deploy"]), &body).await
    }

    /// Waits until the app's running deployment, if any, has completed or failed.
    ///
    /// # Errors
    /// [`ClientError::Timeout`] if it is still running at the deadline.
    pub async fn wait_for_running_deployment(
        &self,
        app: &str,
        deadline: Instant,
    ) -> Result<(), ClientError> {
        self.replace_running_deployment(app, None, deadline, drop).await
    }

    /// Like [`wait_for_running_deployment`](Self::wait_for_running_deployment), but cancels the deployment as soon as
    /// `replacement` may take its place, and then calls `on_replaced`.
    pub async fn replace_running_deployment(
        &self,
        app: &str,
        replacement: Option<Replacement>,
        deadline: Instant,
        mut on_replaced: impl FnMut(Cancellation),
    ) -> Result<(), ClientError> {
        let started = Instant::now();
        let running = self.running_deployment(app).await?;
        let Some(id) = running.and_then(|deployment| deployment.id) else { return Ok(()) };
        // A rollback need not wait until the deployment is stuck.
        let mut tried = (replacement == Some(Replacement::Change)).then_some(false);
        loop {
            let deployment = self.deployment(&id).await?;
            if deployment.finished_at.is_some() {
                return Ok(());
            }
            let is_new_state = tried.replace(deployment.stuck) != Some(deployment.stuck);
            if is_new_state && replacement.is_some() && deployment.cancellation.is_none() {
                match self.cancel_deployment(app, &id, replacement).await {
                    Ok(canceled) => canceled.cancellation.into_iter().for_each(&mut on_replaced),
                    // It cannot be replaced.
                    Err(error) if error.is_conflict() => {}
                    Err(error) => return Err(error),
                }
            }
            if Instant::now() + POLL_INTERVAL > deadline {
                let what = "the running deployment";
                return Err(ClientError::Timeout { what, within: started.elapsed() });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts to roll a deployment back. [`ClientError::is_conflict`] if it has finished or cannot be canceled.
    pub async fn cancel_deployment(
        &self,
        app: &str,
        id: &DeploymentId,
        replacement: Option<Replacement>,
    ) -> Result<Deployment, ClientError> {
        let path = path(&["apps", app, "deployments", id.as_str(), "cancel"]);
        self.http.post_json(&path, &CancelDeployment { replacement }).await
    }

    /// The app's unfinished deployment.
    pub async fn running_deployment(&self, app: &str) -> Result<Option<Deployment>, ClientError> {
        Ok(self.deployments(app).await?.into_iter().find(|it| it.finished_at.is_none()))
    }

    /// A deployment's latest event, which says what it waits for or why it has failed.
    pub async fn last_deployment_event(
        &self,
        app: &str,
        id: &DeploymentId,
    ) -> Result<Option<DeploymentEvent>, ClientError> {
        let filter = EventFilter::of_app(app).types(&[EventType::Deployment]).object(id.as_str());
        Ok(self.events(&filter, Some(1)).await?.first().and_then(|event| event.data_as().ok()))
    }

    /// An app's deployments, the newest first.
    pub async fn deployments(&self, app: &str) -> Result<Vec<Deployment>, ClientError> {
        self.http.get_json(&path(&["apps", app, "deployments"])).await
    }

    pub async fn deployment(&self, id: &DeploymentId) -> Result<Deployment, ClientError> {
        self.http.get_json(&path(&["deployments", id.as_str()])).await
    }
}
