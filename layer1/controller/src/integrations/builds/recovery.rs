//! Settles builds that gitreceive has abandoned, and those that exceed the time limit.

use std::time::Duration;

use chrono::Utc;
use controller_api::{BuildState, DeploymentStatus};

use super::output;
use crate::error::{Result, optional};
use crate::state::Controller;
use crate::state::pacer::Pacer;
use crate::store;
use crate::store::builds::Unfinished;
use crate::store::change::Change;
use crate::store::due::Work;

/// How long a build may wait in the queue, and how long it may run.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(2 * 3600);
const INTERVAL: Duration = Duration::from_secs(3);
pub(super) const MAX_ATTEMPTS: i32 = 2;
const RETRYING: &str =
    "-----> The build was interrupted by a restart or outage of the platform: starting again\n";

pub(crate) async fn keep_settling(controller: Controller) {
    let mut pacer = Pacer::new(&controller, Work::UnfinishedBuilds, INTERVAL);
    loop {
        pacer.wait().await;
        if let Err(error) = settle_overdue(&controller).await {
            tracing::debug!(?error, "cannot check for abandoned builds");
        }
    }
}

async fn settle_overdue(controller: &Controller) -> Result<()> {
    let mut client = controller.client().await?;
    if store::builds::overdue(&client, TIME_LIMIT).await?.is_empty() {
        return Ok(());
    }
    let change = Change::begin(&mut client).await?;
    store::builds::lock(&change).await?;
    for id in store::builds::overdue(change.tx(), TIME_LIMIT).await? {
        if let Some(build) = store::builds::unfinished(&change, &id).await? {
            settle(&change, &build).await?;
        }
    }
    Ok(change.commit().await?)
}

/// Ends the claim. A build runs again only if it has not created a release, so neither its release command nor its
/// deployment can happen twice, and a push never does. A build whose deployment has begun gets that deployment's result.
pub(super) async fn settle(change: &Change<'_>, unfinished: &Unfinished) -> Result<()> {
    let (build, id) = (&unfinished.build, unfinished.build.id.as_str());
    store::builds::end_claim(change, id).await?;
    let is_late = build.started_at.unwrap_or(build.created_at).0 + TIME_LIMIT <= Utc::now();
    let app = optional(store::apps::find(change.tx(), build.app.as_str()).await)?;
    let is_project = app.is_some_and(|app| app.is_project_app());
    let failure = match store::builds::deployment(change.tx(), build).await? {
        Some(DeploymentStatus::Pending | DeploymentStatus::Running) => {
            return store::builds::renew(change, id, Duration::ZERO).await;
        }
        Some(DeploymentStatus::Complete) => {
            return store::builds::finish(change, id, BuildState::Succeeded, "").await.map(drop);
        }
        Some(DeploymentStatus::Failed) => "the deployment failed: see `flynn log`",
        None if build.state == BuildState::Queued => {
            "the build did not start within two hours: check gitreceive with `flynn-host doctor`"
        }
        None if is_late => "the build did not finish within two hours",
        None if is_project && unfinished.attempts >= MAX_ATTEMPTS => {
            "a restart or outage of the platform interrupted the build: `flynn compose ps` shows what was deployed"
        }
        None if unfinished.is_attached => {
            "a restart or outage of the platform interrupted the push, and nothing was deployed: push again"
        }
        None if build.release.is_some() || unfinished.attempts >= MAX_ATTEMPTS => {
            "a restart or outage of the platform interrupted the build, and nothing was deployed: start it again"
        }
        None if store::builds::queued(change.tx(), &build.app).await?.is_some() => {
            return super::supersede(change, id).await;
        }
        None => {
            output::append(change, id, RETRYING).await?;
            return store::builds::requeue(change, id).await;
        }
    };
    super::finish_failed(change, build, failure).await
}
