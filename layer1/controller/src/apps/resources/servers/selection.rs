//! Chooses the server for a new database, and creates it if the team has none.

use controller_api::{App, Provider, Resource, ServerKind, ServerOptions};
use kit_http::ApiError;
use kit_ids::AppId;
use kit_pg::GenericClient;

use super::creation::{self, NewServer};
use super::size::{self, Size};
use super::{Placement, Server, has_own_providers, isolation, options, removed};
use crate::apps::protection::shared_mysql;
use crate::apps::resources::engines;
use crate::apps::resources::operations::install_hint;
use crate::apps::{quotas, releases};
use crate::error::{Error, Result};
use crate::state::Backends;
use crate::store;
use crate::store::audit_draft;
use crate::store::change::Change;

/// How many servers with a provider of their own a team may have.
const MAX_SERVERS: usize = 50;
/// Only the server for previews is closed to private networks.
const NOT_FOR_FORKS: &str = "the preview of a fork can only use its team's server for previews, because other servers \
     reach private networks";

/// Finds or creates the server for a database of `owner`. It checks no rights, and starts nothing. `key` is a UUID:
/// a repeated call with the same one gets the same dedicated server.
pub(crate) async fn select(
    controller: &impl Backends,
    provider: &Provider,
    owner: &App,
    options: &ServerOptions,
    key: &str,
) -> Result<Placement> {
    select_for(controller, provider, owner, options, key, Purpose::New).await
}

/// Like [`select`], for a move of `database`. A new server has `key` in its name, and is like the database's current
/// one in everything that the options leave open.
pub(crate) async fn select_target(
    controller: &impl Backends,
    provider: &Provider,
    owner: &App,
    options: &ServerOptions,
    key: &str,
    database: &Resource,
) -> Result<Placement> {
    select_for(controller, provider, owner, options, key, Purpose::Move(database)).await
}

/// Like [`select`], for a fork or a restore of `database`. A new server gets the settings of the database's.
pub(crate) async fn select_for_copy(
    controller: &impl Backends,
    provider: &Provider,
    owner: &App,
    options: &ServerOptions,
    key: &str,
    database: &Resource,
) -> Result<Placement> {
    select_for(controller, provider, owner, options, key, Purpose::Copy(database)).await
}

