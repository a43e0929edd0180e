//! Starts a server from its parts.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kit_clock::{Clock, SystemClock};
use kit_tasks::{Running, Tasks};
use redb::StorageBackend;
use tokio::net::TcpListener;

use crate::callers::Callers;
use crate::config::{Config, join};
use crate::etcd::{self, Etcd};
use crate::http::{Context, StoreDirectory, router};
use crate::listener::Service;
use crate::raft::{self, Dial, Direct, Node, RaftError, Start, Store, StoreError, rebuild};
use crate::replica::Replica;
use crate::state::State;
use crate::{announce, disk_recovery, dns, expiry, listener};

/// The environment of a server, which simulations replace.
#[derive(Debug)]
pub struct Deps {
    /// The clock for leases.
    pub clock: Arc<dyn Clock>,
    /// Where the log is stored.
    pub disk: Disk,
    /// Connects to other servers.
    pub dialer: Arc<dyn Dial>,
}

impl Default for Deps {
    /// The machine's clock, disk and network.
    fn default() -> Self {
        Self {
            clock: Arc::new(SystemClock::start()),
            disk: Disk::Directory,
            dialer: Arc::new(Direct),
        }
    }
}

/// Where the log is stored.
#[derive(Debug)]
pub enum Disk {
    /// In the data directory.
    Directory,
    /// In these storages: one for metadata, two for the log.
    Backends(Box<dyn Backends>),
}

/// Three storages of redb's interface.
pub trait Backends: std::fmt::Debug + Send + Sync + 'static {
    /// Opens the store on them.
    #[doc(hidden)]
    fn open(self: Box<Self>) -> Result<StoreHandle, StoreError>;
}

/// An open store, only for [`Backends`].
#[derive(Debug)]
pub struct StoreHandle(Store);

impl<B: StorageBackend> Backends for [B; 3] {
    fn open(self: Box<Self>) -> Result<StoreHandle, StoreError> {
        Store::with_backends(*self).map(StoreHandle)
    }
}

/// Why a server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The server cannot listen on an address.
    #[error("cannot listen on {addr}")]
    Listen { addr: SocketAddr, source: std::io::Error },
    #[error("no address to listen on is configured")]
    NoAddress,
    /// The log cannot be started.
    #[error("cannot start the log")]
    Raft(#[from] RaftError),
    /// Neither store would have the other's data.
    #[error("{} belongs to another kind of store: use the store that the cluster was created with", .0.display())]
    OtherStore(PathBuf),
    #[error("{} belongs to another cluster, with the ID {cluster:?}", path.display())]
    OtherCluster { path: PathBuf, cluster: String },
    #[error("cannot read {}", path.display())]
    Copy { path: PathBuf, source: std::io::Error },
    #[error("cannot create a client for etcd")]
    Etcd(#[from] kit_etcd::EtcdError),
    /// The client for its own API cannot be created.
    #[error("cannot create a client for this server")]
    Client(#[source] discoverd_api::DiscoverdError),
}

/// Starts a server with the machine's clock and disk. The returned addresses are those of HTTP in
/// the order of the configuration, then that of DNS if it is configured.
pub async fn start(config: Config, tasks: &Tasks) -> Result<Running, StartError> {
    start_with(config, Deps::default(), tasks).await
}

/// As [`start`], in another environment.
pub async fn start_with(config: Config, deps: Deps, tasks: &Tasks) -> Result<Running, StartError> {
    let tasks = tasks.child("discoverd");
    let (listeners, mut addrs) = bind(&config.listen).await?;
    let port = addrs.first().ok_or(StartError::NoAddress)?.port();
    let own = join(&config.host, port);
    let peers = config.peers_with_port(port);
    let unwanted =
        config.data_dir.join(if config.etcd.is_some() { raft::FILE } else { etcd::FILE });
    if unwanted.exists() {
        return Err(StartError::OtherStore(unwanted));
    }
    let state = Arc::new(State::new(Arc::clone(&deps.clock), config.leases));
    let serving = tasks.child("serving");
    let (node, directory) = if let Some(etcd) = config.etcd.clone() {
        let etcd = Etcd::start(&serving, etcd, &config.data_dir, &own, &peers, Arc::clone(&state))?;
        (Replica::Etcd(etcd), None)
    } else {
        let (store, directory) = open(deps.disk, &config, &own, Arc::clone(&deps.clock)).await?;
        let start = Start {
            store,
            state: Arc::clone(&state),
            addr: &own,
            peers: &peers,
            timing: config.raft,
            dialer: deps.dialer,
        };
        let node = Node::start(&serving, start).await?;
        if let Some(directory) = directory.clone() {
            disk_recovery::start(&serving, &tasks, node.clone(), directory);
        }
        (Replica::Raft(Box::new(node)), directory)
    };
    stop_log_last(&tasks, &serving, &node);
    expiry::start(&serving, &config, Arc::clone(&state), node.clone());
    let store = directory.map(|directory| StoreDirectory { directory, server: tasks.clone() });
    let context = Arc::new(Context::new(Arc::clone(&state), node.clone(), &serving, store));
    let router = router(Arc::clone(&context));
    let host = config.notify.as_deref().map(|url| announce::split(url).0);
    let callers = Callers::follow(&serving, host);
    let service = Service {
        callers: callers.clone(),
        router,
        node: node.raft().ok().cloned(),
        first_byte: config.first_byte,
    };
    for listener in listeners {
        listener::start(&serving, listener, service.clone());
    }
    if let Some(dns) = &config.dns {
        let zone =
            dns::Zone::new(Arc::clone(&state), Arc::clone(&deps.clock), config.domain.clone());
        addrs.push(dns::start(&serving, dns, zone, callers.clone()).await?.0);
    }
    let dns_addr = config.dns.is_some().then(|| addrs.last().copied()).flatten();
    announce::start(&serving, &config, &context, addrs[0], dns_addr, deps.clock, callers)?;
    Ok(Running { addrs, tasks })
}

/// Opens Raft's store. Also returns its directory, if it has one.
async fn open(
    disk: Disk,
    config: &Config,
    own: &str,
    clock: Arc<dyn Clock>,
) -> Result<(Store, Option<PathBuf>), RaftError> {
    match disk {
        Disk::Directory => {
            rebuild::run_if_requested(&config.data_dir, own, clock, config.leases).await?;
            Ok((Store::open(&config.data_dir)?, Some(config.data_dir.clone())))
        }
        Disk::Backends(backends) => Ok((backends.open()?.0, None)),
    }
}

async fn bind(listen: &[SocketAddr]) -> Result<(Vec<TcpListener>, Vec<SocketAddr>), StartError> {
    let (mut listeners, mut addrs) = (Vec::new(), Vec::new());
    for addr in listen {
        let failed = |source| StartError::Listen { addr: *addr, source };
        let listener = TcpListener::bind(addr).await.map_err(failed)?;
        addrs.push(listener.local_addr().map_err(failed)?);
        listeners.push(listener);
    }
    Ok((listeners, addrs))
}

/// How long the other parts have to end before the log is stopped.
const DRAIN: Duration = Duration::from_secs(5);

/// Stops the log last, because the server's own deregistration needs it.
fn stop_log_last(tasks: &Tasks, serving: &Tasks, node: &Replica) {
    let (serving, node) = (serving.clone(), node.clone());
    tasks.spawn("log", async move {
        serving.stopping().await;
        serving.shutdown(DRAIN).await;
        node.stop().await;
    });
}
