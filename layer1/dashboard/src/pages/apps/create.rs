//! Creating an app together with its variables, its databases and its first build.

use std::time::Duration;

use askama::Template;
use axum::Router;
use axum::extract::Query;
use controller_api::{
    App, AppSetup, Client, DEFAULT_TEAM, DatabaseEngine, GitHubApp, GitLocation, Role, env_file,
};
use kit_http::Json;
use kit_http::routing::{get, post};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::picker::{self, Picker};
use super::source::{self, Selection, Source};
use super::{app_path, examples};
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{Page, View, render};
use crate::ui::{self, Command};

/// How long the form waits for the databases of an app without a build.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/new", get(show).merge(post(create)))
        .route("/new/suggestions", post(suggest))
}

#[derive(Template)]
#[template(path = "apps/create.html")]
struct CreatePage {
    page: Page,
    selection: Selection,
    /// The teams in which the visitor may create apps.
    teams: Vec<String>,
    github_apps: Vec<GitHubApp>,
    picker: Option<Picker>,
    /// The engines that this cluster offers.
    engines: Vec<DatabaseEngine>,
}

impl CreatePage {
    fn command(&self) -> Command {
        let create = self.selection.program("flynn create");
        let create = create.field("", "name", "NAME").field("--team ", "team", "");
        let with_databases = |command: Command, prefix: &str| {
            self.engines.iter().fold(command, |command, engine| {
                command.field(format!("{prefix} {}", engine.provider), checkbox(engine), "")
            })
        };
        if self.selection.from != "push" && self.picker.is_none() {
            let deploy =
                self.selection.command(create.words("&& flynn").field("-a ", "name", "NAME"));
            return with_databases(deploy.field("--env-file ", "env_file", ""), "--database");
        }
        // `flynn create` has made the new app that of the current repository.
        let create = create.field("&& flynn env set --file ", "env_file", "");
        let create = with_databases(create, "&& flynn resource add");
        let Some(picker) = &self.picker else { return create };
        let create = create.field("&& flynn env set PROJECT_PATH=", "directory", "");
        let connect = create.words("&& flynn forge connect --github-app").arg(&picker.app.id);
        connect
            .field("", "url", "URL")
            .field("--branch ", "reference", "")
            .words("&& flynn forge deploy")
    }

    fn is_picked(&self, app: &GitHubApp) -> bool {
        self.picker.as_ref().is_some_and(|picker| picker.app.id == app.id)
    }
}

fn checkbox(engine: &DatabaseEngine) -> String {
    format!("database_{}", engine.provider)
}

async fn show(page: Page, Query(selection): Query<Selection>) -> View {
    let (api, selection) = (&page.api, selection.checked(false));
    let (teams, providers) = tokio::try_join!(api.teams(), api.providers())?;
    let teams = teams.into_iter().filter(|team| team.role >= Role::Admin);
    let mut teams: Vec<_> = teams.map(|team| team.name).collect();
    teams.sort_by_key(|team| team != DEFAULT_TEAM);
    let mut engines = DatabaseEngine::ALL.to_vec();
    engines.retain(|engine| providers.iter().any(|provider| provider.name == engine.provider));
    let github_apps = match selection.from.as_str() {
        "git" => picker::github_apps(api, &teams).await,
        _ => Vec::new(),
    };
    let picked = match selection.github.as_str() {
        "" if selection.url.is_empty() => github_apps.first(),
        id => github_apps.iter().find(|app| app.id == id),
    };
    let picker = match picked {
        Some(app) => Some(Picker::load(api, app.clone()).await),
        None => None,
    };
    render(&CreatePage { page, selection, teams, github_apps, picker, engines })
}

/// For `assets/source.js`: the parts of a page's address, and the name that the app gets by default. It changes
/// nothing, but is a POST because a URL may contain a token.
async fn suggest(fields: Fields) -> Json<Value> {
    let page = GitLocation::from_page(fields.text("url"), fields.text("reference"));
    let name = match &page {
        Some(page) => Source::Git(page.git.clone()).app_name(&page.directory),
        None => Source::read(&fields)
            .map(|(source, directory)| source.app_name(&directory.unwrap_or_default()))
            .unwrap_or_default(),
    };
    let parts = page.map(|GitLocation { git, directory }| {
        json!({"url": git.url, "reference": git.reference, "directory": directory})
    });
    Json(json!({"name": name, "parts": parts}))
}

/// The form's content, as far as it can be checked without the controller.
struct NewApp {
    app: App,
    source: Option<Source>,
    github_app: Option<String>,
    setup: AppSetup,
}

