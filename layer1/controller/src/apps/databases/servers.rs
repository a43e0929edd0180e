//! Reads the chain from discoverd, and queries each server's status.

use std::time::Duration;

use appliance_api::driver::{Change, ClusterState, Status, api_url};
use controller_api::{DatabaseChange, DatabaseCluster, DatabaseServer};
use discoverd_api::{Client as Discoverd, DiscoverdError, Instance};
use futures_util::future::join_all;
use http::Method;
use kit_http::{ClientError, Request};
use kit_ids::JobId;
use serde::Serialize;

/// A server on a host that is down must not delay the response for long.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The metadata of a server's instance that names its job.
pub const META_JOB: &str = "FLYNN_JOB_ID";

/// The servers of a database, in the order of replication.
#[derive(Debug)]
pub(super) struct Chain {
    state: ClusterState,
    pub(super) servers: Vec<Server>,
}

/// A server, and its place in the chain.
#[derive(Debug)]
pub struct Server {
    /// The id of its data volume.
    pub id: String,
    pub instance: Instance,
    pub role: &'static str,
    pub is_registered: bool,
}

impl Chain {
    /// `None` if there is no such database.
    pub(super) async fn read(
        discoverd: &Discoverd,
        service: &str,
    ) -> Result<Option<Self>, DiscoverdError> {
        let Some(meta) = discoverd.meta(service).await? else { return Ok(None) };
        // Other services have other metadata.
        let Ok(state) = meta.parse::<ClusterState>() else { return Ok(None) };
        if state.generation == 0 {
            return Ok(None);
        }
        let registered = discoverd.instances(service).await?;
        Ok(Some(Self { servers: servers(&state, registered), state }))
    }

    pub(super) fn has_failed_over(&self) -> bool {
        self.state.change.as_ref().is_some_and(|change| change.failover)
    }

    /// The servers that can take a request, with their status.
    pub(super) async fn reachable(&self) -> Vec<(&Server, Status)> {
        let statuses = join_all(self.servers.iter().map(Server::status)).await;
        let servers = self.servers.iter().zip(statuses);
        servers.filter_map(|(server, status)| Some((server, status?))).collect()
    }

    /// Queries all servers concurrently.
    pub(super) async fn describe(self) -> DatabaseCluster {
        let statuses = join_all(self.servers.iter().map(Server::status)).await;
        let position = |status: Option<&Status>| status?.database.position;
        let newest = statuses.first().and_then(|status| position(status.as_ref()));
        let servers = self.servers.into_iter().zip(&statuses).map(|(server, status)| {
            let own = position(status.as_ref());
            let behind = newest.zip(own).map(|(newest, own)| newest.saturating_sub(own));
            server.describe(status.as_ref(), behind)
        });
        let change = self.state.change;
        DatabaseCluster {
            generation: self.state.generation,
            singleton: self.state.singleton,
            synced: self.state.synced,
            frozen: self.state.freeze.map(|freeze| freeze.reason),
            change: change.map(|Change { at, reason, failover }| DatabaseChange {
                at: at.parse().ok(),
                reason,
                failover,
            }),
            lag_unit: statuses
                .iter()
                .flatten()
                .map(|it| it.database.position_unit.clone())
                .max()
                .unwrap_or_default(),
            servers: servers.collect(),
        }
    }
}

pub fn servers(state: &ClusterState, mut registered: Vec<Instance>) -> Vec<Server> {
    let asyncs = state.r#async.iter().flatten().map(|instance| ("async", instance));
    let deposed = state.deposed.iter().map(|instance| ("deposed", instance));
    let primary = state.primary.iter().map(|instance| ("primary", instance));
    let sync = state.sync.iter().map(|instance| ("sync", instance));
    let mut servers = Vec::new();
    for (role, stored) in primary.chain(sync).chain(asyncs).chain(deposed) {
        // A restarted job has another address. Its old registration stays until it expires.
        let id = persistent_id(stored).to_owned();
        let newest = registered.iter().rposition(|one| persistent_id(one) == id);
        let newest = newest.map(|at| registered.remove(at));
        registered.retain(|one| persistent_id(one) != id);
        servers.push(Server::new(newest.as_ref().unwrap_or(stored), role, newest.is_some()));
    }
    servers.extend(registered.iter().map(|instance| Server::new(instance, "unassigned", true)));
    servers
}

/// What identifies a server across restarts: the id of its data volume, else that of its address.
pub fn persistent_id(instance: &Instance) -> &str {
    let is_id = |key: &str| key.ends_with("_ID") && !key.starts_with("FLYNN_");
    let known = instance.meta.iter().find(|(key, _)| is_id(key));
    known.map_or(instance.id.as_str(), |(_, id)| id)
}

/// A server's own API, one port above the database's. A team may control the server.
pub(crate) fn api_of(
    instance: &Instance,
    timeout: Duration,
) -> Result<kit_http::Client, ClientError> {
    let url =
        api_url(instance).ok_or_else(|| ClientError::BadUrl { url: instance.addr.clone() })?;
    Ok(kit_http::Client::builder(&url).request_timeout(timeout).build()?.without_redirects())
}

impl Server {
    fn new(instance: &Instance, role: &'static str, is_registered: bool) -> Self {
        let id = persistent_id(instance).to_owned();
        Self { id, instance: instance.clone(), role, is_registered }
    }

    pub(super) fn job(&self) -> Option<JobId> {
        self.instance.meta.get(META_JOB)?.parse().ok()
    }

    /// The host of its job.
    pub fn host(&self) -> String {
        self.job().map(|job| job.host_part().to_owned()).unwrap_or_default()
    }

    async fn status(&self) -> Option<Status> {
        if !self.is_registered {
            return None;
        }
        api_of(&self.instance, TIMEOUT).ok()?.get_json("/status").await.ok()
    }

    /// Sends a request of an operator.
    pub(super) async fn post(&self, path: &str, body: &impl Serialize) -> Result<(), ClientError> {
        let request = Request::new(Method::POST, path).json(body)?;
        api_of(&self.instance, TIMEOUT)?.send(request).await.map(drop)
    }

    fn describe(self, status: Option<&Status>, behind: Option<u64>) -> DatabaseServer {
        let problem = match status {
            Some(status) => status.peer.problem.clone().or_else(|| status.peer.waiting.clone()),
            None if self.is_registered => Some("is not responding".to_owned()),
            None => Some("is not running".to_owned()),
        };
        DatabaseServer {
            host: self.host(),
            job: self.job().map(|job| job.to_string()).unwrap_or_default(),
            id: self.id,
            addr: self.instance.addr,
            role: self.role.to_owned(),
            is_reachable: status.is_some(),
            read_write: status.is_some_and(|status| status.database.read_write),
            behind,
            version: status.map(|it| it.database.version.clone()).unwrap_or_default(),
            newer_version: status.map(|it| it.database.newer_version.clone()).unwrap_or_default(),
            problem,
        }
    }
}
