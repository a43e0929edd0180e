//! Deploys a repository with a compose file, through a project app (docs/reference/compose.md).

use askama::Template;
use axum::Router;
use axum::extract::Query;
use controller_api::{App, Client, ComposeLink, EnvChange, GitSource, NewBuild, env_file};
use kit_http::routing::{get, post};
use serde::Deserialize;

use super::editor::new_name;
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{Page, View, render};
use crate::pages::apps::source;
use crate::ui::{self, Command};
use crate::visitor::Api;

pub(super) fn routes() -> Routes {
    Router::new().route("/new/compose/git", get(show).merge(post(create)))
}

/// The initial values, from a build that has found a compose file.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Selection {
    url: String,
    reference: String,
    name: String,
    team: String,
}

#[derive(Template)]
#[template(path = "projects/repository.html")]
struct RepositoryPage {
    page: Page,
    selection: Selection,
    teams: Vec<String>,
}

impl RepositoryPage {
    fn command(&self) -> Command {
        let command = self.page.command("compose up").field("--git ", "url", "URL");
        let command = command.field_suffix("#", "reference", "").field("-f ", "file", "");
        command.field("-p ", "name", "NAME").field("--team ", "team", "")
    }
}

async fn show(page: Page, Query(selection): Query<Selection>) -> View {
    let teams = super::administered_teams(&page).await?;
    render(&RepositoryPage { page, selection, teams })
}

async fn create(Api(api): Api, fields: Fields) -> Result<Done> {
    let (name, team) = (new_name(&fields)?, fields.required("team")?);
    let mut git = GitSource::parse(fields.required("url")?);
    if let Some(reference) = fields.optional("reference") {
        reference.clone_into(&mut git.reference);
    }
    let env = env_file::parse(fields.raw("env"))
        .map_err(|error| Error::field("env", format!("The variables are invalid, {error}")))?;
    let env = EnvChange { set: env.into_iter().collect(), ..EnvChange::default() };
    let compose_files = Vec::from_iter(fields.optional("file").map(str::to_owned));
    let link = ComposeLink { project: name.to_owned(), compose_files, ..ComposeLink::default() };
    if api.compose_project(name).await.is_ok() {
        return Err(Error::field("name", "A project has this name. Choose another."));
    }
    // An app without code is what a build leaves that has found only a compose file, or an earlier attempt.
    let is_new = match api.app(name).await {
        Ok(app) if app.name == name && app.team_name() == team => false,
        Ok(_) | Err(_) => {
            let app = App { team: team.to_owned(), private: true, ..App::named(name) };
            api.create_app(&app).await.map_err(Error::at("name"))?;
            true
        }
    };
    let next = deploy(&api, &link, &env, git).await;
    if next.is_err() && is_new && api.delete_app(name).await.is_err() {
        tracing::warn!(app = name, "cannot delete a project app whose first build was refused");
    }
    let notice =
        format!("The app {name} deploys the project. Its Repository page can deploy each push.");
    Ok(Done::notice(notice).go_to(format!("/apps/{}{}", ui::segment(name), next?)))
}

/// Returns the next page below the app's path.
async fn deploy(
    api: &Client,
    link: &ComposeLink,
    env: &EnvChange,
    git: GitSource,
) -> Result<String> {
    let name = &link.project;
    api.link_compose(name, link).await?;
    if !env.set.is_empty() {
        api.change_env(name, env).await.map_err(Error::at("env"))?;
    }
    // The repository cannot have the new app's deploy key yet.
    if source::is_ssh(&git.url) {
        return Ok(source::git_page(&git));
    }
    let build = NewBuild { git: Some(git), ..NewBuild::default() };
    Ok(format!(
        "/builds/{}",
        api.create_build(name, &build).await.map_err(Error::at("url"))?.number
    ))
}
