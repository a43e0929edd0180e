//! Replaces the servers of a replicated database one after the other (strategy `sirenia`).
//!
//! Each server has a data volume, which the job of the new release takes over from the old one on the same host:
//! it only has to receive what was written in the meantime. Before a formation gets one job less, the server at the
//! end of the chain is stopped, and the scheduler stops the job whose server does not run. The primary comes last:
//! another server takes over from it first. The controller's own database is replaced in this way too: while it fails over,
//! the worker's task fails and is repeated. The other databases can also be deployed with fewer than three servers:
//! each is stopped and started with its volume, and is unavailable meanwhile.

use std::time::Duration;

use appliance_api::driver::{ClusterState, FailoverRequest, Status};
use controller_api::{ProcessCounts, Release, Strategy};
use discoverd_api::{Client as Discoverd, Instance};
use http::Method;
use kit_http::{ClientError, Request};
use rollout::{ChainPeer, ChainStep, chain_step};

use super::Worker;
use super::view::DeploymentView;
use crate::apps::databases::{api_of, persistent_id, spread};

/// Names the process type whose jobs are the servers.
const PROCESS_VARIABLE: &str = "SIRENIA_PROCESS";
/// The minimum for replacing a server without downtime: a primary and a sync must remain.
const MIN_SERVERS: u32 = 3;
/// The metadata of a server's instance that names its job's release.
const META_RELEASE: &str = "FLYNN_RELEASE_ID";
/// How long a server may take to stop: it writes to its disk what is only in memory.
const STOP_TIMEOUT: Duration = Duration::from_secs(180);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a database with one server keeps its release. Clients know the first words.
const SINGLETON: &str = "sirenia cluster in singleton mode: a single-server database cannot be replaced without \
     downtime, and it holds the cluster's own state; its release is unchanged";
const TOO_FEW: &str = "sirenia cluster in unhealthy state (has no asyncs): with two servers the database accepts no \
     writes while one is replaced. Scale it to 3 first";

/// Whether a formation may get one job less.
#[derive(Debug)]
pub(super) enum ChainReadiness {
    Ready,
    /// Not yet, for this reason.
    Waiting(String),
    /// It never may, for this reason.
    Refused(String),
}

impl DeploymentView {
    /// The strategy for the other process types, or why the servers cannot be replaced. A database without running
    /// jobs is replaced like any other app.
    pub(super) fn sirenia(&self, old: &Release) -> Result<rollout::Strategy, String> {
        let process =
            process_of(old, &self.new).ok_or("unable to determine sirenia process type")?;
        if !self.new.processes.contains_key(process) {
            return Err("sirenia process type not present in new release".to_owned());
        }
        match self.desired.new.get(process).copied().unwrap_or(0) {
            _ if self.is_app_database => Ok(rollout::Strategy::OneByOne),
            1 => Err(SINGLETON.to_owned()),
            count if count > 0 && count < MIN_SERVERS => Err(TOO_FEW.to_owned()),
            _ => Ok(rollout::Strategy::OneByOne),
        }
    }

    /// The process type of the servers, if this deployment replaces any.
    pub(super) fn chain_process(&self) -> Option<&String> {
        let old =
            self.old.as_ref().filter(|_| self.deployment.strategy == Some(Strategy::Sirenia))?;
        let process = process_of(old, &self.new)?;
        if self.is_app_database
            && self.desired.new.get(process).is_none_or(|count| *count < MIN_SERVERS)
        {
            return None;
        }
        let runs = |counts: &ProcessCounts| counts.get(process).is_some_and(|count| *count > 0);
        (runs(&self.now.old) || runs(&self.now.new)).then_some(process)
    }

    /// Prepares the chain for a step that gives `leaving` these counts. Stops a server if it has to.
    pub(super) async fn prepare_chain(
        &self,
        worker: &Worker,
        leaving: &Release,
        counts: &ProcessCounts,
    ) -> ChainReadiness {
        let Some(process) = self.chain_process() else { return ChainReadiness::Ready };
        let is_old = self.old.as_ref().is_some_and(|old| old.id == leaving.id);
        let (now, others) =
            if is_old { (&self.now.old, &self.now.new) } else { (&self.now.new, &self.now.old) };
        let count = |counts: &ProcessCounts| counts.get(process).copied().unwrap_or(0);
        if count(counts) >= count(now) {
            return ChainReadiness::Ready;
        }
        let Some(discoverd) = &worker.0.config.discoverd else {
            return ChainReadiness::Refused("missing sirenia cluster state".to_owned());
        };
        let service = leaving.processes.get(process).map(|process| process.service.as_str());
        let service = service.filter(|service| !service.is_empty()).unwrap_or(process);
        let chain = match Chain::read(discoverd, service, leaving).await {
            Ok(Some(chain)) => chain,
            Ok(None) if self.is_app_database => return ChainReadiness::Ready,
            Ok(None) => return ChainReadiness::Refused(SINGLETON.to_owned()),
            Err(error) => return ChainReadiness::Waiting(kit_diagnostics::with_causes(&error)),
        };
        if is_old
            && !self.is_app_database
            && count(others) == 0
            && spread::lacks_hosts(&chain.instances)
        {
            return ChainReadiness::Refused(spread::TOO_FEW_HOSTS.to_owned());
        }
        chain.advance(count(now) as usize, count(others) as usize).await
    }
}

