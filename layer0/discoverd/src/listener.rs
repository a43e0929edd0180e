//! One port for HTTP and for other servers: the first byte of a connection distinguishes them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::response::IntoResponse as _;
use kit_backoff::Backoff;
use kit_http::{ApiError, ServeOptions};
use kit_tasks::Tasks;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use crate::callers::{Callers, Purpose};
use crate::raft::{self, Node};

/// Maximum number of connections. Each watcher has one; further ones wait in the kernel's queue.
pub const MAX_CONNECTIONS: usize = 8192;
/// Timeout for a request's header and for idle connections.
const HEAD: Duration = Duration::from_secs(30);
/// How long a stop waits for requests in progress.
const DRAIN: Duration = Duration::from_secs(3);
/// The first letters of HTTP methods.
const METHODS: &[u8] = b"CDGHOPT";

/// What is served, and to whom.
#[derive(Clone)]
pub(crate) struct Service {
    pub(crate) callers: Callers,
    pub(crate) router: Router,
    /// `None` if the log is in etcd.
    pub(crate) node: Option<Node>,
    /// Timeout for the first byte of a connection.
    pub(crate) first_byte: Duration,
}

/// Serves one listener until the tasks are stopped.
pub(crate) fn start(tasks: &Tasks, listener: TcpListener, service: Service) {
    let owner = tasks.child("connections");
    tasks.spawn_until_stop("accept", async move {
        let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let mut pauses =
            Backoff::new(Duration::from_millis(5), Duration::from_secs(1), rand::random());
        // The semaphore is never closed, so this cannot fail.
        while let Ok(permit) = Arc::clone(&slots).acquire_owned().await {
            match listener.accept().await {
                Ok((stream, peer)) => {
                    pauses.reset();
                    let server = Connection { tasks: owner.clone(), service: service.clone() };
                    owner.spawn("connection", async move {
                        server.serve(stream, peer).await;
                        drop(permit);
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(pauses.next_delay()).await;
                }
            }
        }
    });
}

struct Connection {
    tasks: Tasks,
    service: Service,
}

impl Connection {
    async fn serve(self, mut stream: TcpStream, peer: SocketAddr) {
        let (mut first, timeout) = ([0], self.service.first_byte);
        let seen = tokio::select! {
            () = self.tasks.stopping() => return,
            seen = tokio::time::timeout(timeout, stream.peek(&mut first)) => seen,
        };
        match (seen, first[0]) {
            (Ok(Ok(1)), raft::MARK) => {
                // Skips the first byte, which only marks the connection.
                if stream.read_u8().await.is_ok() {
                    self.member(stream, peer).await;
                }
            }
            (Ok(Ok(1)), byte) if METHODS.contains(&byte) => self.http(stream, peer).await,
            (Ok(_) | Err(_), _) => {}
        }
    }

    async fn member(&self, stream: TcpStream, peer: SocketAddr) {
        let Some(node) = &self.service.node else {
            tracing::warn!(%peer, "rejected a server that uses Raft: this one uses etcd");
            return;
        };
        if !self.service.callers.allows(peer.ip(), Purpose::Log).await {
            tracing::warn!(%peer, "rejected a server that is not on a cluster host");
            return;
        }
        let served = tokio::select! {
            () = self.tasks.stopping() => return,
            served = raft::serve_peer(node, stream) => served,
        };
        if let Err(error) = served {
            tracing::debug!(%peer, %error, "a peer connection was closed");
        }
    }

    async fn http(self, stream: TcpStream, peer: SocketAddr) {
        // Fails only on a closed connection, which the first read detects.
        drop(stream.set_nodelay(true));
        let options =
            ServeOptions { header_timeout: HEAD, drain: DRAIN, max_connections: MAX_CONNECTIONS };
        let router = if self.service.callers.allows(peer.ip(), Purpose::Api).await {
            &self.service.router
        } else {
            &Router::new().fallback(refuse)
        };
        kit_http::serve_connection(&self.tasks, stream, Some(peer), router, options).await;
    }
}

async fn refuse() -> axum::response::Response {
    let text = "only hosts of the cluster and the platform's own jobs may use discoverd";
    ApiError::unauthorized(text).into_response()
}
