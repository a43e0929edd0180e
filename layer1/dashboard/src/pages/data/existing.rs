//! Gives an app another app's database, or a copy of it.

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use controller_api::{DatabaseEngine, OperationKind, OperationRequest, Role};
use kit_http::routing::{get, post};
use serde::Deserialize;

use super::attach::{name, run, where_url_is};
use super::title;
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{AppPage, View, render};
use crate::ui::{self, Command};

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/data/existing", get(show))
        .route("/apps/{app}/data/existing/{provider}/{id}/{action}", post(start))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Selection {
    /// The app whose databases are offered.
    from: String,
}

struct Source {
    provider: String,
    id: String,
    /// Whether the visitor's app already has it.
    is_attached: bool,
}

#[derive(Template)]
#[template(path = "data/existing.html")]
struct ExistingPage {
    page: AppPage,
    /// The other apps, and whether each is selected.
    apps: Vec<(String, bool)>,
    from: String,
    sources: Vec<Source>,
}

impl ExistingPage {
    fn action(&self, source: &Source, name: &str) -> String {
        let provider = ui::segment(&source.provider);
        self.page.link(format!("/data/existing/{provider}/{}/{name}", source.id))
    }

    /// `None` for an external provider, whose databases cannot be copied.
    fn fork_command(&self, source: &Source) -> Option<Command> {
        let command = self.page.command(DatabaseEngine::find(&source.provider)?.command);
        Some(command.field("--db ", "name", "").words("fork").arg(&self.from))
    }
}

async fn show(page: AppPage, Query(Selection { from }): Query<Selection>) -> View {
    page.require(Role::Admin)?;
    let mut apps = page.api.apps().await?;
    apps.retain(|app| !app.is_system() && app.name != page.app.name);
    let mut apps = Vec::from_iter(apps.into_iter().map(|app| (app.name.clone(), app.name == from)));
    apps.sort();
    let mut sources = Vec::new();
    if !from.is_empty() {
        for resource in page.api.app_info(&from).await?.resources {
            let is_attached = resource.shared_with.contains(&page.app.name);
            let id = resource.id.as_ref().map(ToString::to_string).unwrap_or_default();
            sources.push(Source { provider: resource.provider, id, is_attached });
        }
    }
    render(&ExistingPage { page, apps, from, sources })
}

async fn start(
    page: AppPage,
    Path((_, provider, id, action)): Path<(String, String, String, String)>,
    fields: Fields,
) -> Result<Done> {
    let (kind, verb) = match action.as_str() {
        "attach" => (OperationKind::Attach, "attached"),
        "fork" => (OperationKind::Fork, "copied"),
        _ => return Err(Error::NotFound),
    };
    let id: kit_ids::ResourceId = id.parse().map_err(|_| Error::NotFound)?;
    let request = OperationRequest::for_resource(kind, &provider, &id);
    let request = OperationRequest { name: name(&fields)?, ..request };
    let data = page.link("/data");
    run(page, request, Some(data), move |it| {
        format!("The database was {verb}. {}", where_url_is(it))
    })
    .await
}
