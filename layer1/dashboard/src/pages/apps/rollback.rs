//! Deploys an existing release: a rollback after its preview, or another attempt of a failed deployment.

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use controller_api::{
    Client, Deployment, DeploymentStatus, ProcessCounts, Release, Replacement, RollbackPreview,
    VariableChange, VariableEffect, managed_variables,
};
use kit_http::routing::{get, post};
use serde::Deserialize;

use super::{app_path, release};
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{AppPage, View, render};
use crate::ui::{self, Badge, Tone};
use crate::visitor::Api;

/// Stands in a path for the base of an app without a release.
pub(super) const NO_RELEASE: &str = "none";

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/deployments/rollback/{release}", get(preview).merge(post(roll_back)))
        .route("/apps/{app}/releases/{release}/replace/{base}", post(replace))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Options {
    values: bool,
}

#[derive(Template)]
#[template(path = "apps/rollback.html")]
struct RollbackPage {
    page: AppPage,
    target: Release,
    preview: RollbackPreview,
    shows_values: bool,
}

/// The controller refuses the rollback, for example because a volume was removed.
#[derive(Template)]
#[template(path = "apps/rollback_refusal.html")]
struct RefusalPage {
    page: AppPage,
    target: Release,
    reason: String,
}

impl RollbackPage {
    fn changed(&self) -> Vec<&VariableChange> {
        self.preview.variables.iter().filter(|it| !Self::is_of_database(it.effect)).collect()
    }

    fn is_of_database(effect: VariableEffect) -> bool {
        matches!(effect, VariableEffect::Kept | VariableEffect::Omitted)
    }

    fn names(&self, effect: VariableEffect) -> Vec<String> {
        let variables = self.preview.variables.iter().filter(|it| it.effect == effect);
        variables.map(|it| ui::plain(it.variable())).collect()
    }

    fn badge(&self, change: &VariableChange) -> Badge {
        match change.effect {
            VariableEffect::Added => Tone::Success.badge("Added"),
            VariableEffect::Changed => Tone::Warning.badge("Changed"),
            VariableEffect::Removed | VariableEffect::Omitted => Tone::Danger.badge("Removed"),
            VariableEffect::Kept => Tone::Neutral.badge("Kept"),
        }
    }
}

async fn preview(
    page: AppPage,
    Path((app, reference)): Path<(String, String)>,
    Query(options): Query<Options>,
) -> View {
    let (target, preview) = tokio::join!(
        page.api.app_release_by(&app, &reference),
        page.api.preview_rollback(&app, &reference)
    );
    let target = target?;
    let preview = match preview {
        Err(error) if error.api_code() == Some(kit_http::ErrorCode::Validation) => {
            return render(&RefusalPage { page, target, reason: Error::from(error).message() });
        }
        preview => preview?,
    };
    let shows_values = options.values && page.can_deploy();
    render(&RollbackPage { page, target, preview, shows_values })
}

async fn roll_back(
    Api(api): Api,
    Path((app, reference)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    let target = api.app_release_by(&app, &reference).await?;
    let running = api.running_deployment(&app).await?.filter(|it| it.cancellation.is_none());
    if running.and_then(|it| it.rollback).is_some_and(|it| it.target == target.number) {
        let notice = format!("A rollback to {} is already in progress.", target.label());
        return Ok(Done::notice(notice).go_to(app_path(&app, "/deployments")));
    }
    let send = || api.roll_back(&app, &reference, fields.text("preview"));
    let (replaced, response) = release::replacing(&api, &app, Replacement::Rollback, send).await?;
    match response {
        Ok(deployment) => {
            let mut done = started(&api, &app, &target, &deployment).await?;
            done.notice.insert_str(0, &replaced);
            Ok(done)
        }
        Err(error) if error.is_conflict() => Err(Error::invalid(
            "Nothing was deployed, because the app has changed since you opened this page. Review the new differences above.",
        )),
        Err(error) => Err(release::refusal(error)),
    }
}

/// Deploys an existing release, unless `base` is no longer the current one.
async fn replace(
    Api(api): Api,
    Path((app, reference, base)): Path<(String, String, String)>,
) -> Result<Done> {
    let target = api.app_release_by(&app, &reference).await?;
    let id = target.id.as_ref().ok_or(Error::NotFound)?;
    let base =
        (base != NO_RELEASE).then(|| base.parse()).transpose().map_err(|_| Error::NotFound)?;
    // A failed first deployment has left no counts behind.
    let deployments = api.deployments(&app).await?.into_iter();
    let mut attempts =
        deployments.filter(|it| it.new_release == target.id && it.old_release == base);
    let failed = attempts.next().filter(|it| it.status == Some(DeploymentStatus::Failed));
    let mut counts: ProcessCounts = failed.map(|it| it.processes).unwrap_or_default();
    let is_scaled = api.formations(&app).await?.iter().any(|it| it.release == base);
    counts.retain(|name, _| !is_scaled && target.processes.contains_key(name));
    let deployment =
        api.deploy_from(&app, id, base.as_ref(), &counts).await.map_err(release::refusal)?;
    started(&api, &app, &target, &deployment).await
}

async fn started(
    api: &Client,
    app: &str,
    target: &Release,
    deployment: &Deployment,
) -> Result<Done> {
    let mut done = release::notice(deployment, &target.label());
    // The controller has created a release with the current variables of the app's databases.
    if let Some(id) = deployment.new_release.as_ref().filter(|id| target.id.as_ref() != Some(id)) {
        let deployed = api.release(id).await?;
        let mut sentences = vec![release::notice(deployment, &deployed.label()).notice];
        sentences.extend(managed_variables::rollback_notices(target, &deployed));
        let mounts = |release: &Release| -> usize {
            release.processes.values().map(|process| process.volumes.len()).sum()
        };
        if mounts(&deployed) > mounts(target) {
            sentences.push("The volumes that were added since stay mounted.".to_owned());
        }
        done = Done::notice(sentences.join(" "));
    }
    Ok(done.go_to(app_path(app, "/deployments")))
}
