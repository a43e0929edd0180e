//! Database servers that belong to a team (ADR 60).
//!
//! A server is a system app with two process types: the database, and `web`, a provider for that server alone. So a
//! server is addressed as a [`Provider`] with its own URL. The team may control both processes, and nothing that they
//! return is trusted. A provider without a template has no such servers, and creates all resources itself.

pub(crate) mod creation;
pub(crate) mod endpoints;
pub(crate) mod growth;
pub(crate) mod isolation;
pub(crate) mod memory;
pub(crate) mod names;
mod options;
pub(crate) mod removed;
mod selection;
pub(crate) mod settings;
pub(crate) mod size;
pub(crate) mod space;
pub(super) mod variables;

use appliance_api::provider::Provisioned;
use controller_api::{
    App, DatabaseEngine, META_DATABASE_REMOVED, META_DATABASE_REPLICAS, Provider,
    server_provider_url,
};
use kit_http::{ApiError, ErrorCode};
use kit_pg::GenericClient;
use serde_json::Value;

pub(crate) use self::names::{behind_alias, publish};
pub(crate) use self::options::{check_options, configure, options_like};
pub(crate) use self::selection::{
    blocked_target, select, select_for_copy, select_former, select_target,
};
pub(crate) use self::variables::expected_id;
use super::engines;
use crate::apps::protection::shared_mysql;
use crate::error::{Error, Result, optional};
use crate::state::Backends;
use crate::store;

/// The key in the configuration of a provisioning request that names the team's server which gets it.
const CONFIG_KEY: &str = "flynn_server";
/// Metadata of the temporary server of a backup drill, which its team neither sees nor pays for.
pub(crate) const META_DRILL: &str = "flynn-database-drill";

/// A team's server that has a provider of its own.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) app: App,
    /// The registered provider, with the URL of this server's.
    pub(crate) provider: Provider,
}

impl Server {
    pub(crate) fn new(app: App, registered: &Provider) -> Self {
        let provider = Provider { url: server_provider_url(&app.name), ..registered.clone() };
        Self { app, provider }
    }
}

/// Which provider has a resource, or gets a new one.
#[derive(Clone, Debug)]
pub(crate) enum Placement {
    /// The registered provider: that of a shared server, of Redis, or an operator's.
    Shared,
    Team(Box<Server>),
}

impl Placement {
    pub(crate) fn provider<'a>(&'a self, registered: &'a Provider) -> &'a Provider {
        match self {
            Self::Shared => registered,
            Self::Team(server) => &server.provider,
        }
    }

    /// The app of the team's server.
    pub(crate) fn app(&self) -> Option<&App> {
        match self {
            Self::Shared => None,
            Self::Team(server) => Some(&server.app),
        }
    }

    /// The name of the team's server.
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            Self::Shared => None,
            Self::Team(server) => Some(&server.app.name),
        }
    }

    /// Records the server in the configuration of a request, for whoever repeats it.
    pub(crate) fn add_to(&self, config: &mut Value) {
        add_name(config, self.name());
    }

    /// Verifies that the provider has returned the resource with this ID, and gives it the variables that the
    /// controller derives, with its own host name.
    pub(crate) fn adopt(&self, response: Provisioned, id: &str) -> Result<Provisioned, ApiError> {
        let Self::Team(server) = self else { return Ok(response) };
        let name = &server.app.name;
        let env = variables::derive(&server.provider.name, name, &response);
        let env = env.filter(|_| response.id == id).ok_or_else(|| {
            let text =
                format!("the server {name} returned an invalid database, or not the requested one");
            ApiError::new(ErrorCode::Unknown, text)
        })?;
        Ok(Provisioned { env, ..response })
    }
}

/// Like [`Placement::add_to`], for a server that is known by its name.
pub(crate) fn add_name(config: &mut Value, server: Option<&str>) {
    if let (Some(name), Value::Object(config)) = (server, config) {
        config.insert(CONFIG_KEY.to_owned(), name.into());
    }
}

