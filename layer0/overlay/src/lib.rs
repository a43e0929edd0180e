//! The overlay network: leases a subnet for this host and connects it to the subnets of other
//! hosts.
//!
//! `netplan` chooses the subnet and computes the kernel's entries; this crate reads and writes the
//! leases and configures the kernel. It starts with the saved lease when discoverd or the host
//! daemon are unavailable, and keeps trying to reach them. The kernel's configuration stays when
//! the process ends.
#![forbid(unsafe_code)]

mod config;
mod entries;
mod host;
mod lease_file;
mod netlink;
mod plan;
mod reconcile;
mod registry;
mod status;
mod tunnel;
mod uplink;

use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use kit_tasks::{Running, Tasks};
use tokio::net::TcpListener;
use tokio::sync::watch;

pub use config::{Config, ConfigError};
pub use lease_file::LeaseFileError;
pub use reconcile::OverlayState;
pub use registry::RegistryError;

/// Name of the service in discoverd. Clients of the original use it.
pub const SERVICE: &str = "flannel";

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The port is in use, or the address is not one of this host.
    #[error("cannot listen on {addr}")]
    Listen { addr: std::net::SocketAddr, source: std::io::Error },
    /// The data directory cannot be used.
    #[error(transparent)]
    LeaseFile(#[from] LeaseFileError),
    /// The host daemon's URL is invalid.
    #[error(transparent)]
    Host(#[from] kit_http::ClientError),
}

/// Starts the HTTP server and the reconciler.
pub async fn start(config: Config, tasks: &Tasks) -> Result<Running, StartError> {
    let node = tasks.child("overlay");
    let wanted = config.listen;
    let listen = move |source| StartError::Listen { addr: wanted, source };
    let listener = TcpListener::bind(wanted).await.map_err(listen)?;
    let addr = listener.local_addr().map_err(listen)?;
    let lease_file = lease_file::LeaseFile::open(&config.data_dir)?;
    let host = host_api::HostClient::new(&config.host_url)?;
    let (state, receiver) = watch::channel(OverlayState::default());
    let config = Arc::new(config);

    let router = router(&config, receiver.clone());
    let http = kit_http::serve(&node, listener, router.clone()).map_err(listen)?;
    node.spawn_until_stop(
        "tunnel-listener",
        listen_on_tunnel(receiver, addr.port(), router, node.clone()),
    );
    let reconciler =
        reconcile::Reconciler::new(config, addr.port(), lease_file, host, state, node.clone());
    node.spawn_until_stop("reconciler", reconciler.run());
    Ok(Running { addrs: http.addrs, tasks: node })
}

/// Also listens on the tunnel device's address, as soon as it exists. Other hosts check the tunnel
/// there.
async fn listen_on_tunnel(
    mut state: watch::Receiver<OverlayState>,
    port: u16,
    router: Router,
    tasks: Tasks,
) {
    let mut listening_on = None;
    loop {
        let tunnel_ip = state.borrow_and_update().tunnel_ip;
        if let Some(ip) = tunnel_ip.filter(|ip| listening_on != Some(*ip)) {
            let listener = TcpListener::bind((ip, port)).await;
            match listener.and_then(|listener| kit_http::serve(&tasks, listener, router.clone())) {
                Ok(_running) => listening_on = Some(ip),
                Err(error) => {
                    tracing::warn!(%ip, %error, "cannot listen on the tunnel's address yet");
                }
            }
        }
        if state.changed().await.is_err() {
            return;
        }
    }
}

fn router(config: &Arc<Config>, state: watch::Receiver<OverlayState>) -> Router {
    let own_ip = config.external_ip;
    let health = move || {
        let state = state.borrow().clone();
        async move { status::current(&state, own_ip).await }
    };
    let status = kit_http::status_router(env!("CARGO_PKG_VERSION"), health);
    kit_http::finish(Router::new().route("/ping", get(async || ())).merge(status))
}
