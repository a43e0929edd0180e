//! Members, a provider and discoverd in this process.

use std::fmt::Debug;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use appliance_api::driver::Status;
use appliance_api::provider::{ProviderClient, Provisioned};
use appliance_mongodb::packages::{Origin, Store};
use appliance_mongodb::wire::{self, Connection, Login};
use appliance_mongodb::{member, provider};
use appliance_provider::{Account, Secret};
use discoverd_api::Servers;
use kit_http::Client;
use kit_tasks::Tasks;
use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) const SERVICE: &str = "mongodb";
pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);
pub(crate) const PASSWORD: &str = "0123456789abcdef";
pub(crate) const ANY_PORT: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A file below the directory of `script/fetch/mongodb`.
pub(crate) fn cached(path: &str) -> PathBuf {
    let directory = std::env::var_os("FLYNN_TEST_MONGODB");
    Path::new(&directory.expect("FLYNN_TEST_MONGODB is not set: run script/test")).join(path)
}

pub(crate) fn can_run() -> bool {
    #[cfg(target_arch = "x86_64")]
    let has_avx = std::arch::is_x86_feature_detected!("avx");
    #[cfg(not(target_arch = "x86_64"))]
    let has_avx = false;
    if !has_avx {
        report("unsupported: MongoDB requires AVX");
    }
    has_avx
}

/// Prints a measurement or an omission. The test harness would discard the output of `eprintln!`.
pub(crate) fn report(text: &str) {
    std::io::Write::write_all(&mut std::io::stderr(), format!("\n{text}\n").as_bytes()).unwrap();
}

/// Repeats `attempt` until it succeeds.
pub(crate) async fn until<T, E: Debug>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let started = Instant::now();
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(started.elapsed() < TIMEOUT, "timed out until {what}: {error:?}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Two adjacent ports below the range that the kernel assigns.
fn free_ports() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(20_000);
    let is_free = |port| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok();
    let mut candidates = std::iter::repeat_with(|| NEXT.fetch_add(2, Ordering::Relaxed));
    candidates.find(|port| is_free(*port) && is_free(port + 1)).unwrap()
}

pub(crate) struct Cluster {
    pub tasks: Tasks,
    pub discoverd: discoverd_api::Client,
    directory: TempDir,
}

pub(crate) struct Member {
    pub tasks: Tasks,
    pub address: SocketAddr,
    pub volume: PathBuf,
    pub api: Client,
}

impl Cluster {
    pub(crate) async fn start() -> Self {
        let (tasks, directory) = (Tasks::root("test"), tempfile::tempdir().unwrap());
        std::fs::set_permissions(directory.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        let config =
            discoverd::Config::new(directory.path().join("discoverd"), ANY_PORT, "127.0.0.1");
        let address = discoverd::start(config, &tasks).await.unwrap().addr().to_string();
        Self {
            tasks,
            discoverd: discoverd_api::Client::new(&Servers::parse(&address)).unwrap(),
            directory,
        }
    }

    pub(crate) fn directory(&self, name: &str) -> PathBuf {
        let path = self.directory.path().join(name);
        std::fs::create_dir_all(&path).unwrap();
        path
    }

    pub(crate) async fn add_member(&self, name: &str) -> Member {
        let volume = self.directory(name);
        symlink(cached("bin/mongod"), self.directory(&format!("{name}/server")).join("mongod"))
            .unwrap();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports()));
        let config = member::Config {
            max_connections: 500,
            service: SERVICE.to_owned(),
            address,
            named: false,
            volume: volume.clone(),
            account: Account::named("nobody").unwrap(),
            password: Secret(PASSWORD.to_owned()),
            provider: None,
            origin: Origin::default(),
            meta: Vec::new(),
        };
        let tasks = self.tasks.child(name);
        let running = member::start(config, self.discoverd.clone(), &tasks).await.unwrap();
        let api = Client::new(&format!("http://{}", running.addr())).unwrap();
        Member { tasks, address, volume, api }
    }

    /// Starts a provider, and waits until it is ready.
    pub(crate) async fn add_provider(&self, seed: &Member) -> Provider {
        let servers = provider::Config {
            is_team_server: true,
            service: SERVICE.to_owned(),
            host: seed.address.ip().to_string(),
            port: seed.address.port(),
            password: Secret(PASSWORD.to_owned()),
            store: Store { directory: cached("packages"), origin: Origin::default() },
        };
        let defaults = appliance_provider::Config::from_env(|_| None).unwrap();
        let config = appliance_provider::Config {
            listen: ANY_PORT,
            spool: self.directory("spool"),
            ..defaults
        };
        let address = provider::MongoDb::start(servers, config, &self.tasks).await.unwrap().addr();
        let http =
            Client::builder(&format!("http://{address}")).request_timeout(TIMEOUT).build().unwrap();
        let client = ProviderClient::new(http.clone(), &format!("http://{address}/databases"));
        until("the provider is ready", async || client.ready().await).await;
        Provider { http, client, seed: seed.address.to_string() }
    }
}

impl Member {
    pub(crate) async fn status(&self) -> Status {
        self.api.get_json("/status").await.unwrap()
    }

    /// Sends SIGKILL to the server. The member restarts it unless it is stopped.
    pub(crate) fn kill_server(&self) {
        let pid = std::fs::read_to_string(self.volume.join("db/mongod.lock")).unwrap();
        let pid = rustix::process::Pid::from_raw(pid.trim().parse().unwrap()).unwrap();
        rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
    }
}

pub(crate) struct Provider {
    pub http: Client,
    pub client: ProviderClient,
    pub seed: String,
}

/// A connection of an app to its database.
pub(crate) struct App {
    pub connection: Connection,
    pub database: String,
}

pub(crate) fn login(resource: &Provisioned) -> Login {
    let variable = |name: &str| resource.env[name].clone();
    Login {
        database: variable("MONGO_DATABASE"),
        user: variable("MONGO_USER"),
        password: Secret(variable("MONGO_PWD")),
    }
}

pub(crate) fn admin_login() -> Login {
    let password = Secret(PASSWORD.to_owned());
    Login { database: "admin".to_owned(), user: "flynn".to_owned(), password }
}

impl Provider {
    pub(crate) async fn create(&self) -> Provisioned {
        self.http.post_json("/databases", &json!({})).await.unwrap()
    }

    pub(crate) async fn connect(&self, resource: &Provisioned) -> Result<App, wire::Error> {
        App::connect(&self.seed, resource).await
    }

    pub(crate) async fn admin(&self) -> Connection {
        Connection::open_primary(&self.seed, &admin_login()).await.unwrap()
    }
}

impl App {
    pub(crate) async fn connect(seed: &str, resource: &Provisioned) -> Result<Self, wire::Error> {
        let login = login(resource);
        Ok(Self {
            connection: Connection::open_primary(seed, &login).await?,
            database: login.database,
        })
    }

    pub(crate) async fn run(&mut self, command: Value) -> Result<Value, wire::Error> {
        self.connection.run(&self.database, command).await
    }

    pub(crate) async fn insert(
        &mut self,
        collection: &str,
        document: Value,
    ) -> Result<Value, wire::Error> {
        self.run(json!({"insert": collection, "documents": [document]})).await
    }

    pub(crate) async fn query(&mut self, command: Value) -> Vec<Value> {
        self.connection.query(&self.database, command).await.unwrap()
    }

    pub(crate) async fn documents(&mut self, collection: &str) -> Vec<Value> {
        self.query(json!({"find": collection, "sort": {"_id": 1}})).await
    }
}
