//! The operations that need no files: stop, roll back, delete and restore.

use askama::Template;
use axum::Router;
use axum::extract::Path;
use controller_api::{Client, ComposeAction, ComposePlan, ComposeRequest, Role};
use kit_http::routing::{get, post};

use super::plan;
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{Page, View, render};
use crate::visitor::Api;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/projects/{project}/stop", post(stop))
        .route("/projects/{project}/rollback/{revision}", get(show_rollback).merge(post(roll_back)))
        .route("/projects/{project}/delete", get(show_deletion).merge(post(delete)))
        .route("/deleted-projects/{id}/restore", post(restore))
}

/// The plan of a rollback or a deletion, with the button that starts it.
#[derive(Template)]
#[template(path = "projects/confirm.html")]
struct ConfirmPage {
    page: Page,
    plan: ComposePlan,
    title: String,
    /// `None` for a deletion.
    revision: Option<u32>,
}

async fn stop(Api(api): Api, Path(name): Path<String>) -> Result<Done> {
    api.start_compose(&name, &ComposeRequest::new(ComposeAction::Down)).await?;
    Ok(Done::notice("The services are being stopped. Their data is kept."))
}

/// Starts the operation unless its plan differs from the one that the page showed.
async fn start(
    api: &Client,
    name: &str,
    mut request: ComposeRequest,
    fields: &Fields,
) -> Result<()> {
    let digest = api.plan_compose_for_review(name, &mut request).await?.digest;
    if digest != fields.text("digest") {
        return Err(Error::invalid("The project has changed. Check the plan, then try again."));
    }
    api.start_compose(name, &ComposeRequest { digest: Some(digest), ..request }).await?;
    Ok(())
}

fn rollback(revision: &str) -> Result<ComposeRequest> {
    let revision = Some(revision.parse().map_err(|_| Error::NotFound)?);
    Ok(ComposeRequest { revision, ..ComposeRequest::new(ComposeAction::Rollback) })
}

async fn show_rollback(page: Page, Path((name, revision)): Path<(String, String)>) -> View {
    let mut request = rollback(&revision)?;
    let plan = page.api.plan_compose_for_review(&name, &mut request).await?;
    let title = format!("Deploy revision {revision} of {name}");
    render(&ConfirmPage { page, plan, title, revision: request.revision })
}

async fn roll_back(
    Api(api): Api,
    Path((name, revision)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    start(&api, &name, rollback(&revision)?, &fields).await?;
    let notice = format!("Revision {revision} is being deployed.");
    Ok(Done::notice(notice).go_to(super::path(&name, "")))
}

/// A `down` that names all services deletes the project.
async fn deletion(api: &Client, name: &str) -> Result<ComposeRequest> {
    let request = ComposeRequest::new(ComposeAction::Down);
    let services = api.plan_compose(name, &request).await?.deletable.into_iter();
    Ok(ComposeRequest { delete: services.map(|it| it.service).collect(), ..request })
}

async fn show_deletion(page: Page, Path(name): Path<String>) -> View {
    super::require(&page, &name, Role::Admin).await?;
    let plan = page.api.plan_compose(&name, &deletion(&page.api, &name).await?).await?;
    render(&ConfirmPage { page, plan, title: format!("Delete {name}"), revision: None })
}

async fn delete(Api(api): Api, Path(name): Path<String>, fields: Fields) -> Result<Done> {
    fields.confirm(&name)?;
    start(&api, &name, deletion(&api, &name).await?, &fields).await?;
    Ok(Done::notice(format!("{name} is being deleted.")).go_to("/projects"))
}

async fn restore(Api(api): Api, Path(id): Path<String>) -> Result<Done> {
    let name =
        api.restore_compose_project(&id.parse().map_err(|_| Error::NotFound)?).await?.project;
    Ok(Done::notice(format!("{name} is being restored.")).go_to(super::path(&name, "")))
}
