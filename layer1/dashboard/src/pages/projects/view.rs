//! The list of projects, and the page of one.

use std::collections::BTreeMap;

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use controller_api::{
    AnyOperation, AppState, ComposeProject, ComposeService, ComposeServiceKind,
    DeletedComposeProject, OperationStatus, Role,
};
use kit_http::routing::get;
use serde::Deserialize;

use super::gallery;
use crate::Routes;
use crate::page::{Page, View, render};
use crate::pages::apps::app_badge;
use crate::ui::{self, Badge, Command, Tone};

pub(super) fn routes() -> Routes {
    Router::new().route("/projects", get(list)).route("/projects/{project}", get(show))
}

#[derive(Template)]
#[template(path = "projects/list.html")]
struct ListPage {
    page: Page,
    projects: Vec<ComposeProject>,
    deleted: Vec<DeletedComposeProject>,
}

async fn list(page: Page) -> View {
    let deleted = page.api.deleted_compose_projects().await?;
    render(&ListPage { projects: page.api.compose_projects().await?, deleted, page })
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Selection {
    /// Passwords enter the page only on request.
    credentials: bool,
}

#[derive(Template)]
#[template(path = "projects/project.html")]
struct ProjectPage {
    page: Page,
    project: ComposeProject,
    /// The latest one, unless it is complete.
    operation: Option<AnyOperation>,
    /// The built-in template that it was created from.
    template: Option<controller_api::Template>,
    credentials: Option<BTreeMap<String, String>>,
}

impl ProjectPage {
    fn link(&self, rest: &str) -> String {
        super::path(&self.project.name, rest)
    }

    fn command(&self, words: &str) -> Command {
        super::command(&self.project.name, words)
    }

    fn has_role(&self, role: Role) -> bool {
        self.project.role >= Some(role)
    }

    /// A project has one operation at a time.
    fn can_change(&self) -> bool {
        self.has_role(Role::Deployer) && super::running(&self.project).is_none()
    }

    /// The page that deploys the current revision again, which also starts a stopped project.
    fn current_revision(&self) -> Option<String> {
        let revision = self.project.revisions.first().filter(|_| self.can_change())?;
        Some(self.link(&format!("/rollback/{}", revision.number)))
    }
}

pub(in crate::pages) fn service_badge(service: &ComposeService) -> Badge {
    let has_no_jobs = matches!(service.state, AppState::Empty | AppState::Stopped);
    match service.kind {
        _ if service.is_orphan => Tone::Neutral.badge("No longer in the file"),
        ComposeServiceKind::Job if has_no_jobs => Tone::Neutral.badge("Runs once"),
        ComposeServiceKind::Job | ComposeServiceKind::Database | ComposeServiceKind::Service => {
            app_badge(service.state, service.jobs)
        }
    }
}

async fn show(page: Page, Path(name): Path<String>, Query(selection): Query<Selection>) -> View {
    let project = page.api.compose_project(&name).await?;
    let (mut template, mut credentials) = (None, None);
    if let Some(wanted) = &project.template {
        template = page.api.templates().await?.into_iter().find(|it| it.name == *wanted);
    }
    if selection.credentials {
        credentials = Some(page.api.template_variables(&name).await?);
    }
    let mut operation = None;
    if let Some(latest) =
        project.operation.as_ref().filter(|it| it.status != OperationStatus::Complete)
    {
        operation = Some(page.api.any_operation(&latest.id).await?);
    }
    render(&ProjectPage { page, project, operation, template, credentials })
}
