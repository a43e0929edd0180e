//! Servers on loopback that can be stopped, killed and frozen.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use appliance_provider::{Account, Secret};
use appliance_redis::connection::{CommandError, Connection};
use appliance_redis::server::{self, Config};
use discoverd_api::{Client, Servers};
use kit_tasks::Tasks;
use kit_units::Bytes;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::sync::mpsc;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const PASSWORD: &str = "secret";
const NOBODY: Account = Account { uid: 65534, gid: 65534 };

pub(crate) fn any_port() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 0))
}

/// A program of the system image.
pub(crate) fn program(name: &str) -> PathBuf {
    let root = std::env::var_os("FLYNN_TEST_REDIS_ROOT").unwrap_or("/".into());
    PathBuf::from(root).join("usr/bin").join(name)
}

/// The first of three free ports, below the kernel's ephemeral ones.
fn free_ports() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(21_000);
    loop {
        let first = NEXT.fetch_add(3, Ordering::Relaxed);
        if (first..first + 3).all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()) {
            return first;
        }
    }
}

/// Polls until `check` returns something.
pub(crate) async fn until<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = check().await {
            return found;
        }
        assert!(started.elapsed() < TIMEOUT, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) struct Discoverd {
    pub servers: String,
    pub client: Client,
    _data: TempDir,
}

impl Discoverd {
    pub(crate) async fn start(tasks: &Tasks) -> Self {
        let data = tempfile::tempdir().unwrap();
        let config = discoverd::Config::new(data.path(), any_port(), "127.0.0.1");
        let servers = discoverd::start(config, tasks).await.unwrap().addr().to_string();
        Self { client: Client::new(&Servers::parse(&servers)).unwrap(), servers, _data: data }
    }

    /// A connection to the primary, as an app would open it.
    pub(crate) async fn connect(&self, service: &str, password: &str) -> Option<Connection> {
        let leader = self.client.leader(service).await.ok()??;
        let open = Connection::open(&leader.addr, "default", password);
        tokio::time::timeout(Duration::from_millis(500), open).await.ok()?.ok()
    }

    /// Repeats a command until the primary accepts it.
    pub(crate) async fn call(&self, service: &str, password: &str, command: &[&str]) -> String {
        let call = async || self.connect(service, password).await?.call(command).await.ok();
        until(&format!("{command:?} succeeds"), call).await
    }
}

pub(crate) fn is_refused(response: &Result<String, CommandError>, code: &str) -> bool {
    matches!(response, Err(CommandError::Refused(error)) if error.starts_with(code))
}

enum Order {
    Stop,
    /// Blocks the driver until the sender is dropped.
    Freeze(Receiver<()>),
}

/// A server with its volume. Its driver runs in a thread of its own.
pub(crate) struct Peer {
    pub config: Config,
    discoverd: String,
    running: Option<(mpsc::Sender<Order>, JoinHandle<()>)>,
    _volume: TempDir,
}

impl Peer {
    pub(crate) fn new(service: &str, discoverd: &str) -> Self {
        let readable = std::fs::Permissions::from_mode(0o755);
        let volume = tempfile::Builder::new().permissions(readable).tempdir().unwrap();
        let config = Config {
            service: service.to_owned(),
            listen: Ipv4Addr::LOCALHOST.into(),
            port: 0,
            external_ip: "127.0.0.1".to_owned(),
            volume: volume.path().to_owned(),
            program: program("valkey-server"),
            account: NOBODY,
            password: Secret(PASSWORD.to_owned()),
            admin_password: Secret("admin".to_owned()),
            memory: Bytes::mib(64),
            eviction: "noeviction".to_owned(),
            keyspace_events: String::new(),
            meta: Vec::new(),
        };
        assert!(config.program.exists(), "FLYNN_TEST_REDIS_ROOT has no valkey-server");
        Self { config, discoverd: discoverd.to_owned(), running: None, _volume: volume }
    }

    /// Starts it at a new address, as a new job would have.
    pub(crate) fn start(&mut self) {
        self.config.port = free_ports();
        let (config, servers) = (self.config.clone(), Servers::parse(&self.discoverd));
        let (sender, mut orders) = mpsc::channel(1);
        let run = async move {
            let tasks = Tasks::root("peer");
            server::start(config, Client::new(&servers).unwrap(), &tasks).await.unwrap();
            while let Some(order) = orders.recv().await {
                match order {
                    Order::Stop => tasks.shutdown(TIMEOUT).await,
                    Order::Freeze(until) => until.iter().for_each(drop),
                }
            }
        };
        let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
        self.running = Some((sender, std::thread::spawn(move || runtime().unwrap().block_on(run))));
    }

    pub(crate) fn stop(&mut self) {
        if let Some((orders, _)) = &self.running {
            assert!(orders.try_send(Order::Stop).is_ok());
        }
        self.kill();
    }

    /// Drops the driver's tasks wherever they are, which sends SIGKILL to Valkey.
    pub(crate) fn kill(&mut self) {
        if let Some((orders, thread)) = self.running.take() {
            drop(orders);
            thread.join().unwrap();
        }
    }

    /// Freezes the driver until the result is dropped.
    pub(crate) fn freeze_driver(&self) -> SyncSender<()> {
        let (thaw, until) = sync_channel(0);
        assert!(self.running.as_ref().unwrap().0.try_send(Order::Freeze(until)).is_ok());
        // This returns once the driver is frozen.
        thaw.send(()).unwrap();
        thaw
    }

    /// Freezes the driver and Valkey until the result is dropped.
    pub(crate) async fn freeze(&self) -> Frozen {
        let frozen = Frozen { valkey: self.pid().await, _driver: self.freeze_driver() };
        kill_process(frozen.valkey, Signal::STOP).unwrap();
        frozen
    }

    pub(crate) async fn pid(&self) -> Pid {
        let info = self.admin().await.unwrap().call(&["INFO", "server"]).await.unwrap();
        let pid = info.lines().find_map(|line| line.strip_prefix("process_id:"));
        Pid::from_raw(pid.unwrap().parse().unwrap()).unwrap()
    }

    pub(crate) async fn admin(&self) -> Result<Connection, CommandError> {
        Connection::open(&self.addr(), "flynn", &self.config.admin_password.0).await
    }

    pub(crate) fn addr(&self) -> String {
        format!("127.0.0.1:{}", self.config.port)
    }

    /// A client of the API that listens `offset` ports above Valkey.
    pub(crate) fn api(&self, offset: u16) -> kit_http::ClientBuilder {
        kit_http::Client::builder(&format!("http://127.0.0.1:{}", self.config.port + offset))
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.kill();
        }
    }
}

pub(crate) struct Frozen {
    valkey: Pid,
    _driver: SyncSender<()>,
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let _exited = kill_process(self.valkey, Signal::CONT);
    }
}
