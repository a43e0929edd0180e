//! The page of one server.

use askama::Template;
use axum::Router;
use axum::extract::Path;
use controller_api::{DatabaseEngine, KeptCopy, KeptReason};
use futures_util::future::join_all;
use kit_http::routing::get;
use kit_units::Bytes;

use super::{Inventory, Server, bytes};
use crate::Routes;
use crate::error::{Error, Result};
use crate::page::{Page, View, render};
use crate::pages::data::{CONCURRENT_REQUESTS, if_available, size};
use crate::ui::{self, Command};

pub(super) fn routes() -> Routes {
    Router::new().route("/databases/{server}", get(show))
}

/// A kept copy on this server.
struct Kept {
    copy: KeptCopy,
    can_purge: bool,
}

impl Kept {
    fn apps(&self) -> String {
        match self.copy.removed.apps.as_slice() {
            [] => "Unknown".to_owned(),
            apps => ui::plain(apps.join(", ")),
        }
    }

    fn reason(&self) -> &'static str {
        match self.copy.reason {
            KeptReason::Removed => "Removed",
            KeptReason::Moved => "Moved",
            KeptReason::Replaced => "Replaced by a restore",
        }
    }

    fn loss(&self) -> &'static str {
        match self.copy.reason {
            KeptReason::Removed => "The database can then no longer be restored.",
            KeptReason::Moved => {
                "The move can then no longer be undone. The moved database is not affected."
            }
            KeptReason::Replaced => "The restore can then no longer be undone.",
        }
    }

    fn size(&self) -> String {
        size(self.copy.removed.bytes)
    }
}

#[derive(Template)]
#[template(path = "data/servers/server.html")]
struct ServerPage {
    page: Page,
    server: Server,
    /// Whether the visitor is an admin of the server's team.
    can_manage: bool,
    /// `None` if they could not be listed.
    copies: Option<Vec<Kept>>,
}

impl ServerPage {
    fn link(&self, action: &str) -> String {
        format!("{}/{action}", self.server.path())
    }

    /// A Redis server is sized and deleted through its database.
    fn is_redis(&self) -> bool {
        self.server.engine == DatabaseEngine::REDIS
    }

    fn resize_command(&self) -> Command {
        self.page.command("resource resize").arg(&self.server.name)
    }

    /// The memory limit and the volume size, as the form takes them.
    fn limits(&self) -> (String, String) {
        let own = self.server.own.as_ref();
        let memory = Bytes(own.map_or(0, |own| own.memory));
        let disk = Bytes(own.map_or(0, |own| own.disk));
        (memory.rounded().to_string(), disk.rounded().to_string())
    }

    /// The headings and values of the figures at the top.
    fn figures(&self) -> Vec<(&'static str, String)> {
        let Some(own) = &self.server.own else { return Vec::new() };
        let mut figures = vec![("Memory", self.server.memory())];
        if let Some(space) = own.space {
            figures.push(("Used space", bytes(space.used)));
            figures.push(("Free space", bytes(space.usable)));
            figures.push(("Can hold up to", bytes(space.max_used)));
        }
        figures
    }

    fn disk(&self) -> String {
        match self.server.own.as_ref().map_or(0, |own| own.disk) {
            0 => "No limit".to_owned(),
            disk => format!("{} per replica, including a reserve", bytes(disk)),
        }
    }

    fn growth(&self) -> String {
        let Some(own) = self.server.own.as_ref().filter(|own| own.grows) else {
            return "Off".to_owned();
        };
        own.space.map_or_else(
            || "On".to_owned(),
            |it| {
                format!(
                    "On, up to a disk size of {}, limited by {}",
                    bytes(it.max_disk),
                    it.limited_by.describe()
                )
            },
        )
    }

    fn hidden_databases(&self) -> usize {
        self.server.database_count().saturating_sub(self.server.databases.len())
    }

    fn purge_path(&self, kept: &Kept) -> String {
        self.link(&format!("copies/{}/purge", ui::segment(&kept.copy.removed.id)))
    }

    fn purge_command(&self, kept: &Kept) -> Command {
        let command = self.page.command("resource purge --server").arg(&self.server.name);
        command.words(self.server.engine.provider).arg(&kept.copy.removed.id)
    }
}

impl Server {
    /// The server with this name, without its databases and replicas.
    pub(super) async fn find(page: &Page, name: &str) -> Result<Self> {
        let shared = DatabaseEngine::ALL.into_iter().find(|engine| engine.service == Some(name));
        if let Some(engine) = shared {
            page.require_cluster_admin()?;
            return Ok(Self::without_team(engine, name));
        }
        match page.api.team_server(name).await {
            Err(error) if error.is_not_found() && page.who.cluster_admin => {
                let others = Inventory::read(page).await?.other_servers(&[]);
                others.into_iter().find(|server| server.name == name).ok_or_else(|| error.into())
            }
            own => Self::of_team(own?).ok_or(Error::NotFound),
        }
    }
}

async fn show(page: Page, Path(name): Path<String>) -> View {
    let (server, inventory) = tokio::join!(Server::find(&page, &name), Inventory::read(&page));
    let mut server = server?;
    let inventory = inventory?;
    server.databases = inventory.databases_on(&server);
    let copies = if_available(page.api.kept_copies(server.engine.provider));
    let details = async {
        // Each costs a request to the server, so further ones are listed without their state.
        let described = server.databases.iter_mut().take(CONCURRENT_REQUESTS);
        join_all(Vec::from_iter(described.map(|it| it.read_info(&page)))).await;
        server.read_state(&page).await;
    };
    let (copies, ()) = tokio::join!(copies, details);
    let can_manage = server.team().is_some_and(|team| page.is_admin_of_team(team));
    let kept = |copy: KeptCopy| {
        let owner = inventory.apps.iter().find(|app| copy.removed.apps.first() == Some(&app.name));
        let can_purge = owner.map_or(can_manage, |app| page.is_admin_of_app(app));
        Kept { copy, can_purge: can_purge || page.who.cluster_admin }
    };
    let copies =
        copies.map(|all| all.into_iter().filter(|it| it.server == name).map(kept).collect());
    render(&ServerPage { page, server, can_manage, copies })
}
