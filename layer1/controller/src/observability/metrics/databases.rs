//! The state of all databases, from their providers, their servers and their backups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use appliance_api::provider::ProviderClient;
use controller_api::{
    DatabaseBackups, DatabaseCluster, DatabaseEngine, DatabaseServer, Provider, Resource,
    ResourceUsage, Timestamp,
};
use discoverd_api::Client as Discoverd;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use kit_ids::AppId;
use kit_pg::GenericClient;
use tokio::time::timeout;

use crate::error::Result;
use crate::store;

/// The time limit of each request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The time limit for all databases of one provider, and for the servers of all databases.
const POLL_TIMEOUT: Duration = Duration::from_secs(45);
const REQUESTS_PER_PROVIDER: usize = 2;
const CONCURRENT_SERVICES: usize = 16;

/// A resource, with what is known about it.
#[derive(Clone, Debug)]
pub(crate) struct Database {
    /// The ID of the resource.
    pub(crate) id: String,
    /// The name of the provider.
    pub(crate) provider: String,
    pub(crate) apps: Vec<AppId>,
    pub(crate) created_at: Option<Timestamp>,
    /// The start of the last cluster backup that contains it.
    pub(crate) backed_up_at: Option<Timestamp>,
    /// `None` if the provider did not report it.
    pub(crate) usage: Option<ResourceUsage>,
    pub(crate) cluster: Option<Arc<DatabaseCluster>>,
    /// The state of its server's continuous backup.
    pub(crate) backups: Option<Arc<DatabaseBackups>>,
}

impl Database {
    pub(crate) fn primary(&self) -> Option<&DatabaseServer> {
        self.cluster.as_ref()?.servers.iter().find(|server| server.role == "primary")
    }

    /// The latest time to which it can be restored, from a cluster backup or a continuous one.
    pub(crate) fn last_backup(&self) -> Option<Timestamp> {
        let restorable = self.backups.as_ref().filter(|backups| !backups.bases.is_empty());
        let archived = restorable.and_then(|backups| backups.archived_until);
        self.backed_up_at.max(archived.filter(|_| archived >= self.created_at))
    }
}

/// The controller's records of resources. Polling them needs no connection to its database.
#[derive(Debug)]
pub(crate) struct Inventory {
    providers: Vec<Provider>,
    resources: Vec<Resource>,
    /// The teams' servers that have a provider of their own.
    servers: BTreeSet<String>,
    backup_times: BTreeMap<String, Timestamp>,
}

impl Inventory {
    pub(crate) async fn load(db: &impl GenericClient) -> Result<Self> {
        let resources = store::resources::list_owned(db, None, None).await?;
        let mut providers = store::providers::list(db).await?;
        if store::hold::is_held(db).await? {
            providers.retain(|provider| !crate::apps::hold::is_outside(provider));
        }
        let mut servers = store::team_servers::list(db).await?;
        servers.retain(|app| app.database_provider() != Some(DatabaseEngine::REDIS.provider));
        Ok(Self {
            providers,
            servers: servers.into_iter().map(|app| app.name).collect(),
            resources: resources.into_iter().map(|owned| owned.resource).collect(),
            backup_times: store::metrics::backup_times(db).await?,
        })
    }

    /// Like [`Self::poll_servers`], with each database's usage. Leaves out the resources of providers that do not
    /// report usage.
    pub(crate) async fn poll(
        &self,
        http: &kit_http::Client,
        discoverd: Option<&Discoverd>,
    ) -> Vec<Database> {
        self.poll_within(http, discoverd, POLL_TIMEOUT).await
    }

    /// Like [`Self::poll`], without the servers. Each provider has the time `limit` for all its databases.
    pub(crate) async fn poll_usage_only(
        &self,
        http: &kit_http::Client,
        limit: Duration,
    ) -> Vec<Database> {
        self.poll_within(http, None, limit).await
    }

    /// Keeps only these apps, and their resources.
    pub(crate) fn retain_apps(&mut self, is_kept: impl Fn(&AppId) -> bool) {
        self.resources.iter_mut().for_each(|resource| resource.apps.retain(&is_kept));
        self.resources.retain(|resource| !resource.apps.is_empty());
    }

    async fn poll_within(
        &self,
        http: &kit_http::Client,
        discoverd: Option<&Discoverd>,
        limit: Duration,
    ) -> Vec<Database> {
        let mut polls = Vec::new();
        for (url, resources) in self.by_provider_url() {
            polls.push(provider_usage(http, url, resources, limit));
        }
        let usage = join_all(polls);
        let (mut databases, usage) = tokio::join!(self.poll_servers(http, discoverd), usage);
        let mut usage: BTreeMap<_, _> = usage.into_iter().flatten().collect();
        databases.retain(|database| usage.contains_key(&database.id));
        for database in &mut databases {
            database.usage = usage.remove(&database.id).flatten();
        }
        databases
    }

