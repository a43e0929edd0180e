//! One member of the replica set: runs `mongod`, keeps it registered, and serves the driver API.
//!
//! MongoDB elects its primary by itself. This program only initiates the set, adds and removes members, and publishes
//! the result of elections in discoverd. A member is named after its volume, so that its address may change.

mod api;
mod control;
mod guard;
mod oplog;
mod process;
mod replica_set;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use appliance_api::driver::{ClusterState, DatabaseStatus, PeerStatus, Status};
use appliance_driver::{Version, Volume};
use appliance_provider::{Account, Secret};
use discoverd_api::{Client, EventKind, Heartbeat, Instance, LeaderType, ServiceConfig};
use kit_tasks::{Running, Tasks};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::packages::{Origin, Store};
use crate::wire::{self, Connection, Login};

/// The name of the replica set.
pub const REPLICA_SET: &str = "rs0";
/// The metadata of an instance: its volume's id, and its `host:port` in the replica set.
const META_ID: &str = "MONGODB_ID";
const META_NAME: &str = "MEMBER";
/// Present while its server responds: `true` if it has ever belonged to the set, else `false`.
const META_INITIALIZED: &str = "INITIALIZED";
/// Present while its disk is nearly full.
const META_DISK: &str = "DISK";
const DEREGISTER_GRACE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct Config {
    /// The name of the service in discoverd.
    pub service: String,
    /// The address at which other jobs reach the server. The API listens one port above.
    pub address: SocketAddr,
    /// Whether the member gets a DNS name in discoverd. Otherwise its address must never change.
    pub named: bool,
    pub volume: PathBuf,
    /// The account that runs the server.
    pub account: Account,
    /// The administrator's password, which is also the key that members authenticate each other with.
    pub password: Secret,
    /// The base URL at which the provider serves packages.
    pub provider: Option<String>,
    pub origin: Origin,
    /// The limit for all clients together.
    pub max_connections: u32,
    /// Further metadata of the instance, such as FLYNN_JOB_ID.
    pub meta: Vec<(String, String)>,
}

/// What discoverd has for the service.
#[derive(Clone, Debug, Default)]
struct Registry {
    /// In the order of registration.
    instances: Vec<Instance>,
    state: Option<ClusterState>,
    /// The index of `state`; 0 without one.
    index: u64,
    is_complete: bool,
}

#[derive(Debug)]
struct Member {
    config: Config,
    instance: Instance,
    discoverd: Client,
    heartbeat: Heartbeat,
    store: Store,
    /// The version of the server on the volume, once it is installed.
    version: OnceLock<Version>,
    registry: watch::Sender<Registry>,
    status: watch::Sender<Status>,
    oom_kills: appliance_driver::OomKills,
    /// The tasks that `POST /stop` ends.
    server: Tasks,
}

/// Starts a member. Its API listens at once.
pub async fn start(config: Config, discoverd: Client, tasks: &Tasks) -> std::io::Result<Running> {
    let volume = Volume::open(&config.volume)?;
    let port = config.address.port();
    let listener = TcpListener::bind((config.address.ip(), port.saturating_add(1))).await?;
    let node = tasks.child("mongodb");
    let registration = node.child("registration");

    let bare = Instance::new("tcp", &config.address.to_string());
    let mut name = bare.addr.clone();
    if config.named {
        let service = format!("{}-{:.8}", config.service, volume.id());
        name = format!("{service}.discoverd:{port}");
        discoverd.announce(&registration, &service, ServiceConfig::default(), bare.clone());
    }
    let mut instance = bare.with_meta(META_ID, volume.id()).with_meta(META_NAME, &name);
    instance.meta.extend(config.meta.iter().cloned());
    let manual = ServiceConfig { leader_type: LeaderType::Manual };
    let heartbeat = discoverd.announce(&registration, &config.service, manual, instance.clone());

    let store = Store { directory: config.volume.join("server"), origin: config.origin.clone() };
    store.remove_partial_files();
    let member = Arc::new(Member {
        config,
        instance,
        discoverd,
        heartbeat,
        store,
        version: OnceLock::new(),
        registry: watch::Sender::default(),
        status: watch::Sender::default(),
        oom_kills: appliance_driver::OomKills::watch(&registration),
        server: node.child("server"),
    });
    member.report_not_running(None);
    let running = kit_http::serve(&node, listener, api::router(&member))?;
    member.server.spawn_until_stop("registry", member.clone().watch_registry());
    let exit = ExitAfterPanic(node);
    member.server.clone().spawn("mongod", async move {
        let _exit = exit;
        process::supervise(&member).await;
        registration.shutdown(DEREGISTER_GRACE).await;
    });
    Ok(running)
}

/// Stops the whole member when a task panics, so that its host restarts it.
struct ExitAfterPanic(Tasks);

impl Drop for ExitAfterPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.stop();
        }
    }
}

fn meta<'a>(instance: &'a Instance, key: &str) -> &'a str {
    instance.meta.get(key).map_or("", String::as_str)
}

/// The service that gives a member its DNS name.
fn name_service(name: &str) -> Option<&str> {
    name.split_once(".discoverd:").map(|(service, _)| service)
}

impl Member {
    fn id(&self) -> &str {
        meta(&self.instance, META_ID)
    }

    fn name(&self) -> &str {
        meta(&self.instance, META_NAME)
    }

    /// Connects as a member of the set, which works before any user exists and in every state.
    async fn connect(&self, address: &str) -> Result<Connection, wire::Error> {
        let (database, user) = ("local".to_owned(), "__system".to_owned());
        Connection::open(address, &Login { database, user, password: self.config.password.clone() })
            .await
    }

    async fn connect_local(&self) -> Result<Connection, wire::Error> {
        self.connect(&format!("127.0.0.1:{}", self.config.address.port())).await
    }

    fn report_not_running(&self, problem: Option<String>) {
        self.heartbeat.set_meta(self.instance.meta.clone());
        let (id, role) = (self.id().to_owned(), "unknown".to_owned());
        let waiting = Some("is starting".to_owned());
        let peer = PeerStatus { id, role, problem, waiting, ..PeerStatus::default() };
        self.status.send_replace(Status { peer, database: DatabaseStatus::default() });
    }

    async fn watch_registry(self: Arc<Self>) {
        let mut changes = self.discoverd.watch(&self.config.service);
        loop {
            let event = changes.next().await;
            self.registry.send_modify(|registry| {
                registry.instances = changes.instances().values().cloned().collect();
                registry.instances.sort_by_key(|instance| instance.index);
                registry.is_complete |= event.kind == EventKind::Current;
                if let Some(meta) = event.service_meta {
                    (registry.state, registry.index) = (meta.parse().ok(), meta.index);
                }
            });
        }
    }
}