impl NewApp {
    fn read(fields: &Fields) -> Result<Self> {
        let source = (fields.text("from") != "push").then(|| Source::read(fields)).transpose()?;
        let (source, directory) = source.unzip();
        let directory = directory.flatten().filter(|directory| !directory.is_empty());
        let derived = source.as_ref().map(|it| it.app_name(directory.as_deref().unwrap_or("")));
        let name = match derived.as_deref().filter(|name| !name.is_empty()) {
            Some(derived) => fields.optional("name").unwrap_or(derived),
            None => fields.required("name")?,
        };
        check_name(name)?;
        let env = env_file::parse(fields.raw("env"))
            .map_err(|error| Error::field("env", format!("The variables are invalid, {error}")))?;
        let engines = DatabaseEngine::ALL.iter().filter(|engine| fields.has(&checkbox(engine)));
        let databases = engines.map(|engine| engine.provider.to_owned()).collect();
        Ok(Self {
            app: App { team: fields.text("team").to_owned(), ..App::named(name) },
            source,
            github_app: fields.optional("github").map(str::to_owned),
            setup: AppSetup {
                directory,
                env: env.into_iter().collect(),
                databases,
                ..AppSetup::default()
            },
        })
    }

    /// A new app is deleted again if the controller refuses the rest.
    async fn create(self, api: &Client) -> Result<Done> {
        let name = self.app.name.clone();
        let is_new = match api.create_app(&self.app).await {
            Ok(_) => true,
            Err(_) if is_unused(api, &self.app).await => false,
            Err(error) => return Err(Error::at("name")(error)),
        };
        let result = self.set_up(api).await;
        if result.is_err() && is_new && api.delete_app(&name).await.is_err() {
            tracing::warn!(app = name, "cannot delete an app whose first build was refused");
        }
        let (next, warnings) = result?;
        let notice = match is_new {
            true => format!("{name} was created."),
            false => format!("{name} already existed without a release, so it is used."),
        };
        let notice = warnings.iter().fold(notice, |text, it| format!("{text} Note: {it}."));
        Ok(Done::notice(notice).go_to(app_path(&name, &next)))
    }

    /// Returns the next page below the app's path, and warnings.
    async fn set_up(self, api: &Client) -> Result<(String, Vec<String>)> {
        let (name, setup) = (&self.app.name, self.setup);
        let (source, warnings) = match (self.source, &self.github_app) {
            (Some(Source::Git(git)), Some(github_app)) => {
                let (git, warnings) = picker::connect(api, name, github_app, git).await?;
                (Some(Source::Git(git)), warnings)
            }
            (source, _) => (source, Vec::new()),
        };
        let next = match source {
            None => "/deployments/new?from=push".to_owned(),
            // The repository cannot have the new app's deploy key yet.
            Some(Source::Git(git)) if source::is_ssh(&git.url) => source::git_page(&git),
            Some(source) => {
                let build = source.deploy(api, name, setup).await?;
                return Ok((format!("/builds/{}", build.number), warnings));
            }
        };
        if setup != AppSetup::default() {
            api.set_up_app(name, &setup).await?;
        }
        if !setup.databases.is_empty() {
            // The next page shows each database that has failed or is still being added.
            drop(tokio::time::timeout(DATABASE_TIMEOUT, wait_for_operations(api, name)).await);
        }
        Ok((next, warnings))
    }
}

async fn wait_for_operations(api: &Client, app: &str) -> Result<()> {
    for operation in api.operations(app).await? {
        api.follow_operation(operation, |_| {}).await?;
    }
    Ok(())
}

/// Runs as a task, so that closing the tab leaves no empty app.
async fn create(page: Page, fields: Fields) -> Result<Done> {
    let new = NewApp::read(&fields)?;
    let share = page.site.pools.changes.take(&page.who, 1)?;
    let (api, (sender, result)) = (page.api.clone(), oneshot::channel());
    page.site.tasks.spawn("new app", async move {
        let _share = share;
        if let Err(Err(error)) = sender.send(new.create(&api).await) {
            tracing::warn!(error = %error.message(), "cannot create an app whose visitor has left");
        }
    });
    result.await.unwrap_or(Err(Error::Internal))
}

/// Whether the name belongs to what a failed attempt leaves: an app of the same team that has never had a release.
async fn is_unused(api: &Client, wanted: &App) -> bool {
    let Ok((app, builds)) = tokio::try_join!(api.app(&wanted.name), api.builds(&wanted.name))
    else {
        return false;
    };
    (app.name == wanted.name && app.team_name() == wanted.team_name() && app.release.is_none())
        && !app.is_preview()
        && !app.is_project_app()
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