    /// All resources, with the state of their servers and backups as far as those respond.
    pub(crate) async fn poll_servers(
        &self,
        http: &kit_http::Client,
        discoverd: Option<&Discoverd>,
    ) -> Vec<Database> {
        let (mut clusters, mut backups) =
            (BTreeMap::<String, Option<Arc<DatabaseCluster>>>::new(), BTreeMap::new());
        if let Some(discoverd) = discoverd {
            let services: BTreeSet<_> =
                self.resources.iter().filter_map(Resource::database_service).collect();
            let has_postgres =
                services.iter().any(|it| it.starts_with(DatabaseEngine::POSTGRES.provider));
            let stored =
                async { if has_postgres { poll_backups(http).await } else { BTreeMap::new() } };
            let mut polls = Vec::new();
            for service in services {
                polls.push(poll_service(discoverd, service));
            }
            let (polled, stored) =
                tokio::join!(run_limited(polls, CONCURRENT_SERVICES, POLL_TIMEOUT), stored);
            (clusters, backups) = (polled.into_iter().collect(), stored);
        }
        let databases = self.resources.iter().filter_map(|resource| {
            let provider = self.providers.iter().find(|it| it.id == resource.provider)?;
            let (id, service) = (resource_id(resource), resource.database_service());
            let cluster = service.and_then(|service| clusters.get(service)?.clone());
            let backups = service.and_then(|service| backups.get(service).cloned());
            Some(Database {
                provider: provider.name.clone(),
                apps: resource.apps.clone(),
                created_at: resource.created_at,
                backed_up_at: self.backup_times.get(&id).copied(),
                usage: None,
                cluster,
                backups,
                id,
            })
        });
        databases.collect()
    }

    fn by_provider_url(&self) -> BTreeMap<String, Vec<&Resource>> {
        let mut groups = BTreeMap::<String, Vec<_>>::new();
        for resource in &self.resources {
            let Some(provider) = self.providers.iter().find(|it| it.id == resource.provider) else {
                continue;
            };
            let server = resource.database_service().filter(|name| self.servers.contains(*name));
            let url =
                server.map_or_else(|| provider.url.clone(), controller_api::server_provider_url);
            groups.entry(url).or_default().push(resource);
        }
        groups
    }
}

/// The usage of a provider's resources by ID. Empty if the provider knows only the original's protocol.
async fn provider_usage(
    http: &kit_http::Client,
    url: String,
    resources: Vec<&Resource>,
    limit: Duration,
) -> BTreeMap<String, Option<ResourceUsage>> {
    let mut usage: BTreeMap<_, _> =
        resources.iter().map(|resource| (resource_id(resource), None)).collect();
    let client = ProviderClient::new(http.clone(), &url);
    match timeout(REQUEST_TIMEOUT, client.describe()).await {
        Ok(Ok(Some(_))) => {}
        Ok(Ok(None)) => return BTreeMap::new(),
        Ok(Err(_)) | Err(_) => return usage,
    }
    let mut polls = Vec::new();
    for resource in resources {
        polls.push(poll_usage(&client, resource));
    }
    // The time may not suffice for all, so no database is always the last.
    let first = rand::random_range(0..=polls.len());
    polls.rotate_left(first);
    usage.extend(run_limited(polls, REQUESTS_PER_PROVIDER, limit).await);
    usage
}

fn resource_id(resource: &Resource) -> String {
    resource.id.as_ref().map(ToString::to_string).unwrap_or_default()
}

/// The results that arrive within the time limit.
async fn run_limited<F: Future>(
    polls: Vec<F>,
    concurrency: usize,
    limit: Duration,
) -> Vec<F::Output> {
    let results = stream::iter(polls).buffer_unordered(concurrency);
    results.take_until(tokio::time::sleep(limit)).collect().await
}

async fn poll_usage(
    client: &ProviderClient,
    resource: &Resource,
) -> (String, Option<ResourceUsage>) {
    let usage = timeout(REQUEST_TIMEOUT, client.usage(&resource.provisioned())).await;
    (resource_id(resource), usage.ok().and_then(Result::ok))
}

async fn poll_service(
    discoverd: &Discoverd,
    service: &str,
) -> (String, Option<Arc<DatabaseCluster>>) {
    let cluster =
        timeout(REQUEST_TIMEOUT, crate::apps::databases::describe(discoverd, service)).await;
    (service.to_owned(), cluster.ok().flatten().map(Arc::new))
}

/// The continuous backup of each PostgreSQL server, by its service.
async fn poll_backups(http: &kit_http::Client) -> BTreeMap<String, Arc<DatabaseBackups>> {
    let request = http.get_json::<DatabaseBackups>("http://postgres-backup.discoverd/backups");
    let Ok(Ok(mut platform)) = timeout(REQUEST_TIMEOUT, request).await else {
        return BTreeMap::new();
    };
    let mut all = BTreeMap::new();
    for server in std::mem::take(&mut platform.servers) {
        let (bases, archived_until) = (server.bases, server.archived_until);
        all.insert(
            server.name,
            Arc::new(DatabaseBackups { bases, archived_until, ..DatabaseBackups::default() }),
        );
    }
    all.insert(DatabaseEngine::POSTGRES.provider.to_owned(), Arc::new(platform));
    all
}
