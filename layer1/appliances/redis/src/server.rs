//! One server of a resource: Valkey on a data volume, run as a peer of a chain.

mod api;
mod config;
mod data;
mod engine;
mod gaps;
mod node;
mod process;
mod rdb;
mod restore;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use appliance_driver::{Setup, Version, Volume};
use discoverd_api::{Client, Instance};
use kit_tasks::{Running, Tasks};
use tokio::net::TcpListener;
use tokio::sync::Mutex;

pub use self::config::Config;
use self::data::Data;
use self::engine::Valkey;
use self::node::Node;

/// The driver's API listens one port above Valkey, and the API for the provider two.
const API_PORT_OFFSET: u16 = 2;

/// The base URL of a server's API for the provider.
pub(crate) fn api_url(server: &Instance) -> Option<String> {
    Some(format!("http://{}:{}", server.host()?, server.port()?.checked_add(API_PORT_OFFSET)?))
}

/// Starts the peer. Its APIs listen at once; Valkey starts when the cluster state gives it a role.
pub async fn start(config: Config, discoverd: Client, tasks: &Tasks) -> io::Result<Running> {
    let version = Version::read(&mut std::process::Command::new(&config.program), 1)?;
    version.pin(&config.volume)?;
    let data = Data::open(&config.volume, config.account)?;
    let volume = Volume::open(&data.peer_directory())?;
    let listen = |offset| SocketAddr::new(config.listen, config.port.saturating_add(offset));
    let driver = appliance_driver::Config {
        service: config.service.clone(),
        id_key: "REDIS_ID",
        setup: Setup::Growing,
        addr: format!("{}:{}", config.external_ip, config.port),
        http: listen(1),
        meta: config.meta.clone(),
        version: "dev".to_owned(),
        server_version: version.to_string(),
    };
    let listener = TcpListener::bind(listen(API_PORT_OFFSET)).await?;
    let node = Arc::new(Mutex::new(Node::new(config.clone(), data.clone(), volume.id())));
    kit_http::serve(
        &tasks.child("api"),
        listener,
        api::router(config, data.clone(), node.clone()),
    )?;
    appliance_driver::start(driver, volume, Valkey::new(node, data)?, discoverd, tasks).await
}
