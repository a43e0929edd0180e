//! Starts an aggregator: first its listeners, then everything that may have to wait.

use std::net::SocketAddr;

use kit_tasks::{Running, Tasks};
use tokio::net::TcpListener;

use crate::store::Store;
use crate::{Config, http, intake, membership, metrics};

/// Why an aggregator cannot start. It waits for everything else while it runs.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address is in use or does not belong to this machine.
    #[error("cannot listen on {addr}")]
    Listen {
        /// The address to listen on.
        addr: SocketAddr,
        source: std::io::Error,
    },
}

/// Starts an aggregator. Its addresses are that of HTTP, then that of syslog.
pub async fn start(config: Config, tasks: &Tasks) -> Result<Running, StartError> {
    let tasks = tasks.child("logaggregator");
    let (web, http_addr) = listen(config.http).await?;
    let (syslog, syslog_addr) = listen(config.syslog).await?;
    let store = Store::new(config.max_bytes);
    let metrics = config.registration.clone().map(|registration| {
        let own_addr = SocketAddr::new(registration.address, syslog_addr.port()).to_string();
        metrics::start(&tasks, registration, own_addr, config.metrics.clone(), store.clone())
    });
    let router = http::router(store.clone(), &tasks, &config.version, metrics.unwrap_or_default());
    kit_http::serve(&tasks, web, router).map_err(listen_error(http_addr))?;
    intake::start(&tasks, syslog, store.clone());
    if let Some(registration) = config.registration {
        membership::join(&tasks, registration, http_addr, syslog_addr, store);
    }
    tracing::info!(http = %http_addr, syslog = %syslog_addr, "collecting log lines");
    Ok(Running { addrs: vec![http_addr, syslog_addr], tasks })
}

/// Listens and returns the actual address, which differs for port 0.
async fn listen(addr: SocketAddr) -> Result<(TcpListener, SocketAddr), StartError> {
    let listener = TcpListener::bind(addr).await.map_err(listen_error(addr))?;
    let real = listener.local_addr().map_err(listen_error(addr))?;
    Ok((listener, real))
}

fn listen_error(addr: SocketAddr) -> impl Fn(std::io::Error) -> StartError {
    move |source| StartError::Listen { addr, source }
}
