//! The host's network: keeps the stored state and the kernel's in agreement.
//!
//! Every change is stored before it is made in the kernel, so that [`Network::restore`] can finish
//! or undo it after a crash. Changes are made one at a time.

mod databases;
mod encryption;
mod firewall;
mod settings;
mod short_names;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use host_api::{ConflictKind, JobOwner, NetworkConflict};
use kit_clock::{Clock as _, Mono, SystemClock};
use kit_ids::JobId;
use netplan::Block;
use parking_lot::MutexGuard;
use tokio::sync::Mutex;

use self::encryption::Encryption;
use self::firewall::Verified;
use crate::addresses::{Lease, NoAddress};
use crate::coexistence::{self, Traffic};
use crate::config::Config;
use crate::databases::DatabaseAccess;
use crate::fallback_route;
use crate::fastpath::FastPath;
use crate::floating_ip::FloatingAddress;
use crate::groups::{Groups, NO_GROUP};
use crate::job::{Confinement, Endpoint, JobNetwork, JobRequest};
use crate::link::{self, LinkError};
use crate::nft::{Nft, NftError};
use crate::overlay::Overlay;
use crate::ruleset::{FloatingPorts, RemoteGroups};
use crate::short_names::ShortNames;
use crate::state_file::{NetworkState, StateFile};
use crate::subnet::Subnet;
use crate::sysctl::{self, Repairs, Scope};
use crate::wireguard::{self, Tunnel};
use crate::{namespace, ruleset};

/// A user job may use an eighth of the kernel's connection table, and at least so many connections.
const CONNECTION_SHARES: u32 = 8;
const MIN_CONNECTIONS: u32 = 2000;

/// One host's network. Concurrent calls are serialized.
#[derive(Debug)]
pub struct Network {
    config: Config,
    clock: SystemClock,
    store: StateFile,
    nft: Nft,
    fast_path: FastPath,
    state: Mutex<NetworkState>,
    /// Addresses whose rules are being loaded. They stay here if the caller is cancelled, because
    /// then the rules may be loaded or not.
    loading: parking_lot::Mutex<BTreeSet<Ipv4Addr>>,
    /// Whether the kernel's rules may be older than the state, after an error or a cancelled call.
    /// The next call then loads all rules.
    outdated: AtomicBool,
    groups: parking_lot::Mutex<Groups>,
    /// The groups of jobs on other hosts.
    remote_groups: parking_lot::Mutex<RemoteGroups>,
    /// It changes only while `state` is locked.
    databases: parking_lot::Mutex<DatabaseAccess>,
    /// It changes only while `state` is locked.
    short_names: parking_lot::Mutex<ShortNames>,
    /// The rules for short names that this daemon has loaded, by namespace.
    loaded_names: parking_lot::Mutex<BTreeMap<PathBuf, String>>,
    /// The firewall's rules as the kernel showed them after they were loaded.
    loaded: parking_lot::Mutex<Option<String>>,
    verified: parking_lot::Mutex<Verified>,
    /// Why the exceptions in iptables could not be added at the last attempt.
    exceptions_error: parking_lot::Mutex<Option<String>>,
    repairs: Repairs,
    encryption: Mutex<Encryption>,
    /// WireGuard as the rules and new jobs need it. It changes only while `state` is locked.
    tunnel: parking_lot::Mutex<Option<Tunnel>>,
}

/// What [`Network::restore`] found and removed.
#[derive(Debug, Default)]
pub struct Restored {
    /// Jobs whose network is unchanged.
    pub kept: BTreeMap<JobId, JobNetwork>,
    /// Running jobs that have lost their network. They cannot be reached and should be stopped.
    pub lost: Vec<JobId>,
    /// Number of removed networks of ended jobs.
    pub removed: usize,
}