/// What a server is selected for.
#[derive(Clone, Copy)]
enum Purpose<'a> {
    New,
    Move(&'a Resource),
    Copy(&'a Resource),
}

async fn select_for(
    controller: &impl Backends,
    provider: &Provider,
    owner: &App,
    options: &ServerOptions,
    key: &str,
    purpose: Purpose<'_>,
) -> Result<Placement> {
    if owner.is_fork_preview()
        && has_own_providers(&provider.name)
        && (options.dedicated || options::names_shared(provider, options))
    {
        return Err(Error::invalid(NOT_FOR_FORKS));
    }
    if owner.is_system() || options::names_shared(provider, options) {
        return Ok(Placement::Shared);
    }
    if !has_own_providers(&provider.name) {
        if let Some(replicas) = options.replicas {
            size::check_hosts(controller, replicas).await?;
        }
        return Ok(Placement::Shared);
    }
    let client = controller.client().await?;
    let mut templates = store::team_servers::templates(&client, &provider.name).await?;
    if templates.is_empty() {
        return Ok(Placement::Shared);
    }
    engines::require_available(&client, provider).await?;
    let mut inherited = ServerOptions::default();
    if let Purpose::Move(database) = purpose
        && let Some(server) = super::locate(&client, provider, &database.external_id).await?.app()
    {
        inherited = options::size_of(&client, server).await?;
    }
    drop(client);
    let replicas = options.replicas.or(inherited.replicas);
    let dedicated = options.dedicated
        || provider.name == shared_mysql::PROVIDER
            && options.server.is_none()
            && !owner.is_preview()
            && would_have_replicas(controller, owner, replicas).await?;
    let options = &ServerOptions { dedicated, ..options.clone() };
    templates.sort_by_key(|template| std::cmp::Reverse(version_of(template)));
    let request = Request { provider, owner, options, key, purpose, inherited, templates };
    // The audit entry of a request belongs to the change that stores its resource.
    let app = audit_draft::scope(None, Box::pin(request.find_or_create(controller))).await?;
    Ok(Placement::Team(Box::new(Server::new(app, provider))))
}

/// The server in the team of `owner` that a move without options would select, if it keeps an old copy of the database.
pub(crate) async fn blocked_target(
    controller: &impl Backends,
    provider: &Provider,
    owner: &App,
    database: &Resource,
) -> Result<Option<App>> {
    let client = controller.client().await?;
    let (_, current) = options::server_of(&client, provider, database).await?;
    let Some(source) = current.filter(|server| server.team_name() != owner.team_name()) else {
        return Ok(None);
    };
    let like = options::options_like(&client, provider, database).await?;
    let kind = if owner.is_preview() { ServerKind::Previews } else { ServerKind::Team };
    let target = super::list(&client).await?.into_iter().rfind(|server| {
        server.team_name() == owner.team_name()
            && server.database_provider() == Some(provider.name.as_str())
            && server.server_kind() == Some(kind)
            && server.database_version() == like.version.as_deref()
    });
    let Some(target) = target else { return Ok(None) };
    let replicas = options::size_of(&client, &source).await?.replicas;
    drop(client);

    if like.dedicated
        || !removed::has_old_copy(controller, provider, &target, &database.external_id).await?
    {
        return Ok(None);
    }
    let gets_own_server = provider.name == shared_mysql::PROVIDER
        && !owner.is_preview()
        && would_have_replicas(controller, owner, replicas).await?;
    Ok((!gets_own_server).then_some(target))
}

/// Whether a MySQL database would have replicas on its team's server, which may not exist yet.
async fn would_have_replicas(
    controller: &impl Backends,
    owner: &App,
    chosen: Option<u32>,
) -> Result<bool> {
    let replicas = match chosen {
        Some(replicas) => replicas,
        None => engines::server_count(controller).await?,
    };
    Ok(replicas > 1
        || isolation::has_replicated_server(&controller.client().await?, owner.team_name()).await?)
}

/// The server that keeps a removed resource. It is not deleted while the resource is being restored.
pub(crate) async fn select_former(
    controller: &impl Backends,
    provider: &Provider,
    external_id: &str,
) -> Result<Placement> {
    let client = controller.client().await?;
    let placement = super::locate(&client, provider, external_id).await?;
    if let Placement::Team(server) = &placement {
        store::team_servers::touch(&client, &store::apps::id(&server.app)?).await?;
    }
    Ok(placement)
}

/// A major version, such as `11.8`, in a form that sorts.
pub(super) fn version_of(app: &App) -> Vec<u32> {
    let parts = app.database_version().unwrap_or_default().split('.');
    parts.map(|part| part.parse().unwrap_or(0)).collect()
}

struct Request<'a> {
    provider: &'a Provider,
    owner: &'a App,
    options: &'a ServerOptions,
    key: &'a str,
    purpose: Purpose<'a>,
    /// The defaults for the size of a new server.
    inherited: ServerOptions,
    /// The newest version is first.
    templates: Vec<App>,
}

