//! Servers, a provider and clients.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use appliance_api::provider::{ProviderClient, Provisioned};
use appliance_driver::{Engine as _, Leadership, Neighbour, Tuning};
use appliance_mysql::provider::Databases;
use appliance_mysql::server::{Config, Mariadb};
use appliance_mysql::wire::{Connection, SqlError};
use appliance_provider::Secret;
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use kit_tasks::Tasks;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
const PASSWORD: &str = "not'simple";
pub(crate) const APP_CONNECTIONS: u16 = 5;

/// Three free ports below the kernel's ephemeral ones.
fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(21_000);
    loop {
        let port = NEXT.fetch_add(3, Ordering::Relaxed);
        if (port..port + 3).all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()) {
            return port;
        }
    }
}

/// An empty volume that the server's user can enter.
pub(crate) fn volume() -> tempfile::TempDir {
    tempfile::Builder::new().permissions(std::fs::Permissions::from_mode(0o755)).tempdir().unwrap()
}

pub(crate) fn server(id: &str, volume: &Path, tasks: &Tasks) -> (Mariadb, Neighbour) {
    tuned_server(id, volume, Tuning::default(), tasks)
}

fn tuned_server(id: &str, volume: &Path, tuning: Tuning, tasks: &Tasks) -> (Mariadb, Neighbour) {
    let (id, port, password) = (id.to_owned(), free_port(), Secret(PASSWORD.to_owned()));
    let config = Config {
        id: id.clone(),
        service: "mariadb".to_owned(),
        port,
        volume: volume.into(),
        tuning,
        password,
    };
    (Mariadb::new(config, tasks).unwrap(), Neighbour { id, host: "127.0.0.1".to_owned(), port })
}

pub(crate) async fn admin(server: &Neighbour) -> Result<Connection, SqlError> {
    Connection::open(&server.host, server.port, "flynn", PASSWORD).await
}

/// The first column of a result.
pub(crate) async fn column(session: &mut Connection, sql: &str) -> Result<Vec<String>, SqlError> {
    Ok(session.query(sql).await?.iter().map(|row| row.at(0).to_owned()).collect())
}

pub(crate) async fn connect(resource: &Provisioned) -> Result<Connection, SqlError> {
    let env = &resource.env;
    let port = env["MYSQL_PORT"].parse().unwrap();
    let mut session =
        Connection::open(&env["MYSQL_HOST"], port, &env["MYSQL_USER"], &env["MYSQL_PWD"]).await?;
    session.execute(format!("USE `{}`", env["MYSQL_DATABASE"])).await?;
    Ok(session)
}

/// Runs a statement as an app, on a new connection.
pub(crate) async fn run(resource: &Provisioned, sql: &str) -> Result<Vec<String>, SqlError> {
    column(&mut connect(resource).await?, sql).await
}

pub(crate) async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let started = Instant::now();
    while !holds().await {
        assert!(started.elapsed() < TIMEOUT, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// One server and its provider.
pub(crate) struct Platform {
    pub(crate) engine: Mariadb,
    pub(crate) server: Neighbour,
    pub(crate) http: kit_http::Client,
    pub(crate) provider: ProviderClient,
    tasks: Tasks,
}

impl Platform {
    pub(crate) async fn start(volume: &Path) -> Self {
        Self::start_tuned(volume, Tuning::default()).await
    }

    pub(crate) async fn start_tuned(volume: &Path, tuning: Tuning) -> Self {
        let tasks = Tasks::root("test");
        let (mut engine, server) = tuned_server("one", volume, tuning.clone(), &tasks);
        engine.lead(&Leadership { generation: 1, sync: None, writable: true }).await.unwrap();
        Self::with_provider(
            engine,
            server,
            tuning.memory.is_none().then_some(APP_CONNECTIONS),
            tasks,
        )
        .await
    }

    /// Starts a provider for a running primary.
    pub(crate) async fn with_provider(
        engine: Mariadb,
        server: Neighbour,
        app_connections: Option<u16>,
        tasks: Tasks,
    ) -> Self {
        let databases = Databases {
            service: "mariadb".to_owned(),
            host: server.host.clone(),
            port: server.port,
            tasks: tasks.clone(),
            password: Secret(PASSWORD.to_owned()),
            app_connections,
        };
        let config = appliance_provider::Config {
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            spool: std::env::temp_dir(),
            ..appliance_provider::Config::from_env(|_| None).unwrap()
        };
        let url = format!("http://{}", databases.start(config, &tasks).await.unwrap().addr());
        let http = kit_http::Client::new(&url).unwrap();
        let provider = ProviderClient::new(http.clone(), &format!("{url}/databases"));
        Self { engine, server, http, provider, tasks }
    }

    pub(crate) async fn create(&self) -> Provisioned {
        self.http.post_json("/databases", &serde_json::Value::Null).await.unwrap()
    }

    pub(crate) async fn dump(&self, resource: &Provisioned) -> String {
        let chunks: Vec<Bytes> =
            self.provider.dump(resource).await.unwrap().into_data().try_collect().await.unwrap();
        String::from_utf8(chunks.concat()).unwrap()
    }

    /// Returns the warnings or the error message.
    pub(crate) async fn restore(
        &self,
        resource: &Provisioned,
        dump: impl AsRef<[u8]>,
    ) -> Result<Vec<String>, String> {
        let dump = dump.as_ref().to_vec();
        let transfer = self.provider.restore(resource, |request| request.body(dump)).await.unwrap();
        transfer.finish(|_| {}).await.map_err(|error| error.to_string())
    }

    pub(crate) async fn staging_databases(&self) -> Vec<String> {
        column(&mut admin(&self.server).await.unwrap(), "SHOW DATABASES LIKE 'restore%'")
            .await
            .unwrap()
    }

    pub(crate) async fn stop(mut self) {
        self.engine.stop().await;
        self.tasks.shutdown(TIMEOUT).await;
    }
}
