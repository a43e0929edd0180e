//! Operations of all kinds: their list, and the progress of one, which other pages include too.

use askama::Template;
use axum::Router;
use axum::extract::Path;
use controller_api::{AnyOperation, ComposeStep, OperationStatus};
use kit_http::routing::{get, post};
use kit_ids::OperationId;

use crate::Routes;
use crate::action::Done;
use crate::error::{Error, Result};
use crate::page::{Page, View, render};
use crate::ui::{self, Badge, Tone};
use crate::visitor::Api;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/operations", get(list))
        .route("/operations/{id}", get(show))
        .route("/operations/{id}/cancel", post(cancel))
        // Restores had pages of their own, which bookmarks may still name.
        .route("/restores/{id}", get(show))
}

pub(crate) fn path(id: &OperationId) -> String {
    format!("/operations/{id}")
}

pub(super) fn badge(operation: &AnyOperation) -> Badge {
    match (operation.status, &operation.canceled_by) {
        (OperationStatus::Running, None) => Tone::Busy.badge("Running"),
        (OperationStatus::Running, Some(_)) => Tone::Busy.badge("Canceling"),
        (OperationStatus::Complete, _) => Tone::Success.badge("Complete"),
        (OperationStatus::Failed, None) => Tone::Danger.badge("Failed"),
        (OperationStatus::Failed, Some(_)) => Tone::Neutral.badge("Canceled"),
    }
}

/// The causes of a failure, and the jobs' output, which the controller indents.
pub(super) fn failure(operation: &AnyOperation) -> Option<(String, String)> {
    let lines = operation.error.as_ref()?.lines();
    let (output, causes): (Vec<_>, Vec<_>) = lines.partition(|line| line.starts_with("  "));
    let output = Vec::from_iter(output.iter().filter_map(|line| line.strip_prefix("  ")));
    Some((causes.join("\n"), output.join("\n")))
}

/// The page with the output of a step's build or job.
pub(super) fn output(step: &ComposeStep) -> Option<String> {
    let build = step.build.as_ref().map(|id| format!("builds/{}", ui::segment(id)));
    let run = step.run.as_ref().map(|id| format!("schedules/runs/{}", ui::segment(id)));
    Some(format!("/apps/{}/{}", step.app.as_ref()?, build.or(run)?))
}

#[derive(Template)]
#[template(path = "operations/list.html")]
struct ListPage {
    page: Page,
    operations: Vec<AnyOperation>,
}

async fn list(page: Page) -> View {
    render(&ListPage { operations: page.api.any_operations(None).await?, page })
}

#[derive(Template)]
#[template(path = "operations/operation.html")]
struct OperationPage {
    page: Page,
    operation: AnyOperation,
    /// The page of its app or project, if that exists.
    target: Option<String>,
    /// Whether it is a restore that can be undone.
    is_undoable: bool,
}

async fn show(page: Page, Path(id): Path<String>) -> View {
    let api = &page.api;
    let operation = api.any_operation(&id.parse().map_err(|_| Error::NotFound)?).await?;
    let section = match (&operation.app, &operation.project) {
        (Some(app), _) => api.app(app).await.is_ok().then_some("apps"),
        (None, Some(project)) => api.compose_project(project).await.is_ok().then_some("projects"),
        (None, None) => None,
    };
    let target = section.map(|section| format!("/{section}/{}", ui::segment(operation.target())));
    let is_undoable =
        operation.kind == "restore" && api.find_restore(&operation.id).await?.is_undoable();
    render(&OperationPage { page, operation, target, is_undoable })
}

async fn cancel(Api(api): Api, Path(id): Path<String>) -> Result<Done> {
    api.cancel_operation(&id.parse().map_err(|_| Error::NotFound)?).await?;
    Ok(Done::notice("The cancellation was requested."))
}