impl Request<'_> {
    async fn find_or_create(&self, controller: &impl Backends) -> Result<App> {
        // The hosts are queried only for a new server, and not under the lock.
        let mut size = None;
        loop {
            let mut client = controller.client().await?;
            let mut change = Change::begin(&mut client).await?;
            store::team_servers::lock(&change).await?;
            let mut own = super::list(change.tx()).await?;
            own.retain(|it| {
                it.team_name() == self.owner.team_name() && it.database_version().is_some()
            });
            let found = self.find(change.tx(), own.clone()).await?;
            let app = match (found, size) {
                (Some(app), _) => {
                    store::team_servers::touch(change.tx(), &store::apps::id(&app)?).await?;
                    app
                }
                (None, Some(size)) => self.create(&mut change, own.len(), size).await?,
                (None, None) => {
                    drop(change);
                    drop(client);
                    size = Some(self.choose_size(controller).await?);
                    continue;
                }
            };
            change.commit().await?;
            return Ok(app);
        }
    }

    fn kind(&self) -> ServerKind {
        match (self.options.dedicated, self.owner.is_preview()) {
            (true, _) => ServerKind::Dedicated,
            (false, true) => ServerKind::Previews,
            (false, false) => ServerKind::Team,
        }
    }

    /// `own` are the team's servers.
    async fn find(&self, db: &impl GenericClient, mut own: Vec<App>) -> Result<Option<App>> {
        let provider = self.provider.name.as_str();
        own.retain(|it| it.database_provider() == Some(provider));
        if let Some(name) = &self.options.server {
            let server = own.into_iter().find(|it| it.name == *name).ok_or_else(|| {
                let team = self.owner.team_name();
                let what = format!(
                    "is not a {provider} server of team {team}: `flynn resource servers` lists them"
                );
                Error::field("server", what)
            })?;
            self.check_named(db, &server).await?;
            isolation::check_new_database(db, &server, self.owner).await?;
            return Ok(Some(server));
        }
        if self.options.dedicated {
            return Ok(own.into_iter().find(|it| it.name.ends_with(self.key)));
        }
        let version = self.options.version.as_deref();
        own.retain(|it| it.server_kind() == Some(self.kind()));
        own.retain(|it| version.is_none() || it.database_version() == version);
        let Some(server) = own.into_iter().max_by_key(version_of) else { return Ok(None) };
        self.check_size(db, &server).await?;
        Ok(Some(server))
    }

    async fn check_named(&self, db: &impl GenericClient, server: &App) -> Result<()> {
        let what = match server.server_kind() {
            Some(ServerKind::Dedicated) if self.owner.is_fork_preview() => {
                return Err(Error::invalid(NOT_FOR_FORKS));
            }
            Some(ServerKind::Dedicated) => {
                if store::team_servers::resources(db, &server.name).await?.is_empty() {
                    return Ok(());
                }
                "is dedicated to another database"
            }
            kind if kind == Some(self.kind()) => return Ok(()),
            Some(ServerKind::Previews) => "is only for previews",
            Some(ServerKind::Team) | None => "is not for previews",
        };
        Err(Error::field("server", what))
    }

    /// Adding a database never resizes a server that others use.
    async fn check_size(&self, db: &impl GenericClient, server: &App) -> Result<()> {
        let ServerOptions { memory, disk, grow, replicas, .. } = self.options;
        if memory.is_none() && disk.is_none() && grow.is_none() && replicas.is_none() {
            return Ok(());
        }
        let size = size::of_server(db, server).await?;
        if memory.is_none_or(|it| it == size.memory)
            && disk.is_none_or(|it| it == size.disk)
            && grow.is_none_or(|it| it == server.disk_grows())
            && replicas.is_none_or(|it| it == size.replicas || size.replicas == 0)
        {
            return Ok(());
        }
        let name = &server.name;
        Err(Error::invalid(format!(
            "the team's server {name} already exists with another size: change it with `flynn resource resize {name}`, \
             or use --dedicated"
        )))
    }

    fn template(&self) -> Result<&App> {
        let version = self.options.version.as_deref();
        let mut templates = self.templates.iter();
        templates.find(|it| version.is_none() || it.database_version() == version).ok_or_else(
            || {
                let provider = self.templates.first().and_then(App::database_provider);
                let known = Vec::from_iter(self.templates.iter().filter_map(App::database_version));
                let what = format!(
                    "{} is not available: use {}{}",
                    version.unwrap_or_default(),
                    known.join(" or "),
                    install_hint(provider.unwrap_or_default(), version)
                );
                Error::field("version", what)
            },
        )
    }

    /// The number of replicas, if it does not follow the number of hosts.
    fn fixed_replicas(&self) -> Option<u32> {
        self.options.replicas.or(self.inherited.replicas).or(self.owner.is_preview().then_some(1))
    }

    async fn choose_size(&self, controller: &impl Backends) -> Result<Size> {
        let template = self.template()?;
        let template = releases::current_or_empty(&controller.client().await?, template).await?;
        let replicas = match self.fixed_replicas() {
            Some(replicas) => size::check_hosts(controller, replicas).await.map(|()| replicas)?,
            None => engines::server_count(controller).await?,
        };
        let memory = self.options.memory.or(self.inherited.memory);
        let disk = self.options.disk.or(self.inherited.disk);
        Ok(Size {
            memory: memory.unwrap_or(size::requested(&template).0),
            disk: size::choose_disk(controller, &template, disk, replicas).await?,
            replicas,
        })
    }

    async fn create(&self, change: &mut Change<'_>, existing: usize, size: Size) -> Result<App> {
        let team = self.owner.team_name();
        if existing >= MAX_SERVERS {
            let text = format!(
                "team {team:?} has {MAX_SERVERS} database servers, which is the limit: `flynn resource servers` lists them"
            );
            return Err(ApiError::conflict(text).into());
        }
        quotas::check_servers(change, team, size.total()).await?;
        let random = AppId::random();
        let is_named_by_key = self.options.dedicated || matches!(self.purpose, Purpose::Move(_));
        let grows_by_default = self.options.disk.is_none() && self.inherited.grow != Some(false);
        let like = match self.purpose {
            Purpose::New => None,
            Purpose::Move(database) | Purpose::Copy(database) => {
                options::server_of(change.tx(), self.provider, database).await?.1
            }
        };
        let new = NewServer {
            like: like.as_ref(),
            uuid: if is_named_by_key { self.key } else { random.as_str() },
            team,
            kind: self.kind(),
            size,
            has_fixed_replicas: self.fixed_replicas().is_some(),
            grows: self.options.grow.unwrap_or(grows_by_default),
        };
        creation::create(change, self.template()?, &new).await
    }
}
