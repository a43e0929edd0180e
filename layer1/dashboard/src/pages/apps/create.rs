//! Creating an app together with its first build.

use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::routing::get;
use controller_api::{App, Client, DEFAULT_TEAM, Role};

use super::source::{self, Selection, Source};
use super::{app_path, examples};
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{Page, View, render};
use crate::ui::{self, Command};
use crate::visitor::Api;

pub(super) fn routes() -> Routes {
    Router::new().route("/new", get(show).post(create))
}

#[derive(Template)]
#[template(path = "apps/create.html")]
struct CreatePage {
    page: Page,
    selection: Selection,
    /// The teams in which the visitor may create apps.
    teams: Vec<String>,
}

impl CreatePage {
    fn command(&self) -> Command {
        let create = self.selection.program("flynn create");
        let create = create.field("", "name", "NAME").field("--team ", "team", "");
        match self.selection.from.as_str() {
            "push" => create,
            _ => self.selection.command(create.words("&& flynn").field("-a ", "name", "NAME")),
        }
    }
}

async fn show(page: Page, Query(selection): Query<Selection>) -> View {
    let teams = page.api.teams().await?.into_iter().filter(|team| team.role >= Role::Admin);
    let mut teams: Vec<_> = teams.map(|team| team.name).collect();
    teams.sort_by_key(|team| team != DEFAULT_TEAM);
    render(&CreatePage { page, selection: selection.checked(false), teams })
}

async fn create(Api(api): Api, fields: Fields) -> Result<Done> {
    let name = fields.required("name")?;
    check_name(name)?;
    let source = (fields.text("from") != "push").then(|| Source::read(&fields)).transpose()?;
    let app = App { team: fields.text("team").to_owned(), ..App::named(name) };
    let is_new = match api.create_app(&app).await {
        Ok(_) => true,
        Err(_) if is_unused(&api, &app).await => false,
        Err(error) => return Err(Error::at("name")(error)),
    };
    let notice = match is_new {
        true => format!("{name} was created."),
        false => format!("{name} already existed without a release, so it is used."),
    };
    let next = match source {
        None => "/deployments/new?from=push".to_owned(),
        // The repository cannot have the new app's deploy key yet.
        Some(Source::Git(git)) if source::is_ssh(&git.url) => source::git_page(&git),
        Some(source) => match source.build(&api, name).await {
            Ok(build) => format!("/builds/{}", build.number),
            Err(error) => {
                if is_new && api.delete_app(name).await.is_err() {
                    tracing::warn!(
                        app = name,
                        "cannot delete an app whose first build was refused"
                    );
                }
                return Err(error);
            }
        },
    };
    Ok(Done::notice(notice).go_to(app_path(name, &next)))
}

/// Whether the name belongs to what a failed attempt leaves: an app of the same team that has never had a release.
async fn is_unused(api: &Client, wanted: &App) -> bool {
    let Ok((app, builds)) = tokio::try_join!(api.app(&wanted.name), api.builds(&wanted.name))
    else {
        return false;
    };
    (app.name == wanted.name && app.team_name() == wanted.team_name() && app.release.is_none())
        && !app.is_preview()
        && builds.iter().all(|build| build.state.is_finished())
}

/// The controller's message only quotes a regular expression.
pub(super) fn check_name(name: &str) -> Result<()> {
    let suggestion = controller_api::valid_app_name(name);
    if suggestion == name {
        return Ok(());
    }
    let example = if suggestion.is_empty() { "my-shop" } else { &suggestion };
    let message =
        format!("Use lowercase letters and digits, with single dashes between them: {example}");
    Err(Error::field("name", message))
}
