//! Finishes a deployment: one transaction changes its row, the app's current release, the desired counts and
//! the task in the queue.

use controller_api::{Deployment, DeploymentStatus, Release};
use kit_pg::Client;

use super::deployment::StepOutcome;
use super::view::DeploymentView;
use crate::apps::releases;
use crate::error::Result;
use crate::store::change::Change;
use crate::store::desired::{self, DesiredCounts};
use crate::store::queue::{self, Claim, Task};
use crate::store::scale_requests::DeferredOutcome;
use crate::store::{self, rows};

/// Makes the new release the app's current one.
pub(super) async fn complete(
    view: &DeploymentView,
    claim: &Claim,
    client: &mut Client,
) -> Result<StepOutcome> {
    let deployment = with_requests(view).await;
    let mut change = Change::begin(client).await?;
    claim.finish(&change).await?;
    let app = store::apps::lock(&change, &view.app).await?;
    let Some(reached) = reached(&change, view).await? else { return Ok(StepOutcome::Changed) };
    if view.deployment.restart.is_none() {
        releases::make_current(&mut change, releases::Starter::Worker, &app, &view.new).await?;
        store::alert_channels::enqueue_deployment(&change, &app, &view.new).await?;
    }
    store::formations::record_served(&change, &view.app, &id_of(&view.new)).await?;
    desired::store(&change, &view.app, &reached).await?;
    store::scale_requests::settle_deferred(&mut change, &view.id, DeferredOutcome::Complete)
        .await?;
    store::deployments::finish(&mut change, &deployment, DeploymentStatus::Complete, "").await?;
    queue::add(&change, &Task::AppGarbageCollection { app: view.app.clone() }).await?;
    change.commit().await?;
    tracing::info!(deployment = %view.id, app = %app.name, "deployment complete");
    Ok(StepOutcome::Finished)
}

/// Finishes a deployment that was rolled back: the app keeps its old release, or has none.
pub(super) async fn fail(
    view: &DeploymentView,
    claim: &Claim,
    client: &mut Client,
    why: &str,
) -> Result<StepOutcome> {
    let deployment = with_requests(view).await;
    let mut change = Change::begin(client).await?;
    claim.finish(&change).await?;
    if !view.app_deleted {
        store::apps::lock(&change, &view.app).await?;
        let Some(reached) = reached(&change, view).await? else { return Ok(StepOutcome::Changed) };
        if !view.from_nothing {
            desired::store(&change, &view.app, &reached).await?;
        }
    }
    // The scheduler completes requests for jobs of the old release that are not up yet.
    let old = view.old.as_ref().map(id_of);
    let runs = view.desired.old.values().any(|count| *count > 0);
    let outcome = match &old {
        Some(old) if runs => DeferredOutcome::OfFormation(old),
        Some(_) => DeferredOutcome::Complete,
        None => DeferredOutcome::Cancelled,
    };
    store::scale_requests::settle_deferred(&mut change, &view.id, outcome).await?;
    store::deployments::finish(&mut change, &deployment, DeploymentStatus::Failed, why).await?;
    change.commit().await?;
    tracing::info!(deployment = %view.id, app = %view.app, why, "deployment failed");
    Ok(StepOutcome::Finished)
}

/// Removes the task of a deployment that has finished or does not exist.
pub(super) async fn abandon(claim: &Claim, client: &mut Client) -> Result<StepOutcome> {
    let change = Change::begin(client).await?;
    claim.finish(&change).await?;
    change.commit().await?;
    Ok(StepOutcome::Finished)
}

/// The desired counts; none when they have changed or the deployment was canceled since the view was loaded, so that
/// more steps are needed.
async fn reached(change: &Change<'_>, view: &DeploymentView) -> Result<Option<DesiredCounts>> {
    let (latest, progress) = store::deployments::find(change.tx(), &view.id).await?;
    if progress.failure != view.failure {
        return Ok(None);
    }
    let wanted = store::deployments::desired_counts(&latest);
    Ok((wanted == store::deployments::desired_counts(&view.deployment)).then_some(wanted))
}

async fn with_requests(view: &DeploymentView) -> Deployment {
    Deployment { requests: view.meter.count().await, ..view.deployment.clone() }
}

fn id_of(release: &Release) -> String {
    rows::text_of(release.id.as_ref()).unwrap_or_default()
}