fn process_of<'a>(old: &'a Release, new: &'a Release) -> Option<&'a String> {
    old.env.get(PROCESS_VARIABLE).or_else(|| new.env.get(PROCESS_VARIABLE))
}

/// The servers that run, in the order of replication.
#[derive(Debug)]
struct Chain {
    instances: Vec<Instance>,
    peers: Vec<ChainPeer>,
}

impl Chain {
    /// Reads the chain from discoverd and its servers; none for a cluster of one server.
    async fn read(
        discoverd: &Discoverd,
        service: &str,
        leaving: &Release,
    ) -> Result<Option<Self>, discoverd_api::DiscoverdError> {
        let state = discoverd.meta(service).await?;
        let state = state.and_then(|meta| meta.parse::<ClusterState>().ok()).unwrap_or_default();
        if state.singleton {
            return Ok(None);
        }
        let instances = in_order(&state, discoverd.instances(service).await?);
        let mut peers = Vec::with_capacity(instances.len());
        let mut before: Option<Status> = None;
        for instance in &instances {
            let status = status_of(instance).await.unwrap_or_default();
            let is_synced = match &before {
                None => status.database.read_write,
                Some(_) if status.database.caught_up => true,
                Some(before) => before
                    .database
                    .synced_downstream
                    .as_ref()
                    .is_some_and(|synced| persistent_id(synced) == persistent_id(instance)),
            };
            let release = instance.meta.get(META_RELEASE).map(String::as_str);
            let is_leaving = release == leaving.id.as_ref().map(kit_ids::ReleaseId::as_str);
            peers.push(ChainPeer { is_leaving, is_synced });
            before = Some(status);
        }
        Ok(Some(Self { instances, peers }))
    }

    /// Takes the chain's next step.
    async fn advance(&self, leaving: usize, staying: usize) -> ChainReadiness {
        let wait = |reason: String| ChainReadiness::Waiting(reason);
        match chain_step(&self.peers, leaving, staying) {
            ChainStep::ScaleDown => ChainReadiness::Ready,
            ChainStep::AwaitStart => wait("a database server has not started".to_owned()),
            ChainStep::AwaitSync(0) => wait("the database accepts no writes".to_owned()),
            ChainStep::AwaitSync(at) => {
                wait(format!("the server {} is still receiving data", self.instances[at].addr))
            }
            ChainStep::HandOver => match hand_over(&self.instances[0]).await {
                Ok(()) => wait("another server is taking over as the primary".to_owned()),
                Err(error) => {
                    wait(format!("failover failed: {}", kit_diagnostics::with_causes(&error)))
                }
            },
            ChainStep::Stop(at) => {
                let instance = &self.instances[at];
                tracing::info!(server = %instance.addr, "stopping a database server to replace it");
                match stop(instance).await {
                    Ok(()) => ChainReadiness::Ready,
                    Err(error) => wait(format!(
                        "cannot stop the server {}: {}",
                        instance.addr,
                        kit_diagnostics::with_causes(&error)
                    )),
                }
            }
        }
    }
}

/// The registered servers in the order of the cluster's state; those that it does not name are last.
pub fn in_order(state: &ClusterState, registered: Vec<Instance>) -> Vec<Instance> {
    let asyncs = state.r#async.iter().flatten();
    let order: Vec<_> =
        state.primary.iter().chain(&state.sync).chain(asyncs).map(persistent_id).collect();
    let place = |instance: &Instance| {
        let id = persistent_id(instance);
        order.iter().position(|known| *known == id).unwrap_or(order.len())
    };
    let mut sorted = registered;
    sorted.sort_by_key(place);
    sorted
}

async fn status_of(instance: &Instance) -> Result<Status, ClientError> {
    api_of(instance, STATUS_TIMEOUT)?.get_json("/status").await
}

async fn stop(instance: &Instance) -> Result<(), ClientError> {
    api_of(instance, STOP_TIMEOUT)?.send(Request::new(Method::POST, "/stop")).await.map(drop)
}

/// Has the primary's successor take over. The old primary then is at the end of the chain.
async fn hand_over(primary: &Instance) -> Result<(), ClientError> {
    let request = Request::new(Method::POST, "/failover").json(&FailoverRequest::default())?;
    api_of(primary, STATUS_TIMEOUT)?.send(request).await.map(drop)
}
