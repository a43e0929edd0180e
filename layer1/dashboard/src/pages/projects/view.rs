//! The list of projects, and the page of one.

use std::collections::BTreeMap;

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use controller_api::{
    AppState, ComposeOperation, ComposeProject, ComposeService, ComposeServiceKind, ComposeStep,
    DeletedComposeProject, Role,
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
    // An older controller keeps no deleted projects.
    let deleted = match page.api.deleted_compose_projects().await {
        Err(error) if error.is_not_found() => Vec::new(),
        deleted => deleted?,
    };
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

    /// The page with the output of a step's build or job.
    fn output(&self, step: &ComposeStep) -> Option<String> {
        let mut services = self.project.services.iter();
        let app = ui::segment(&services.find(|it| step.app.as_ref() == Some(&it.app_id))?.app);
        let build = step.build.as_ref().map(|id| format!("builds/{}", ui::segment(id)));
        let run = step.run.as_ref().map(|id| format!("schedules/runs/{}", ui::segment(id)));
        Some(format!("/apps/{app}/{}", build.or(run)?))
    }
}

/// The causes of a failure, and the jobs' output, which the controller indents.
fn failure(operation: &ComposeOperation) -> Option<(String, String)> {
    let lines = operation.error.as_ref()?.lines();
    let (output, causes): (Vec<_>, Vec<_>) = lines.partition(|line| line.starts_with("  "));
    let output = Vec::from_iter(output.iter().filter_map(|line| line.strip_prefix("  ")));
    Some((causes.join("\n"), output.join("\n")))
}

fn service_badge(service: &ComposeService) -> Badge {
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
    render(&ProjectPage { page, project, template, credentials })
}