/// Why a change of the network failed.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The host has no subnet, because the overlay has not configured it yet.
    #[error("the host has no subnet yet")]
    NotConfigured,
    /// A second, different subnet while jobs have addresses of the first.
    #[error("the subnet cannot change from {from} to {to} while {jobs} jobs have addresses in it")]
    SubnetInUse {
        /// The one in use.
        from: Subnet,
        /// The one asked for.
        to: Subnet,
        jobs: usize,
    },
    #[error(transparent)]
    NoAddress(#[from] NoAddress),
    /// The firewall was not changed.
    #[error(transparent)]
    Firewall(#[from] NftError),
    /// A link, address or route was not changed.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// A file, a namespace or a kernel setting could not be read or written.
    #[error("cannot {action}")]
    Io {
        action: &'static str,
        /// What the system said.
        source: io::Error,
    },
}

impl Network {
    /// Reads the stored state and loads the firewall, which protects the guarded ports from then
    /// on. Jobs of an earlier daemon keep their networks.
    pub async fn open(config: Config) -> Result<Self, NetworkError> {
        let store =
            StateFile::open(&config.data_dir).map_err(io_error("create the state directory"))?;
        let mut state = store.load().map_err(io_error("read network.json"))?;
        let stored = wireguard::State::load(&config.data_dir);
        let stored = stored.map_err(io_error("read wireguard.json"))?;
        let clock = SystemClock::start();
        forget_lost_links(&config, &mut state, clock.mono()).await?;
        let nft = Nft::new(config.nft.clone());
        let config = with_connection_share(config, &nft).await;
        let (state, loading) = (Mutex::new(state), Default::default());
        let outdated = AtomicBool::new(false);
        let fast_path = FastPath::open(&config);
        let (loaded, groups, remote_groups, exceptions_error) = Default::default();
        let network = Self {
            config,
            clock,
            store,
            nft,
            fast_path,
            state,
            loading,
            outdated,
            groups,
            remote_groups,
            databases: Default::default(),
            short_names: Default::default(),
            loaded_names: Default::default(),
            loaded,
            verified: Default::default(),
            exceptions_error,
            repairs: Repairs::default(),
            tunnel: parking_lot::Mutex::new(stored.tunnel()),
            encryption: Mutex::new(Encryption::new(stored)),
        };
        let mut state = network.state.lock().await;
        network.number_groups(&mut state);
        network.save(&state).await?;
        network.load_all_rules(&state).await?;
        let leases: Vec<_> = state.addresses.leases().values().cloned().collect();
        network.fast_path.take_over(&leases, state.overlay.as_ref(), state.subnet).await;
        drop(state);
        Ok(network)
    }

    /// Configures the host's subnet: bridge, address, forwarding, rules. A repeated call only
    /// repairs what differs.
    pub async fn configure(&self, subnet: Subnet, mtu: u32) -> Result<(), NetworkError> {
        let mut state = self.state.lock().await;
        let jobs = state.addresses.leases().len();
        if let Some(from) = state.subnet.filter(|from| *from != subnet && jobs > 0) {
            return Err(NetworkError::SubnetInUse { from, to: subnet, jobs });
        }
        if state.forwarding_was_on.is_none() {
            let before = sysctl::is_forwarding().map_err(io_error("read ip_forward"))?;
            state.lost_by_forwarding =
                sysctl::lost_by_forwarding().map_err(io_error("read the settings of links"))?;
            state.forwarding_was_on = Some(before);
        }
        (state.subnet, state.mtu) = (Some(subnet), mtu);
        self.save(&state).await?;
        // The rules come first, so that jobs are never reachable without them.
        self.load_all_rules(&state).await?;
        link::with_netlink(async |handle| {
            link::ensure_bridge(&handle, &self.config, subnet, mtu).await
        })
        .await?;
        self.apply_settings(&state).await?;
        self.fast_path.update_tunnel(state.overlay.as_ref(), state.subnet).await;
        Ok(())
    }

    /// The subnet, if the host has one.
    pub async fn subnet(&self) -> Option<Subnet> {
        self.state.lock().await.subnet
    }

    /// Sets the members of the cluster. The host itself and all hosts with a subnet are always
    /// included, so that a host that lost its registration can come back.
    pub async fn set_known_hosts(
        &self,
        hosts: impl IntoIterator<Item = Ipv4Addr>,
    ) -> Result<(), NetworkError> {
        let mut state = self.state.lock().await;
        let hosts: BTreeSet<_> = hosts.into_iter().collect();
        if state.known_hosts.iter().copied().eq(hosts.iter().copied()) && !self.is_outdated() {
            return Ok(());
        }
        state.known_hosts = hosts.into_iter().collect();
        let rules = ruleset::known_hosts(&self.config, &self.known_hosts(&state));
        self.save_and_apply(&state, Some(&rules)).await?;
        Ok(fallback_route::set(&state).await?)
    }

    /// Sets the floating IP that this host may hold, and its open ports. A different one is removed first.
    pub async fn guard_floating_ip(
        &self,
        ports: Option<FloatingPorts>,
    ) -> Result<(), NetworkError> {
        let mut state = self.state.lock().await;
        if state.floating_ip == ports && !self.is_outdated() {
            return Ok(());
        }
        FloatingAddress::remove().await?;
        state.floating_ip = ports;
        self.save_and_apply(&state, None).await
    }

    /// Makes the job network of the cluster that this host joins unreachable until [`set_overlay`](Self::set_overlay).
    pub async fn guard_joined_network(&self, network: Block) -> Result<(), NetworkError> {
        let mut state = self.state.lock().await;
        state.joined_network = Some(network);
        self.save(&state).await?;
        Ok(fallback_route::set(&state).await?)
    }

    /// Sets how other hosts' jobs are reached. The rules are replaced atomically; open connections
    /// stay.
    pub async fn set_overlay(&self, overlay: Overlay) -> Result<(), NetworkError> {
        let mut state = self.state.lock().await;
        if state.overlay.as_ref() == Some(&overlay) && !self.is_outdated() {
            return Ok(());
        }
        state.overlay = Some(overlay);
        self.save_and_apply(&state, None).await?;
        self.fast_path.update_tunnel(state.overlay.as_ref(), state.subnet).await;
        Ok(())
    }

    /// Whether the rules depend on [`set_remote_owners`](Self::set_remote_owners).
    pub async fn needs_remote_owners(&self) -> bool {
        let state = self.state.lock().await;
        self.config.isolate_apps || state.addresses.leases().values().any(|it| it.team.is_some())
    }

    /// Sets the owners of the jobs on other hosts, by address. To be called regularly.
    pub async fn set_remote_owners(
        &self,
        owners: impl IntoIterator<Item = (Ipv4Addr, JobOwner)>,
    ) -> Result<(), NetworkError> {
        let state = self.state.lock().await;
        let own = state.subnet.map(Subnet::block);
        let remote = owners.into_iter().filter(|(ip, _)| own.is_none_or(|own| !own.contains(*ip)));
        let remote: Vec<_> = remote.collect();
        self.databases.lock().remote_owners.clone_from(&remote);
        self.update_database_clients(&state).await?;
        let after = self.number_remote_groups(&state, remote);
        let before = std::mem::replace(&mut *self.remote_groups.lock(), after.clone());
        if before == after && !self.is_outdated() {
            return Ok(());
        }
        let was_outdated = self.outdated.swap(true, Ordering::Relaxed);
        let rules = ruleset::remote_groups(&self.config, &before, &after);
        // After an error, the kernel's elements are not those that were loaded last.
        if was_outdated || self.nft.load(&rules).await.is_err() {
            self.load_all_rules(&state).await?;
        }
        self.outdated.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Also forgets the groups that have no jobs left.
    fn number_remote_groups(
        &self,
        state: &NetworkState,
        remote: Vec<(Ipv4Addr, JobOwner)>,
    ) -> RemoteGroups {
        let mut groups = self.groups.lock();
        let remote =
            remote.into_iter().map(|(ip, owner)| (ip, groups.number(self.config.policy(), owner)));
        let remote: RemoteGroups = remote.filter(|(_, group)| *group != NO_GROUP).collect();
        let local = state.addresses.leases().values().map(|lease| lease.group);
        groups.retain(&local.chain(remote.values().copied()).collect());
        remote
    }

    fn number_groups(&self, state: &mut NetworkState) {
        state.addresses.number_groups(&mut self.groups.lock(), self.config.policy());
    }

    /// What in the machine's firewalls and routes conflicts with a job network, by default the
    /// current one, and with the TCP ports that clients must reach. For the current network, this includes
    /// kernel settings.
    pub async fn conflicts(&self, network: Option<Block>, ports: &[u16]) -> Vec<NetworkConflict> {
        let traffic = match network {
            Some(network) => Traffic::new(&self.config, Some(network), None),
            None => self.traffic().await,
        };
        let mut found = coexistence::conflicts(&self.config, &traffic, ports).await;
        let bridge = &self.config.bridge;
        let rules = ["INPUT -i", "FORWARD -i", "FORWARD -o"];
        found.extend(self.exceptions_error.lock().as_ref().map(|error| NetworkConflict {
            kind: ConflictKind::JobsBlocked,
            message: format!("iptables blocks the traffic of jobs, and cannot be changed: {error}"),
            commands: rules.map(|rule| format!("iptables -I {rule} {bridge} -j ACCEPT")).into(),
        }));
        if network.is_none() {
            found.extend(self.repairs.conflicts(Path::new("/")));
        }
        found
    }

    async fn traffic(&self) -> Traffic {
        let state = self.state.lock().await;
        let overlay = state.overlay.as_ref();
        let network = state.subnet.map(|subnet| self.config.job_network(subnet, overlay));
        let traffic = Traffic::new(&self.config, network, overlay.filter(|_| network.is_some()));
        traffic.with_wireguard(self.tunnel.lock().as_ref())
    }

    /// Looks for the tunnel device, which the overlay may create at any time. Until it is found,
    /// packets to other hosts' jobs take the slow path. To be called regularly.
    pub async fn follow_tunnel(&self) {
        let state = self.state.lock().await;
        self.fast_path.update_tunnel(state.overlay.as_ref(), state.subnet).await;
    }

    /// Gives a job an address and a network namespace. A repeated call returns the same ones. After
    /// an error nothing is left.
    pub async fn attach_job(&self, request: JobRequest) -> Result<JobNetwork, NetworkError> {
        let mut state = self.state.lock().await;
        let subnet = state.subnet.ok_or(NetworkError::NotConfigured)?;
        let had = state.addresses.leases().contains_key(&request.job);
        let lease =
            state.addresses.lease(&request, subnet, self.config.quarantine, self.clock.mono())?;
        self.number_groups(&mut state);
        let lease = state.addresses.leases().get(&request.job).cloned().unwrap_or(lease);
        let network = self.describe(&lease, subnet, state.mtu, &request.job);
        if had && self.is_complete(&network).await? {
            return Ok(network);
        }
        self.save(&state).await?;
        // A newly assigned address has no old rules, unless loading them was interrupted.
        let rules = if had || self.loading().contains(&lease.ip) {
            ruleset::replace(&self.config, &lease)
        } else {
            ruleset::attach(&self.config, &lease)
        };
        if let Err(error) = self.set_up_job(&state, &lease, &network, &rules).await {
            if let Err(error) = self.remove_job(&mut state, &request.job).await {
                tracing::warn!(job = %request.job, %error, "cannot remove an incomplete network of a job, which is left for the next daemon");
            }
            return Err(error);
        }
        Ok(network)
    }

    /// Replaces what a job may reach beyond its partition. Open connections stay. A job without a
    /// network is no error.
    pub async fn set_allowed(
        &self,
        job: &JobId,
        allow: BTreeSet<Endpoint>,
    ) -> Result<(), NetworkError> {
        let mut state = self.state.lock().await;
        let changed = state.addresses.allow(job, allow.into_iter().collect());
        let changed = changed.filter(|(before, after)| before != after || self.is_outdated());
        let Some((before, after)) = changed else { return Ok(()) };
        let rules = ruleset::allow(&self.config, &before, &after);
        self.save_and_apply(&state, Some(&rules)).await
    }

    /// Replaces the confinement of a running job. Only the daemon's `from_0_6` needs it.
    pub async fn restore_confinement(
        &self,
        job: &JobId,
        confinement: &Confinement,
    ) -> Result<(), NetworkError> {
        let mut state = self.state.lock().await;
        if !state.addresses.set_confinement(job, confinement) {
            return Ok(());
        }
        let lease = state.addresses.leases().get(job).cloned();
        self.fast_path.add(lease.as_slice()).await;
        self.save_and_apply(&state, None).await
    }

    /// Prepares spare resources for the next job.
    pub async fn make_ready(&self) -> Result<(), NetworkError> {
        Ok(self.nft.make_ready().await?)
    }

    /// Removes a job's network and puts its address in quarantine. A job without a network is no
    /// error.
    pub async fn detach_job(&self, job: &JobId) -> Result<(), NetworkError> {
        let mut state = self.state.lock().await;
        self.remove_job(&mut state, job).await
    }

    /// Extends the quarantine of addresses, while registrations of ended jobs cannot expire.
    pub async fn extend_quarantine(&self) {
        let mut state = self.state.lock().await;
        state.addresses.restart_quarantine(self.config.quarantine, self.clock.mono());
    }

    /// After a start of the daemon: keeps the networks of running jobs and removes all others,
    /// including incomplete ones.
    pub async fn restore(&self, running: &BTreeSet<JobId>) -> Result<Restored, NetworkError> {
        let mut state = self.state.lock().await;
        let mut restored = Restored::default();
        let leases: Vec<_> = state.addresses.leases().keys().cloned().collect();
        for job in leases.into_iter().filter(|job| !running.contains(job)) {
            self.remove_job(&mut state, &job).await?;
            restored.removed += 1;
        }
        for (job, lease) in state.addresses.leases().clone() {
            let Some(subnet) = state.subnet else { break };
            let network = self.describe(&lease, subnet, state.mtu, &job);
            if self.is_complete(&network).await? {
                restored.kept.insert(job, network);
            } else {
                self.remove_job(&mut state, &job).await?;
            }
        }
        restored.removed += self.sweep(&state).await?;
        let lost = running.iter().filter(|job| !restored.kept.contains_key(*job));
        restored.lost = lost.cloned().collect();
        Ok(restored)
    }

    /// Removes everything this host has created in the kernel, and restores `ip_forward`.
    pub async fn teardown(self) -> Result<(), NetworkError> {
        self.restore(&BTreeSet::new()).await?;
        self.remove_encryption().await?;
        let mut state = self.state.lock().await;
        if state.floating_ip.is_some() {
            FloatingAddress::remove().await?;
        }
        let bridge = self.config.bridge.as_str();
        let tunnel = state.overlay.as_ref().and_then(Overlay::device);
        link::with_netlink(async |handle| {
            if let Some(tunnel) = &tunnel {
                link::delete_tunnel(&handle, tunnel).await?;
            }
            link::delete(&handle, bridge).await
        })
        .await?;
        fallback_route::set(&NetworkState::default()).await?;
        if let Some(was_on) = state.forwarding_was_on {
            sysctl::restore_forwarding(was_on, &state.lost_by_forwarding)
                .map_err(io_error("restore ip_forward"))?;
        }
        let removed = coexistence::apply_exceptions(&self.config, None).await;
        removed.map_err(io_error("remove the exceptions from iptables"))?;
        self.nft.load(&ruleset::remove(&self.config)).await?;
        *state = NetworkState::default();
        self.store.remove().map_err(io_error("remove network.json"))
    }

    /// Creates namespace, veth pair and rules, and then brings the link up, so that no packet
    /// passes without rules. The inside of the namespace is set up at the same time.
    async fn set_up_job(
        &self,
        state: &NetworkState,
        lease: &Lease,
        network: &JobNetwork,
        rules: &str,
    ) -> Result<(), NetworkError> {
        let (ip, mtu) = (lease.ip, self.job_mtu(network.mtu));
        let subnet = state.subnet.ok_or(NetworkError::NotConfigured)?;
        let netns = namespace::create(network.netns.clone())
            .await
            .map_err(io_error("create a network namespace"))?;
        link::with_netlink(async |handle| {
            link::delete(&handle, &network.veth).await?;
            link::add_pair(&handle, &self.config, ip, network.mtu, netns.as_raw_fd()).await
        })
        .await?;
        sysctl::set(Scope::Unaddressed, &network.veth)
            .map_err(io_error("set up the job's link"))?;
        let inside = namespace::run_inside(netns, move || async move {
            let links =
                link::with_netlink(async |handle| link::set_up_job(&handle, ip, subnet, mtu).await);
            links.await?;
            sysctl::set(Scope::Job, "eth0").map_err(io_error("set up the job's namespace"))
        });
        let load = async {
            self.loading().insert(ip);
            let mut loaded = self.nft.load(rules).await.map_err(NetworkError::from);
            // Another program may have removed the tables that the rules belong to.
            if loaded.is_err() && !self.has_rules().await {
                loaded = self.load_all_rules(state).await;
            }
            self.loading().remove(&ip);
            loaded
        };
        // Both run to their end even if one fails, so that everything can be undone.
        let (loaded, inside) = tokio::join!(load, inside);
        loaded?;
        inside.map_err(io_error("enter the job's namespace"))??;
        if let Some(rules) = self.name_rules(lease, network.gateway) {
            self.load_names(network.netns.clone(), rules).await?;
        }
        self.update_database_clients(state).await?;
        self.fast_path.add(std::slice::from_ref(lease)).await;
        let veth = network.veth.as_str();
        Ok(link::with_netlink(async |handle| link::bring_up(&handle, veth).await).await?)
    }

    /// The reverse of [`set_up_job`](Self::set_up_job), for any state a job's network may be in.
    async fn remove_job(&self, state: &mut NetworkState, job: &JobId) -> Result<(), NetworkError> {
        let Some(lease) = state.addresses.leases().get(job).cloned() else { return Ok(()) };
        let veth = link::veth_name(&self.config.veth_prefix, lease.ip);
        self.fast_path.remove(lease.ip);
        link::with_netlink(async |handle| link::delete(&handle, &veth).await).await?;
        if let Err(error) = self.nft.load(&ruleset::detach(&self.config, &lease)).await
            && self.has_rules().await
        {
            return Err(error.into());
        }
        unpin(self.pin(job)).await?;
        state.addresses.release(job, self.clock.mono());
        self.save(state).await
    }

    /// Removes links and pins with this host's names that belong to no job.
    async fn sweep(&self, state: &NetworkState) -> Result<usize, NetworkError> {
        let leases = state.addresses.leases();
        let prefix = &self.config.veth_prefix;
        let wanted: BTreeSet<_> = leases.values().map(|l| link::veth_name(prefix, l.ip)).collect();
        let strays = link::with_netlink(async |handle| {
            let mut strays = link::job_links(&handle, prefix).await?;
            strays.retain(|name| !wanted.contains(name));
            for name in &strays {
                link::delete(&handle, name).await?;
            }
            Ok(strays.len())
        })
        .await?;
        let pins: BTreeSet<_> = leases.keys().map(|job| self.pin(job)).collect();
        let mut removed = strays;
        for pin in self.pins()?.into_iter().filter(|pin| !pins.contains(pin)) {
            unpin(pin).await?;
            removed += 1;
        }
        Ok(removed)
    }

    /// All files in the directory of pinned namespaces.
    fn pins(&self) -> Result<Vec<PathBuf>, NetworkError> {
        let list = match std::fs::read_dir(self.config.data_dir.join("netns")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            other => other.map_err(io_error("list pinned namespaces"))?,
        };
        let paths: io::Result<_> = list.map(|entry| entry.map(|entry| entry.path())).collect();
        paths.map_err(io_error("list pinned namespaces"))
    }

    fn pin(&self, job: &JobId) -> PathBuf {
        self.config.data_dir.join("netns").join(job.as_str())
    }

    /// Whether namespace and link both exist.
    async fn is_complete(&self, network: &JobNetwork) -> Result<bool, NetworkError> {
        let veth = network.veth.as_str();
        let linked = link::with_netlink(async |handle| link::exists(&handle, veth).await).await?;
        Ok(linked && is_namespace(&network.netns))
    }

    fn describe(&self, lease: &Lease, subnet: Subnet, mtu: u32, job: &JobId) -> JobNetwork {
        JobNetwork {
            netns: self.pin(job),
            ip: lease.ip,
            prefix_len: subnet.prefix_len(),
            gateway: subnet.bridge_ip(),
            mac: link::job_mac(lease.ip),
            veth: link::veth_name(&self.config.veth_prefix, lease.ip),
            mtu,
        }
    }

    fn loading(&self) -> MutexGuard<'_, BTreeSet<Ipv4Addr>> {
        self.loading.lock()
    }

    fn known_hosts(&self, state: &NetworkState) -> BTreeSet<Ipv4Addr> {
        let registered = state.known_hosts.iter().copied();
        let with_subnet = state.overlay.iter().flat_map(|overlay| overlay.hosts.iter().copied());
        registered.chain(with_subnet).chain([self.config.external_ip]).collect()
    }

    fn is_outdated(&self) -> bool {
        self.outdated.load(Ordering::Relaxed)
    }

    /// Stores a changed state and updates the kernel: with `rules`, or with all rules if there are
    /// none or an earlier change was interrupted.
    async fn save_and_apply(
        &self,
        state: &NetworkState,
        rules: Option<&str>,
    ) -> Result<(), NetworkError> {
        let was_outdated = self.outdated.swap(true, Ordering::Relaxed);
        self.save(state).await?;
        match rules.filter(|_| !was_outdated) {
            Some(rules) => self.nft.load(rules).await?,
            None => self.load_all_rules(state).await?,
        }
        self.outdated.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Whether the firewall's tables exist; true if that cannot be determined.
    async fn has_rules(&self) -> bool {
        !matches!(self.nft.rules_of(&self.config.table).await, Ok(None))
    }

    async fn load_all_rules(&self, state: &NetworkState) -> Result<(), NetworkError> {
        let hosts = self.known_hosts(state);
        let leases = state.addresses.leases();
        let overlay = state.overlay.as_ref();
        let remote = self.remote_groups.lock().clone();
        let clients = self.databases.lock().clients(leases);
        let mut rules = ruleset::complete(
            &self.config,
            state.subnet,
            overlay,
            &hosts,
            leases,
            &remote,
            &clients,
        );
        rules.extend(state.floating_ip.iter().map(|it| ruleset::floating_ip(&self.config, it)));
        let tunnel = self.tunnel.lock().clone();
        rules.extend(
            tunnel.map(|it| wireguard::rules::chains(&self.config, &it, state.subnet, overlay)),
        );
        self.nft.load(&rules).await?;
        self.databases.lock().loaded = clients;
        fallback_route::set(state).await?;
        let loaded = self.nft.rules_of(&self.config.table).await?;
        *self.loaded() = loaded;
        Ok(())
    }

    fn loaded(&self) -> MutexGuard<'_, Option<String>> {
        self.loaded.lock()
    }

    /// Stores the state on a blocking thread, because syncing a busy disk takes time.
    async fn save(&self, state: &NetworkState) -> Result<(), NetworkError> {
        let (store, state) = (self.store.clone(), state.clone());
        run_blocking("write network.json", move || store.save(&state)).await
    }
}

/// Computes the limit of connections per job, unless it is configured or the kernel cannot count
/// connections.
async fn with_connection_share(config: Config, nft: &Nft) -> Config {
    const TABLE: &str = "/proc/sys/net/netfilter/nf_conntrack_max";
    if let Err(error) = nft.load(&ruleset::try_counting(&config)).await {
        tracing::warn!(%error, "connections of jobs are not limited: one job can use all of the host's");
        return Config { connections_per_job: None, ..config };
    }
    let most = std::fs::read_to_string(TABLE).ok().and_then(|text| text.trim().parse::<u32>().ok());
    let share = most.map(|most| (most / CONNECTION_SHARES).max(MIN_CONNECTIONS));
    Config { connections_per_job: config.connections_per_job.or(share), ..config }
}

/// Removes from the state what does not exist after a reboot or in another namespace.
async fn forget_lost_links(
    config: &Config,
    state: &mut NetworkState,
    now: Mono,
) -> Result<(), NetworkError> {
    let (bridge, links) = link::with_netlink(async |handle| {
        let bridge = link::exists(&handle, config.bridge.as_str()).await?;
        Ok((bridge, link::job_links(&handle, &config.veth_prefix).await?))
    })
    .await?;
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    let boot = boot.map_err(io_error("read the boot id"))?.trim().to_owned();
    if state.boot != boot {
        (state.boot, state.forwarding_was_on) = (boot, None);
        state.lost_by_forwarding.clear();
    }
    if !bridge {
        state.subnet = None;
    }
    let gone = |lease: &Lease| !links.contains(&link::veth_name(&config.veth_prefix, lease.ip));
    let leases = state.addresses.leases().iter().filter(|(_, lease)| !bridge || gone(lease));
    for job in leases.map(|(job, _)| job.clone()).collect::<Vec<_>>() {
        state.addresses.release(&job, now);
    }
    Ok(())
}

/// Whether a file is a pinned namespace and not just its mount point.
fn is_namespace(pin: &Path) -> bool {
    const NSFS_MAGIC: i64 = 0x6e73_6673;
    rustix::fs::statfs(pin).is_ok_and(|found| found.f_type == NSFS_MAGIC)
}

/// Removes a pin on a blocking thread, because the kernel may take long.
async fn unpin(pin: PathBuf) -> Result<(), NetworkError> {
    run_blocking("remove a pinned namespace", move || namespace::remove(&pin)).await
}

async fn run_blocking(
    action: &'static str,
    work: impl FnOnce() -> io::Result<()> + Send + 'static,
) -> Result<(), NetworkError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(io::Error::other).flatten().map_err(io_error(action))
}

fn io_error(action: &'static str) -> impl FnOnce(io::Error) -> NetworkError {
    move |source| NetworkError::Io { action, source }
}
