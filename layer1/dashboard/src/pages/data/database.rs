//! The page of one database: its state, its server, its backups and its actions.

use askama::Template;
use axum::Router;
use axum::extract::Path;
use controller_api::{
    AnyOperation, Client, Connections, DatabaseBackups, DatabaseEngine, KeptCopy, Resource,
    ResourceSummary, ServerKind,
};
use kit_http::routing::get;
use kit_ids::ResourceId;

use super::servers::Server;
use super::{Database, if_available, moves};
use crate::Routes;
use crate::error::{Error, Result};
use crate::page::{AppPage, View, render};
use crate::ui::{self, Command, Tone};

pub(super) fn routes() -> Routes {
    Router::new().route("/apps/{app}/data/databases/{id}", get(show))
}

/// A resource that is attached to the app. Its variables are secrets.
pub(super) struct Attached {
    pub(super) id: ResourceId,
    /// The provider's name, not its ID.
    pub(super) provider: String,
    pub(super) resource: Resource,
}

impl Attached {
    pub(super) async fn find(page: &AppPage, id: &str) -> Result<Self> {
        let id: ResourceId = id.parse().map_err(|_| Error::NotFound)?;
        let mut all = page.api.app_resources(&page.app.name).await?.into_iter();
        let resource =
            all.find(|resource| resource.id.as_ref() == Some(&id)).ok_or(Error::NotFound)?;
        let provider = resource.provider.as_ref().ok_or(Error::NotFound)?;
        let provider = page.api.provider(provider.as_str()).await?.name;
        Ok(Self { id, provider, resource })
    }
}

/// The engine's command for this database.
pub(super) async fn command_for(
    page: &AppPage,
    engine: DatabaseEngine,
    resource: &Resource,
) -> Command {
    let env = page.api.app_release(&page.app.name).await.map(|it| it.env).unwrap_or_default();
    let mut command = page.command(engine.command);
    // Without `--db`, the command would select the app's default database.
    if !engine.is_selected(resource, &env, None) {
        let mut names = env.keys().filter_map(|name| name.strip_suffix("_URL"));
        let name = names.find(|name| engine.is_selected(resource, &env, Some(*name)));
        command = command.words("--db").arg(name.unwrap_or("NAME"));
    }
    command
}

/// The continuous backup of PostgreSQL; `None` if it is off or unavailable.
pub(in crate::pages) async fn backups(api: &Client) -> Option<DatabaseBackups> {
    // The typed method retries, which would delay every page while backups are off.
    let request = kit_http::Request::get("/databases/postgres/backups");
    if_available(async { api.http().send(request).await?.json().await }).await
}

/// The part of `all` for the server of one database. The servers of previews have no backups.
async fn backups_of(
    api: &Client,
    all: DatabaseBackups,
    database: &Database,
) -> Option<DatabaseBackups> {
    let server = match &database.info {
        Some(info) => info.team_server.clone(),
        None => {
            let mut servers = if_available(api.team_servers()).await.into_iter().flatten();
            servers.find(|server| server.resources.iter().any(|id| id.as_str() == database.id))
        }
    };
    match server {
        Some(server) if server.kind == ServerKind::Previews => None,
        Some(server) => Some(all.of_server(&server.name)),
        None => Some(all),
    }
}

/// The first and the last time that can be restored, as a `datetime-local` field writes them.
pub(in crate::pages) fn restorable(backups: &DatabaseBackups) -> Option<(String, String)> {
    let first = backups.bases.first()?.finished_at.0 + chrono::TimeDelta::seconds(1);
    let last = backups.archived_until?.0.max(first);
    Some([first, last].map(|time| time.format("%Y-%m-%dT%H:%M:%S").to_string()).into())
}

#[derive(Template)]
#[template(path = "data/database.html")]
struct DatabasePage {
    page: AppPage,
    can_manage: bool,
    database: Database,
    engine: Option<DatabaseEngine>,
    /// The value of `--db`, unless it is the app's default database of its engine.
    name: Option<String>,
    /// A line that users must see, such as a license.
    notice: Option<String>,
    backups: Option<DatabaseBackups>,
    /// `None` unless it is on a team's server.
    server: Option<Server>,
    running_move: Option<AnyOperation>,
    /// What the last move has kept.
    old_copy: Option<KeptCopy>,
}

impl DatabasePage {
    fn path(&self, action: &str) -> String {
        self.page.link(format!("/data/databases/{}/{action}", self.database.id))
    }

