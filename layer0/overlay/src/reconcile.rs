//! The loop that brings the leases in discoverd, the lease file, the kernel and the host daemon
//! into agreement.
//!
//! A change of the leases starts a new round early. While discoverd is unavailable, the saved lease
//! applies.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use discoverd_api::{
    Client, DiscoverdError, EventKind, Instance, ServiceConfig, ServiceMeta, Watch,
};
use host_api::{HostClient, NetworkConfig};
use kit_clock::Wall;
use kit_diagnostics::with_causes;
use kit_http::{ClientError, ErrorCode};
use kit_tasks::Tasks;
use netplan::{
    Acquisition, Backend, BackendKind, Block, Lease, Leases, OutOfSubnets, Proposal, Retry,
};
use tokio::sync::watch;

use crate::config::Config;
use crate::lease_file::{LeaseFile, LeaseFileError, SavedLease};
use crate::netlink::KernelError;
use crate::plan::{self, OverlayPlan};
use crate::registry::{Registry, RegistryError};
use crate::{SERVICE, entries, host, uplink};

/// The state of the overlay, for its status endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OverlayState {
    /// All leases, including this host's.
    pub leases: Leases,
    pub subnet: Option<Block>,
    /// Address of the tunnel device, if there is one.
    pub tunnel_ip: Option<Ipv4Addr>,
    /// The error of the last round, if it failed.
    pub lease_error: Option<String>,
    /// Why jobs on this host cannot reach those on others, if so.
    pub connection_error: Option<String>,
}

pub(crate) struct Reconciler {
    config: Arc<Config>,
    http_port: u16,
    lease_file: LeaseFile,
    host: HostClient,
    state: watch::Sender<OverlayState>,
    tasks: Tasks,
    /// The network that the host daemon has.
    configured: Option<NetworkConfig>,
    /// The current attempt to get a lease, with its number of lost races.
    acquisition: Option<Acquisition>,
}

enum Round {
    Settled,
    LostRace(Retry),
}

