//! The peer: runs one PostgreSQL server of a chain, or the only one.

use std::net::SocketAddr;
use std::path::PathBuf;

use appliance_driver::{Setup, Tuning, Version, Volume};
use discoverd_api::Client;
use kit_tasks::{Running, Tasks};

use crate::Account;
use crate::databases::Secret;
use crate::engine::{self, Postgres};
use crate::server::Installation;
use crate::{disk_guard, orphans, query_guard, slots};

/// The metadata key of a peer's persistent id.
pub const ID_KEY: &str = "POSTGRES_ID";

/// The settings of a peer.
#[derive(Clone, Debug)]
pub struct Config {
    /// The name of the service in discoverd.
    pub service: String,
    pub port: u16,
    /// The address of the peer's own HTTP API. Other peers expect it one port above the database's.
    pub http: SocketAddr,
    /// The address at which other jobs reach the database.
    pub external_ip: String,
    /// The data volume; the database is in its directory `db`.
    pub volume: PathBuf,
    /// The directory of the Unix socket.
    pub socket_dir: PathBuf,
    /// The account that runs the server; `postgres` if absent.
    pub account: Option<Account>,
    /// The password of the platform's superuser.
    pub password: Secret,
    /// Whether apps may create extensions that are safe to share. This changes files of the installation, so
    /// it is set only for a server in its own image.
    pub trust_extensions: bool,
    /// The major version of a team's server. A shared server has none: it runs the version of its data.
    pub team_version: Option<u32>,
    pub tuning: Tuning,
    /// Further metadata of the instance, such as FLYNN_JOB_ID.
    pub meta: Vec<(String, String)>,
    /// The version shown on the status page.
    pub version: String,
}

/// Starts the peer. Its API listens at once; the server starts as soon as it may.
pub async fn start(config: Config, discoverd: Client, tasks: &Tasks) -> std::io::Result<Running> {
    // With the wrong image, the job exits before it joins the cluster, so that its deployment is rolled back.
    let installation = Installation::for_volume(&config.volume, config.team_version);
    let program = installation.map_err(std::io::Error::other)?.program("postgres");
    let version = Version::read(&mut std::process::Command::new(program), 1)?;
    orphans::become_subreaper()?;
    let volume = Volume::open(&config.volume)?;
    let socket_dir = config.socket_dir.to_string_lossy().into_owned();
    // A missing account is reported by the engine.
    if let Some(account) = config.account.or_else(|| Account::named("postgres").ok()) {
        let guard = query_guard::run(tasks.clone(), account, socket_dir.clone(), config.port);
        tasks.spawn_until_stop("query guard", guard);
    }
    tasks.spawn_until_stop("slots", slots::run(tasks.clone(), socket_dir.clone(), config.port));
    let guard = disk_guard::run(tasks.clone(), config.volume.clone(), socket_dir, config.port);
    tasks.spawn_until_stop("disk guard", guard);
    let server = engine::Config {
        id: volume.id().to_owned(),
        service: config.service.clone(),
        port: config.port,
        volume: config.volume,
        socket_dir: config.socket_dir,
        account: config.account,
        password: config.password,
        trust_extensions: config.trust_extensions,
        team_version: config.team_version,
        tuning: config.tuning,
    };
    let settings = appliance_driver::Config {
        service: config.service,
        id_key: ID_KEY,
        setup: Setup::Growing,
        addr: format!("{}:{}", config.external_ip, config.port),
        http: config.http,
        meta: config.meta,
        version: config.version,
        server_version: version.to_string(),
    };
    let server = Postgres::new(server, &tasks.child("postgres-connections"));
    appliance_driver::start(settings, volume, server, discoverd, tasks).await
}
