//! The settings of a team's PostgreSQL or MariaDB server.

use askama::Template;
use axum::Router;
use axum::extract::Path;
use controller_api::{DatabaseEngine, ServerSetting, ServerSettings, ServerSettingsChange};
use kit_http::routing::{get, post};

use super::{Inventory, Server};
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{Page, View, render};
use crate::ui::{self, Badge, Tone};
use crate::visitor::Api;

/// The start of the name of the hidden field with a setting's value when the page was loaded.
const LOADED: &str = "loaded.";

pub(super) fn routes() -> Routes {
    Router::new().route("/databases/{server}/settings", get(show).merge(post(change)))
}

impl Server {
    pub(super) fn has_settings(&self) -> bool {
        self.own.is_some()
            && [DatabaseEngine::POSTGRES, DatabaseEngine::MYSQL].contains(&self.engine)
    }
}

#[derive(Template)]
#[template(path = "data/servers/settings.html")]
struct SettingsPage {
    page: Page,
    server: Server,
    can_manage: bool,
    settings: ServerSettings,
}

impl SettingsPage {
    fn state(&self) -> Option<Badge> {
        match &self.settings {
            it if it.is_restarting => Some(Tone::Busy.badge("Restarting")),
            it if it.is_applied || it.settings.iter().all(|it| it.value.is_none()) => None,
            _ => Some(Tone::Warning.badge("Not applied yet")),
        }
    }

    fn value<'a>(&self, setting: &'a ServerSetting) -> &'a str {
        setting.value.as_deref().unwrap_or_default()
    }

    fn current(&self, setting: &ServerSetting) -> String {
        ui::plain(setting.current.as_deref().unwrap_or("–"))
    }

    fn loaded_field(&self, setting: &ServerSetting) -> String {
        format!("{LOADED}{}", setting.name)
    }

    fn hint(&self, setting: &ServerSetting) -> String {
        let running = setting.current.as_ref().map(|it| format!(" Now: {}.", ui::plain(it)));
        let ServerSetting { description, allowed, .. } = setting;
        format!("{description}: {allowed}.{}", running.unwrap_or_default())
    }
}

async fn show(page: Page, Path(name): Path<String>) -> View {
    let mut server = Server::find(&page, &name).await?;
    let (settings, inventory) =
        tokio::join!(page.api.server_settings(&name), Inventory::read(&page));
    let settings = settings?;
    server.databases = inventory?.databases_on(&server);
    let can_manage = server.team().is_some_and(|team| page.is_admin_of_team(team));
    render(&SettingsPage { page, server, can_manage, settings })
}

/// Sends only what the visitor has edited, so that it does not undo another admin's change.
async fn change(Api(api): Api, Path(server): Path<String>, fields: Fields) -> Result<Done> {
    let mut change = ServerSettingsChange::default();
    for loaded in fields.names() {
        let Some(name) = loaded.strip_prefix(LOADED) else { continue };
        match fields.text(name) {
            value if value == fields.text(loaded) => {}
            "" => change.unset.push(name.to_owned()),
            value => drop(change.set.insert(name.to_owned(), value.to_owned())),
        }
    }
    if change == ServerSettingsChange::default() {
        return Err(Error::invalid("No setting was changed."));
    }
    Ok(Done::notice(match api.change_server_settings(&server, &change).await?.is_restarting {
        true => "The server is restarting with the new settings.",
        false => "The settings were saved.",
    }))
}