/// Why a round failed.
#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error(transparent)]
    Discoverd(#[from] DiscoverdError),
    #[error(transparent)]
    Registry(#[from] RegistryError),
    #[error(transparent)]
    Full(#[from] OutOfSubnets),
    #[error(transparent)]
    LeaseFile(#[from] LeaseFileError),
    #[error(transparent)]
    Kernel(#[from] KernelError),
    #[error("the host refused its subnet")]
    Refused(#[source] ClientError),
    #[error("cannot configure the host's network")]
    Host(#[source] ClientError),
}

impl From<serde_json::Error> for RoundError {
    fn from(error: serde_json::Error) -> Self {
        Self::Registry(error.into())
    }
}

impl Reconciler {
    pub(crate) fn new(
        config: Arc<Config>,
        http_port: u16,
        lease_file: LeaseFile,
        host: HostClient,
        state: watch::Sender<OverlayState>,
        tasks: Tasks,
    ) -> Self {
        Self {
            config,
            http_port,
            lease_file,
            host,
            state,
            tasks,
            configured: None,
            acquisition: None,
        }
    }

    /// Runs until the task is stopped.
    pub(crate) async fn run(mut self) {
        self.use_saved_lease().await;
        let client = self.discoverd().await;
        let addr = format!("{}:{}", self.config.external_ip, self.http_port);
        let own = Instance::new("tcp", &addr);
        let _heartbeat = client.announce(&self.tasks, SERVICE, ServiceConfig::default(), own);
        let mut changes = client.watch(SERVICE);
        let mut backoff = host::backoff();
        loop {
            match self.round(&client).await {
                Ok(Round::Settled) => {
                    backoff.reset();
                    self.state.send_modify(|state| state.lease_error = None);
                    wait_for_change(&mut changes, self.config.recheck).await;
                }
                Ok(Round::LostRace(Retry::AtOnce)) => {}
                Ok(Round::LostRace(Retry::After(pause))) => tokio::time::sleep(pause).await,
                Err(error) => {
                    self.report(&error);
                    self.reapply_saved_lease(&error).await;
                    tokio::time::sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    /// Applies the saved lease, so that a host has its network before discoverd has a quorum.
    async fn use_saved_lease(&mut self) {
        let Some(saved) = self.lease_file.load() else { return };
        tracing::info!(subnet = %saved.subnet, "using the saved subnet");
        let Some(network) = self.apply_saved_lease(&saved).await else { return };
        match host::configure_with_retries(&self.host, &network).await {
            Ok(()) => self.configured = Some(network),
            Err(error) => tracing::warn!(%error, "the host refused the saved subnet"),
        }
    }

    /// Restores the kernel's configuration from the saved lease while discoverd is unavailable.
    async fn reapply_saved_lease(&mut self, error: &RoundError) {
        let is_unavailable = matches!(error, RoundError::Discoverd(_));
        if let Some(saved) = self.lease_file.load().filter(|_| is_unavailable) {
            self.apply_saved_lease(&saved).await;
        }
    }

    /// Configures the kernel from the saved lease, and returns the host daemon's configuration.
    async fn apply_saved_lease(&self, saved: &SavedLease) -> Option<NetworkConfig> {
        let SavedLease { subnet, mtu, registry } = saved;
        let Some(registry) = registry else {
            self.state.send_modify(|state| state.subnet = Some(*subnet));
            return Some(self.network(*subnet, *mtu, None));
        };
        let plan = OverlayPlan::of(registry, self.config.external_ip, *subnet, *mtu);
        let plan = plan
            .inspect_err(|error| tracing::warn!(%error, "the saved leases are invalid"))
            .ok()?;
        if let Err(error) = self.configure_kernel(&plan, *subnet, registry).await {
            tracing::warn!(error = %with_causes(&error), "cannot restore the connection to other hosts");
        }
        Some(self.network(*subnet, *mtu, Some(&plan)))
    }

    async fn discoverd(&self) -> Client {
        let mut backoff = host::backoff();
        loop {
            match Client::new(&host::discoverd(&self.host).await) {
                Ok(client) => return client,
                Err(error) => {
                    tracing::warn!(%error, "the host daemon returned an invalid address of discoverd");
                }
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Reads the leases, takes or renews this host's lease, and applies the result.
    async fn round(&mut self, client: &Client) -> Result<Round, RoundError> {
        let (index, mut registry) = self.read(client).await?;
        let leases = registry.leases();
        let proposal = self.propose(client, &registry, &leases).await?;
        let (Proposal::Keep(subnet) | Proposal::Take(subnet)) = proposal;
        let others = leases.values().any(|lease| lease.public_ip != self.config.external_ip);
        let stored = registry.backend()?;
        let kind = plan::backend(stored, self.config.backend, 1 + usize::from(others));
        if kind != stored {
            tracing::info!(
                from = stored.as_str(),
                to = kind.as_str(),
                "the cluster's backend changes"
            );
            registry.set_backend(kind);
        }
        let known = leases.get(&subnet).filter(|_| proposal == Proposal::Keep(subnet));
        let is_new = registry.put(subnet, &self.lease(kind, known))?;
        if is_new || kind != stored {
            let meta = ServiceMeta::replace(index, &registry)?;
            match client.set_meta(SERVICE, &meta).await {
                Ok(_) => tracing::info!(%subnet, "the lease is written"),
                Err(error) if is_lost_race(&error) => return Ok(Round::LostRace(self.lost_race())),
                Err(error) => return Err(error.into()),
            }
        }
        self.acquisition = None;
        self.apply(subnet, kind, registry).await?;
        Ok(Round::Settled)
    }

    /// Chooses the subnet to keep or take. If none is free, this may be that of a lost host.
    async fn propose(
        &mut self,
        client: &Client,
        registry: &Registry,
        leases: &Leases,
    ) -> Result<Proposal, RoundError> {
        let config = registry.config()?;
        let (own_ip, lease_file) = (self.config.external_ip, &self.lease_file);
        let acquisition = self.acquisition.get_or_insert_with(|| {
            let saved = lease_file.load().map(|lease| lease.subnet);
            Acquisition::new(config, own_ip, saved, rand::random())
        });
        let full = match acquisition.propose(leases) {
            Ok(proposal) => return Ok(proposal),
            Err(full) => full,
        };
        let alive: BTreeSet<Ipv4Addr> =
            client.instances(SERVICE).await?.iter().filter_map(|i| ip_of(&i.addr)).collect();
        let silent = acquisition.reclaim(leases, &alive, now()).ok_or(full)?;
        tracing::warn!(
            ?silent,
            "no subnet is free: taking that of a host that was last seen over a week ago"
        );
        Ok(silent)
    }

    fn lost_race(&mut self) -> Retry {
        self.acquisition.as_mut().map_or(Retry::AtOnce, Acquisition::lost_race)
    }

    /// Reads the metadata with its index. The first host creates it.
    async fn read(&self, client: &Client) -> Result<(u64, Registry), RoundError> {
        client.ensure_service(SERVICE, ServiceConfig::default()).await?;
        let backend = self.config.backend.unwrap_or(BackendKind::Alloc);
        let new = || Registry::new(self.config.network, backend);
        match client.meta(SERVICE).await? {
            None => Ok((0, new())),
            Some(meta) if meta.data.as_str() == "null" => Ok((meta.index, new())),
            Some(meta) => Ok((meta.index, meta.parse()?)),
        }
    }

    /// Saves the lease, and then configures the kernel and the host daemon. This order makes sure
    /// that a subnet with jobs is always saved.
    async fn apply(
        &mut self,
        subnet: Block,
        kind: BackendKind,
        registry: Registry,
    ) -> Result<(), RoundError> {
        let mtu = match self.config.mtu {
            Some(mtu) => mtu,
            None => {
                let uplink = uplink::mtu(self.config.external_ip).await;
                plan::mtu(uplink, kind, self.config.backend)
            }
        };
        let plan = OverlayPlan::of(&registry, self.config.external_ip, subnet, mtu)?;
        let lease = SavedLease { subnet, mtu, registry: Some(registry.clone()) };
        if self.lease_file.load().as_ref() != Some(&lease) {
            self.lease_file.save(&lease)?;
        }
        let connected = self.configure_kernel(&plan, subnet, &registry).await;
        let network = self.network(subnet, mtu, Some(&plan));
        if self.configured.as_ref() != Some(&network) {
            let configured = host::configure(&self.host, &network).await;
            configured.map_err(|error| match host::is_refusal(&error) {
                true => RoundError::Refused(error),
                false => RoundError::Host(error),
            })?;
            self.configured = Some(network);
        }
        connected
    }

    /// Configures the kernel and updates the state.
    async fn configure_kernel(
        &self,
        plan: &OverlayPlan,
        subnet: Block,
        registry: &Registry,
    ) -> Result<(), RoundError> {
        let applied = entries::apply(&plan.kernel).await;
        let connection_error = match &applied {
            Ok(refused) => plan::unreachable_hosts(refused),
            Err(error) => Some(with_causes(error)),
        };
        if let Some(error) = &connection_error
            && self.state.borrow().connection_error.as_ref() != Some(error)
        {
            tracing::error!(%error, "jobs of some other hosts cannot be reached");
        }
        let (leases, tunnel_ip) = (registry.leases(), plan.tunnel_ip().filter(|_| applied.is_ok()));
        self.state.send_modify(|state| {
            *state = OverlayState {
                leases,
                subnet: Some(subnet),
                tunnel_ip,
                connection_error,
                lease_error: state.lease_error.take(),
            };
        });
        Ok(applied.map(drop)?)
    }

    fn network(&self, subnet: Block, mtu: u32, plan: Option<&OverlayPlan>) -> NetworkConfig {
        let overlay = plan.map(|plan| plan.overlay.clone());
        host::network_config(&self.config.job_id, subnet, mtu, overlay)
    }

    /// This host's lease. Its time is only updated when it is due.
    fn lease(&self, kind: BackendKind, known: Option<&Lease>) -> Lease {
        let public_ip = self.config.external_ip;
        let now = now();
        let seen = known.filter(|lease| !lease.is_due(now)).and_then(|lease| lease.seen);
        let backend = Backend::of(kind, public_ip);
        Lease { public_ip, http_port: self.http_port, backend, seen: seen.or(Some(now)) }
    }

    /// Logs a failed round. A host with a subnet stays healthy, unless its daemon refuses the
    /// subnet.
    fn report(&self, error: &RoundError) {
        let text = with_causes(error);
        tracing::warn!(error = %text, "cannot renew the lease");
        self.state.send_modify(|state| {
            if matches!(error, RoundError::Refused(_)) {
                state.connection_error = Some(text.clone());
            }
            state.lease_error = Some(text);
        });
    }
}

/// Waits until the leases change, for `at_most` this time.
async fn wait_for_change(changes: &mut Watch, at_most: Duration) {
    let changed = async {
        loop {
            match changes.next().await.kind {
                EventKind::ServiceMeta | EventKind::Current => return,
                EventKind::Up
                | EventKind::Update
                | EventKind::Down
                | EventKind::Leader
                | EventKind::Unknown => {}
            }
        }
    };
    // A timeout means a new round, too.
    let _ = tokio::time::timeout(at_most, changed).await;
}

fn ip_of(addr: &str) -> Option<Ipv4Addr> {
    addr.split(':').next()?.parse().ok()
}

/// The current time in whole seconds, as it is stored.
fn now() -> Wall {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Wall::from_epoch(Duration::from_secs(since.as_secs()))
}

fn is_lost_race(error: &DiscoverdError) -> bool {
    matches!(error.code(), Some(ErrorCode::ObjectExists | ErrorCode::PreconditionFailed))
}