    fn command(&self, words: &str) -> Command {
        let command = self.page.command(self.engine.map_or("", |engine| engine.command));
        self.name.iter().fold(command, |command, name| command.words("--db").arg(name)).words(words)
    }

    fn is_postgres(&self) -> bool {
        self.engine == Some(DatabaseEngine::POSTGRES)
    }

    /// Redis and the providers of operators have no servers to choose from.
    fn is_movable(&self) -> bool {
        self.engine.is_some_and(|engine| engine.service.is_some())
    }

    fn can_move(&self) -> bool {
        self.can_manage && self.is_movable() && self.running_move.is_none()
    }

    fn move_command(&self) -> Command {
        self.command("move")
            .field("--version ", "version", "")
            .field("--dedicated", "dedicated", "")
            .field("--max-pause ", "max_pause", "")
            .field("--dry-run", "dry_run", "")
    }

    fn purge_path(&self, copy: &KeptCopy) -> String {
        self.path(&format!("copies/{}/purge", ui::segment(&copy.server)))
    }

    fn purge_command(&self, copy: &KeptCopy) -> Command {
        let command = self.page.command("resource purge --server").arg(&copy.server);
        command.arg(&self.database.provider).arg(&copy.removed.id)
    }

    fn dump_command(&self) -> Command {
        let extension = super::contents::dump_extension(&self.database.provider);
        self.command("dump -f").arg(format!("{}.{extension}", self.page.app.name))
    }

    fn restore_command(&self) -> Command {
        self.command(if self.is_postgres() { "restore --clean -f FILE" } else { "restore -f FILE" })
    }

    fn connections(&self) -> String {
        match self.database.info.as_ref().and_then(|info| info.usage.connections) {
            None => "–".to_owned(),
            Some(Connections { open, limit: Some(limit), is_limit_shared: false }) => {
                format!("{open} of {limit}")
            }
            Some(Connections { open, .. }) => open.to_string(),
        }
    }

    /// A sentence for destructive actions, if other apps are affected.
    fn others(&self) -> String {
        match self.database.info.as_ref().map(|info| info.shared_with.as_slice()) {
            None | Some([]) => String::new(),
            Some(apps) => format!(" These apps also use it: {}.", apps.join(", ")),
        }
    }

    /// What happens to the data of a removed database.
    fn fate(&self) -> &'static str {
        match self.engine {
            Some(_) => "You can restore it for a limited time, which the Data page then shows.",
            None => "Its provider may delete the data at once.",
        }
    }

    fn restorable(&self) -> Option<(String, String)> {
        restorable(self.backups.as_ref()?)
    }
}

async fn show(page: AppPage, Path((_, id)): Path<(String, String)>) -> View {
    let attached = Attached::find(&page, &id).await?;
    let Attached { id, provider, resource } = &attached;
    let engine = DatabaseEngine::find(provider);
    let can_manage = super::can_manage(&page);
    let summary = ResourceSummary {
        id: Some(id.clone()),
        provider: provider.clone(),
        ..ResourceSummary::default()
    };
    let all_backups = async {
        if engine == Some(DatabaseEngine::POSTGRES) { backups(&page.api).await } else { None }
    };
    let (database, all_backups, status, running_move, old_copy) = tokio::join!(
        Database::read(&page, &summary),
        all_backups,
        if_available(page.api.provider_status(provider)),
        moves::running(&page, id),
        moves::old_copy(&page, &attached),
    );
    let backups = match all_backups {
        Some(all) => backups_of(&page.api, all, &database).await,
        None => None,
    };
    let server = database.info.as_ref().and_then(|info| Server::of_team(info.team_server.clone()?));
    let variables = database.info.as_ref().map_or(&[][..], |info| &info.variables);
    let is_default = variables.iter().any(|name| resource.env.contains_key(name));
    let name = variables
        .iter()
        .find_map(|name| name.strip_suffix("_URL"))
        .filter(|_| !is_default)
        .map(str::to_owned);
    // Without a variable, a command would select the app's default database instead of this one.
    let name = name.or_else(|| (!is_default).then(|| "NAME".to_owned()));
    let notice = status.and_then(|status| status.description?.notice);
    render(&DatabasePage {
        can_manage,
        page,
        database,
        engine,
        name,
        notice,
        backups,
        server,
        running_move,
        old_copy,
    })
}
