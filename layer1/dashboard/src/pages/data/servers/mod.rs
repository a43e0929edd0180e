//! Database servers: those of teams, and for cluster admins also the shared ones.

mod actions;
mod list;
mod problems;
mod replicas;
mod settings;
mod view;

use controller_api::{
    App, DatabaseCluster, DatabaseEngine, Resource, ResourceInfo, ServerKind, TeamServer,
};
use kit_ids::ResourceId;

use super::if_available;
use crate::Routes;
use crate::error::Result;
use crate::page::Page;
use crate::ui::{self, Tone, Unit, Usage};

pub(super) fn routes() -> Routes {
    let pages = list::routes().merge(view::routes()).merge(settings::routes());
    pages.merge(actions::routes()).merge(replicas::routes())
}

fn path(server: &str) -> String {
    format!("/databases/{}", ui::segment(server))
}

fn bytes(amount: u64) -> String {
    Unit::Bytes.format(amount as f64)
}

/// The apps and the databases that the visitor can see.
struct Inventory {
    apps: Vec<App>,
    resources: Vec<Resource>,
}

impl Inventory {
    async fn read(page: &Page) -> Result<Self> {
        let (apps, resources) = tokio::try_join!(page.api.apps(), page.api.resources())?;
        Ok(Self { apps, resources })
    }

    /// Only a cluster admin sees the variables that name the server of every database.
    fn databases_on(&self, server: &Server) -> Vec<Database> {
        let is_on_it = |resource: &&Resource| match &server.own {
            Some(own) => resource.id.as_ref().is_some_and(|id| own.resources.contains(id)),
            None => resource.env.get(server.engine.marker) == Some(&server.name),
        };
        let database = |resource: &Resource| {
            let apps = resource.apps.iter();
            let apps = apps.filter_map(|id| self.apps.iter().find(|it| it.id.as_ref() == Some(id)));
            let apps = apps.map(|app| app.name.clone()).collect();
            Some(Database { id: resource.id.clone()?, apps, info: None, was_read: false })
        };
        let mut found = Vec::from_iter(self.resources.iter().filter(is_on_it).filter_map(database));
        found.sort_by(|a, b| (a.apps.is_empty(), &a.apps).cmp(&(b.apps.is_empty(), &b.apps)));
        found
    }

    /// The servers without a team: the shared ones, and Redis servers of earlier versions.
    fn other_servers(&self, own: &[TeamServer]) -> Vec<Server> {
        let mut servers = Vec::new();
        for engine in DatabaseEngine::ALL {
            let used = self.resources.iter().filter_map(|it| it.env.get(engine.marker));
            let names = used.map(String::as_str).chain(engine.service);
            for name in std::collections::BTreeSet::from_iter(names) {
                if !own.iter().any(|server| server.name == name) {
                    servers.push(Server::without_team(engine, name));
                }
            }
        }
        servers
    }
}

/// A database on a server.
struct Database {
    id: ResourceId,
    /// The names of its apps that the visitor can see.
    apps: Vec<String>,
    info: Option<ResourceInfo>,
    /// Whether `info` was requested. A server that is down would delay the page again.
    was_read: bool,
}

impl Database {
    async fn read_info(&mut self, page: &Page) {
        let Some(app) = self.apps.first().filter(|_| !self.was_read) else { return };
        self.info = if_available(page.api.resource_info(app, &self.id)).await;
        self.was_read = true;
    }

    fn path(&self, app: &str) -> String {
        format!("/apps/{}/data/databases/{}", ui::segment(app), self.id)
    }

    fn problem(&self) -> Option<&String> {
        self.info.as_ref()?.usage.problem.as_ref()
    }

    fn variables(&self) -> String {
        self.info.as_ref().map(|info| ui::plain(info.variables.join(", "))).unwrap_or_default()
    }

    fn size(&self) -> String {
        super::size(self.info.as_ref().map_or(0, |info| info.usage.bytes))
    }
}

/// A server with what is known of its databases and replicas.
pub(super) struct Server {
    /// The name of its app and its service.
    name: String,
    /// The name that `flynn resource servers` shows.
    pub(super) title: String,
    engine: DatabaseEngine,
    /// `None` unless it belongs to a team.
    own: Option<TeamServer>,
    databases: Vec<Database>,
    /// `None` if its replicas are unknown. It has none if the server is not running.
    cluster: Option<DatabaseCluster>,
}

