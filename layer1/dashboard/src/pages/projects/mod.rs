//! Compose projects, and the templates that create them.

mod actions;
mod editor;
mod gallery;
mod plan;
mod repository;
mod source;
mod view;

use controller_api::{
    AppState, Client, ComposeAction, ComposeOperation, ComposeProject, ComposeSource, DEFAULT_TEAM,
    Role,
};

pub(super) use self::view::service_badge;
use super::apps::{app_badge, state_badge};
use crate::error::{Error, Result};
use crate::page::{AppPage, Page};
use crate::ui::{self, Badge, Command, Tone};
use crate::{Config, Routes};

pub(super) fn routes() -> Routes {
    actions::routes()
        .merge(editor::routes())
        .merge(gallery::routes())
        .merge(repository::routes())
        .merge(source::routes())
        .merge(view::routes())
}

/// The project that the app belongs to or deploys, if the visitor can see it.
pub(super) async fn of_app(page: &AppPage) -> Option<String> {
    let linked = page.app.compose_link().map(|link| link.project);
    let name = linked.or_else(|| Some(page.app.group.as_ref()?.name.clone()))?;
    let project = page.api.compose_project(&name).await.ok()?;
    let is_service = project.services.iter().any(|service| service.app == page.app.name);
    (is_service || page.app.is_project_app()).then_some(name)
}

/// A path below the project's.
fn path(project: &str, rest: &str) -> String {
    format!("/projects/{}{rest}", ui::segment(project))
}

fn command(project: &str, words: &str) -> Command {
    Command::new("flynn compose -p").arg(project).words(words)
}

/// The project, if the visitor has this role on it. The controller checks each action again.
async fn require(page: &Page, name: &str, role: Role) -> Result<ComposeProject> {
    let project = page.api.compose_project(name).await?;
    let refusal = || Error::Refused(format!("This page requires the role {role} on the project."));
    (project.role >= Some(role)).then_some(project).ok_or_else(refusal)
}

/// `None` if the source is not stored.
async fn stored_source(
    api: &Client,
    project: &str,
    revision: Option<u32>,
) -> Result<Option<ComposeSource>> {
    match api.compose_source(project, revision).await {
        Err(error) if error.is_conflict() || error.is_not_found() => Ok(None),
        source => Ok(Some(source?)),
    }
}

/// The teams in which the visitor may create a project.
async fn administered_teams(page: &Page) -> Result<Vec<String>> {
    let teams = page.api.teams().await?.into_iter().filter(|team| team.role >= Role::Admin);
    let mut teams = Vec::from_iter(teams.map(|team| team.name));
    teams.sort_by_key(|team| team != DEFAULT_TEAM);
    Ok(teams)
}

fn running(project: &ComposeProject) -> Option<&ComposeOperation> {
    project.operation.as_ref().filter(|operation| operation.finished_at.is_none())
}

/// The state of an operation that is running or has failed, or else that of the worst service.
pub(super) fn badge(project: &ComposeProject) -> Badge {
    let Some(operation) = &project.operation else { return state_badge(AppState::Empty) };
    let (doing, failed) = match operation.action {
        // A rollback deploys any kept revision: that of the current one starts a stopped project.
        ComposeAction::Up | ComposeAction::Rollback => ("Deploying", "Deployment failed"),
        ComposeAction::Down => ("Stopping", "Stopping failed"),
    };
    match (&operation.finished_at, &operation.error) {
        (None, _) => Tone::Busy.badge(doing),
        (Some(_), Some(_)) => Tone::Danger.badge(failed),
        (Some(_), None) if operation.action == ComposeAction::Down && is_stopped(project) => {
            state_badge(AppState::Stopped)
        }
        (Some(_), None) => {
            let services = project.services.iter().filter(|service| !service.is_orphan);
            let worst = services.map(|it| app_badge(it.state, it.jobs)).min_by_key(|it| it.tone);
            worst.unwrap_or_else(|| state_badge(AppState::Empty))
        }
    }
}

fn is_stopped(project: &ComposeProject) -> bool {
    project.services.iter().all(|service| service.jobs.desired == 0 && !service.jobs.sleeping)
}

/// A service's URL with the routers' port. `None` for TCP routes and wildcards, which a browser cannot open.
fn web_url(config: &Config, url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://").filter(|_| !url.contains('*'))?;
    let (port, default) = match scheme {
        "http" => (config.http_port, 80),
        "https" => (config.https_port, 443),
        _ => return None,
    };
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let is_complete = port == default || host.contains(':');
    Some(if is_complete { url.to_owned() } else { format!("{scheme}://{host}:{port}{path}") })
}

pub(super) fn main_url(config: &Config, project: &ComposeProject) -> Option<String> {
    let services = project.services.iter();
    let services = services.clone().filter(|service| service.name == "web").chain(services);
    services.flat_map(|service| &service.urls).find_map(|url| web_url(config, url))
}
