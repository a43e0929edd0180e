//! Cancels a deployment by recording a failure, after which the worker rolls it back.

use axum::extract::Path;
use controller_api::{
    App, CancelDeployment, Cancellation, Deployment, DeploymentStatus, Release, Replacement,
};
use kit_http::{ApiError, Json};
use kit_ids::DeploymentId;
use kit_pg::GenericClient;
use rollout::{CancelReason, DeploymentPhase};

use crate::apps::author::Author;
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::{Change, Op};
use crate::store::deployments::{EventDetail, Progress};

/// `POST /apps/A/deployments/:id/cancel`
pub(crate) async fn cancel(
    controller: Controller,
    Path((app, id)): Path<(String, String)>,
    author: Author,
    JsonBody(CancelDeployment { replacement }): JsonBody<CancelDeployment>,
) -> Result<Json<Deployment>> {
    let id: DeploymentId = id.parse().map_err(|_| Error::NotFound)?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let app = store::apps::find_id(change.tx(), &app).await?;
    // The worker holds this lock when it completes a deployment.
    let app = store::apps::lock(&change, &app).await?;
    let (mut deployment, progress) = store::deployments::find(change.tx(), &id).await?;
    let release = deployment.new_release.as_ref().filter(|_| deployment.app == app.id);
    let release = release.ok_or(Error::NotFound)?;
    let release = store::releases::find_any(change.tx(), release.as_str()).await?;
    let reason = match replacement {
        None => CancelReason::Requested,
        Some(Replacement::Rollback) => CancelReason::Rollback,
        Some(Replacement::Change) => CancelReason::NewerChange,
    };
    let phase = phase(change.tx(), &app, &deployment, &progress, &release).await?;
    rollout::check_cancel(reason, progress.owner_in(&app), phase).map_err(|refusal| {
        let label = release.label();
        ApiError::conflict(format!("cannot cancel the deployment of {label}: {refusal}"))
    })?;
    let described = describe(&deployment, &release);
    let cancellation = Cancellation { author: author.name(), replacement, change: described };
    store::deployments::set_cancellation(&change, &id, &cancellation).await?;
    if let Some(run) = &deployment.command_run {
        store::runs::cancel(&change, run).await?;
    }
    let error = format!("rolling back: {}", cancellation.error());
    deployment.cancellation = Some(cancellation);
    deployment.stuck = false;
    let (status, detail) = (DeploymentStatus::Pending, EventDetail { job: None, error: &error });
    store::deployments::announce(&mut change, &deployment, status, Op::Update, &detail)?;
    audit::note("release", release.label());
    audit::note("replacement", replacement);
    change.commit().await?;
    Ok(Json(deployment))
}

fn describe(deployment: &Deployment, release: &Release) -> String {
    match &deployment.rollback {
        _ if deployment.restart.is_some() => String::new(),
        Some(rollback) => format!("{} (Roll back to v{})", release.label(), rollback.target),
        None if release.description.is_empty() => release.label(),
        None => format!("{} ({})", release.label(), release.description),
    }
}

async fn phase(
    db: &impl GenericClient,
    app: &App,
    deployment: &Deployment,
    progress: &Progress,
    release: &Release,
) -> Result<DeploymentPhase> {
    let app = store::apps::id(app)?;
    let run = match &deployment.command_run {
        Some(id) => optional(store::runs::find(db, &app, id).await)?,
        None => None,
    };
    let up = store::jobs::count_in_states(db, &app, release, &["up"]).await?;
    Ok(match deployment.status {
        Some(DeploymentStatus::Complete) => DeploymentPhase::Complete,
        Some(DeploymentStatus::Failed) => DeploymentPhase::Failed,
        _ if progress.failure.is_some() => DeploymentPhase::RollingBack,
        _ if run.is_some_and(|(run, _)| !run.state.is_finished()) => {
            DeploymentPhase::ReleaseCommand
        }
        _ if deployment.stuck => DeploymentPhase::Stuck,
        _ if up.is_empty() => DeploymentPhase::Starting,
        Some(DeploymentStatus::Pending | DeploymentStatus::Running) | None => {
            DeploymentPhase::Replacing
        }
    })
}
