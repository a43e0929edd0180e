//! The page that lists the copies of a database's password and rotates it. The search is expensive, so no other page
//! runs it.

use askama::Template;
use axum::Router;
use axum::extract::Path;
use controller_api::{
    DatabaseEngine, OperationKind, OperationRequest, PasswordCopies, PasswordHolder,
};
use kit_http::routing::{get, post};

use super::attach::{about, run};
use super::database::Attached;
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{AppPage, View, render};
use crate::ui::{self, Command};

/// The starts of the names of the checkboxes that select copies.
const UPDATE_APP: &str = "update-app-";
const UPDATE_TEAM: &str = "update-team-";

pub(super) fn routes() -> Routes {
    Router::new().route("/apps/{app}/data/databases/{id}/rotate", get(show).merge(post(rotate)))
}

#[derive(Template)]
#[template(path = "data/rotation.html")]
struct RotationPage {
    page: AppPage,
    /// The path of the database's page.
    back: String,
    command: Command,
    /// `None` if they could not be listed.
    copies: Option<PasswordCopies>,
}

fn checkbox(holder: &PasswordHolder) -> String {
    match &holder.app {
        Some(app) => format!("{UPDATE_APP}{app}"),
        None => format!("{UPDATE_TEAM}{}", holder.team),
    }
}

async fn show(page: AppPage, Path((_, id)): Path<(String, String)>) -> View {
    let Attached { id, provider, resource } = Attached::find(&page, &id).await?;
    let engine = DatabaseEngine::find(&provider).ok_or(Error::NotFound)?;
    let copies = match page.api.password_copies(&page.app.name, &id).await {
        Err(error) if error.api().is_some_and(|it| it.status() == 403) => return Err(error.into()),
        copies => copies.ok(),
    };
    let command = super::database::command_for(&page, engine, &resource).await;
    let (back, command) =
        (page.link(format!("/data/databases/{id}")), command.words("credentials rotate"));
    render(&RotationPage { page, back, command, copies })
}

async fn rotate(
    page: AppPage,
    Path((_, id)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    let checked = |prefix: &str| -> Vec<String> {
        fields.names().filter_map(|name| name.strip_prefix(prefix)).map(str::to_owned).collect()
    };
    let (update_apps, update_teams) = (checked(UPDATE_APP), checked(UPDATE_TEAM));
    let request = about(&page, OperationKind::Rotate, &id).await?;
    let request = OperationRequest { update_apps, update_teams, ..request };
    let back = page.link(format!("/data/databases/{}", ui::segment(&id)));
    run(page, request, Some(back), |_| "The new password was deployed.".to_owned()).await
}