/// Whether this provider's servers each run a provider. Redis has one provider, which creates a server per resource.
pub(crate) fn has_own_providers(provider: &str) -> bool {
    provider != DatabaseEngine::REDIS.provider
}

/// All servers of teams, without those of drills and those that are being deleted, the oldest first.
pub(crate) async fn list(db: &impl GenericClient) -> Result<Vec<App>> {
    let mut servers = store::team_servers::list(db).await?;
    servers.retain(|app| {
        [META_DATABASE_REMOVED, META_DRILL].iter().all(|key| !app.meta.contains_key(*key))
    });
    Ok(servers)
}

/// Fails with `NotFound` for other apps, and for the servers of Redis.
pub(crate) async fn find(db: &impl GenericClient, name: &str) -> Result<Server> {
    let app = store::apps::find(db, name).await?;
    let is_live = app.is_team_server() && !app.meta.contains_key(META_DATABASE_REMOVED);
    let provider = app.database_provider().filter(|it| is_live && has_own_providers(it));
    let provider = store::providers::find(db, provider.ok_or(Error::NotFound)?).await?;
    Ok(Server::new(app, &provider))
}

/// The placement with this [name](Placement::name).
pub(crate) async fn named(db: &impl GenericClient, name: Option<&str>) -> Result<Placement> {
    let Some(name) = name else { return Ok(Placement::Shared) };
    let deleted =
        || Error::invalid(format!("the database server {name} was deleted with its data"));
    Ok(Placement::Team(Box::new(optional(find(db, name).await)?.ok_or_else(deleted)?)))
}

/// The placement that a stored request was sent to. `None` if the server was deleted since.
pub(crate) async fn of_request(
    db: &impl GenericClient,
    config: &Value,
) -> Result<Option<Placement>> {
    let Some(name) = config[CONFIG_KEY].as_str() else { return Ok(Some(Placement::Shared)) };
    Ok(optional(find(db, name).await)?.map(|server| Placement::Team(Box::new(server))))
}

/// Where a resource is according to its last record, even if it was removed.
pub(crate) async fn locate(
    db: &impl GenericClient,
    provider: &Provider,
    external_id: &str,
) -> Result<Placement> {
    if !has_own_providers(&provider.name) {
        return Ok(Placement::Shared);
    }
    named(db, store::team_servers::of_resource(db, provider, external_id).await?.as_deref()).await
}

/// The provider that has a resource. It is `provider` itself unless a record names a team's server.
pub(crate) async fn provider_of(
    controller: &impl Backends,
    provider: &Provider,
    external_id: &str,
) -> Result<Provider> {
    let placement = locate(&controller.client().await?, provider, external_id).await?;
    Ok(placement.provider(provider).clone())
}

/// Starts the jobs that are missing, and waits until the provider is ready. Returns the number of replicas for a new
/// database, or `None` if the provider is not one of the platform's engines.
pub(crate) async fn start(
    controller: &impl Backends,
    provider: &Provider,
    placement: &Placement,
) -> Result<Option<u32>> {
    let Placement::Team(server) = placement else {
        return engines::start(controller, provider).await;
    };
    engines::require_available(&controller.client().await?, provider).await?;
    if server.app.release.is_none() {
        creation::revive(controller, &server.app).await?;
    }
    let chosen = server.app.meta.get(META_DATABASE_REPLICAS).and_then(|it| it.parse().ok());
    let mut replicas =
        engines::server_count(controller).await?.min(chosen.unwrap_or(u32::MAX)).max(1);
    // A restored cluster may have more hosts than the original.
    if replicas > 1
        && !shared_mysql::allows_replicas(&controller.client().await?, &server.app).await?
    {
        replicas = 1;
    }
    engines::start_app(controller, &server.app, &server.provider, replicas).await?;
    Ok(Some(replicas))
}

/// Whether [`start`] has nothing to start.
pub(crate) async fn is_started(
    controller: &impl Backends,
    provider: &Provider,
    placement: &Placement,
) -> Result<bool> {
    match placement {
        Placement::Shared => engines::is_in_use(controller, provider).await,
        Placement::Team(server) => engines::is_started(controller, &server.app).await,
    }
}