impl Server {
    /// `None` for an engine of a later version.
    pub(super) fn of_team(own: TeamServer) -> Option<Self> {
        let server = Self::without_team(DatabaseEngine::find(&own.provider)?, &own.name);
        Some(Self { title: own.short_name(), own: Some(own), ..server })
    }

    fn without_team(engine: DatabaseEngine, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            title: name.to_owned(),
            engine,
            own: None,
            databases: Vec::new(),
            cluster: None,
        }
    }

    /// Only cluster admins may query a server itself. Other visitors get its replicas with one of its databases.
    async fn read_state(&mut self, page: &Page) {
        let replicas = async {
            if page.who.cluster_admin {
                let request = async {
                    match page.api.database_cluster(&self.name).await {
                        Err(error) if error.is_not_found() => Ok(DatabaseCluster::default()),
                        cluster => cluster,
                    }
                };
                self.cluster = if_available(request).await;
            }
        };
        let first = async {
            if let Some(database) = self.databases.first_mut() {
                database.read_info(page).await;
            }
        };
        tokio::join!(replicas, first);
        let Some(info) = self.databases.first().and_then(|it| it.info.as_ref()) else { return };
        if info.servers.is_empty() && info.usage.problem.is_none() {
            // It responds, although it reports no replicas, as Redis servers of earlier versions do.
            self.cluster = None;
        } else if self.cluster.is_none() {
            let servers = info.servers.clone();
            self.cluster = Some(DatabaseCluster { servers, ..DatabaseCluster::default() });
        }
    }

    /// A shared server that is not running, and that no database needs.
    fn is_absent(&self) -> bool {
        let is_running = self.replicas().iter().any(|replica| replica.is_reachable);
        self.own.is_none() && self.databases.is_empty() && !is_running
    }

    pub(super) fn path(&self) -> String {
        path(&self.name)
    }

    fn team(&self) -> Option<&str> {
        self.own.as_ref().map(|own| own.team.as_str())
    }

    /// Such as `PostgreSQL 17`.
    fn version(&self) -> String {
        let version = self.own.as_ref().map_or("", |own| &own.version);
        format!("{} {version}", self.engine.title).trim_end().to_owned()
    }

    fn kind(&self) -> &'static str {
        match self.own.as_ref().map(|own| own.kind) {
            Some(ServerKind::Team) => "team",
            Some(ServerKind::Previews) => "previews",
            None if self.engine.service.is_some() => "shared",
            Some(ServerKind::Dedicated) | None => "dedicated",
        }
    }

    /// Its kind and its team, in words.
    pub(super) fn purpose(&self) -> String {
        match self.own.as_ref().map(|own| (own.kind, &own.team)) {
            Some((ServerKind::Team, team)) => format!("the server of team {team}"),
            Some((ServerKind::Previews, team)) => format!("for the previews of team {team}"),
            Some((ServerKind::Dedicated, team)) => format!("a dedicated server of team {team}"),
            None if self.engine.service.is_some() => "shared by all teams".to_owned(),
            None => "a dedicated server".to_owned(),
        }
    }

    fn memory(&self) -> String {
        let limit = self.own.as_ref().map(|own| own.memory).filter(|limit| *limit > 0);
        limit.map_or_else(|| "–".to_owned(), bytes)
    }

    /// Including those that the visitor cannot see.
    fn database_count(&self) -> usize {
        self.own.as_ref().map_or(self.databases.len(), |own| own.resources.len())
    }

    /// The used part of what it can hold at its current size. A full bar is no warning while the server can grow.
    pub(super) fn usage(&self) -> Option<Usage> {
        let space = self.own.as_ref()?.space?;
        let total = space.used.saturating_add(space.usable);
        let tone = self.space_problem().map_or(Tone::Busy, |problem| problem.tone);
        Some(
            Usage::new("Disk space", Unit::Bytes, space.used as f64, total as f64)?.with_tone(tone),
        )
    }

    /// How far its data can grow, in a few words.
    pub(super) fn reach(&self) -> String {
        match self.own.as_ref().and_then(|own| Some((own, own.space?))) {
            None => String::new(),
            Some((own, _)) if !own.grows => "Fixed size".to_owned(),
            Some((own, space)) if space.max_disk <= own.disk => "Cannot grow".to_owned(),
            Some((_, space)) => format!("Can grow to {}", bytes(space.max_used)),
        }
    }
}
