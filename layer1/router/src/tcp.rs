//! TCP routes: one listener for each routed port, one backend for each connection, raw bytes. Unused ports of
//! the range are reserved, so that no other program takes them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use kit_backoff::Backoff;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::http::Hold;
use crate::listen::{self, tune_client};
use crate::pool::dial;
use crate::service::RequestGuard;
use crate::table::Target;
use crate::tunnel::tunnel;
use crate::worker::Shared;

/// All TCP listeners. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct TcpRoutes {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    ip: IpAddr,
    shared: Arc<Shared>,
    tasks: Tasks,
    /// Connections of all ports. They may outlive their route, but not the router.
    connections: TaskTracker,
    /// Closes the remaining connections when the router's grace period is over.
    over: CancellationToken,
    /// Reserved ports. They stay bound beside the listeners that use them.
    _reserved: Vec<socket2::Socket>,
    listening: Mutex<BTreeMap<u16, CancellationToken>>,
    /// Ports of routes that cannot be bound now, with the error.
    blocked: Mutex<BTreeMap<u16, String>>,
}

impl TcpRoutes {
    /// Reserves the range's free ports; listens on none yet.
    pub(crate) fn new(
        ip: IpAddr,
        range: Option<RangeInclusive<u16>>,
        shared: &Arc<Shared>,
        tasks: &Tasks,
    ) -> Self {
        let ports = range.into_iter().flatten();
        let reserve = |port| match listen::reserve(SocketAddr::new(ip, port)) {
            Ok(socket) => Some(socket),
            Err(error) => {
                tracing::warn!(port, error = %error.source, "a port in the TCP range is in use");
                None
            }
        };
        let inner = Inner {
            ip,
            shared: shared.clone(),
            tasks: tasks.clone(),
            connections: TaskTracker::new(),
            over: CancellationToken::new(),
            _reserved: ports.filter_map(reserve).collect(),
            listening: Mutex::default(),
            blocked: Mutex::default(),
        };
        let routes = Self { inner: Arc::new(inner) };
        routes.end_with_the_router();
        routes
    }

    /// Starts and stops listeners so that exactly these ports are served.
    pub(crate) fn listen_on(&self, ports: &BTreeSet<u16>) {
        let mut listening = self.inner.listening.lock();
        listening.retain(|port, stop| {
            let kept = ports.contains(port);
            if !kept {
                stop.cancel();
            }
            kept
        });
        for port in ports {
            listening.entry(*port).or_insert_with(|| self.open(*port));
        }
    }

    /// The ports that cannot be bound, with the error.
    pub(crate) fn blocked(&self) -> BTreeMap<u16, String> {
        self.inner.blocked.lock().clone()
    }

    fn open(&self, port: u16) -> CancellationToken {
        let stop = self.inner.tasks.stop_token().child_token();
        let (routes, ended) = (self.clone(), stop.clone());
        self.inner.tasks.spawn(&format!("tcp-{port}"), async move {
            tokio::select! {
                () = ended.cancelled() => {}
                _ = async { tokio::join!(routes.serve(port), routes.serve_ipv6(port)) } => {}
            }
            routes.set_blocked(port, None);
        });
        stop
    }

    async fn serve(&self, port: u16) {
        let socket = self.bind(port).await;
        self.accept(port, socket).await;
    }

    /// Serves the same port on IPv6, if it is available.
    async fn serve_ipv6(&self, port: u16) {
        let sockets = listen::on_ipv6(SocketAddr::new(self.inner.ip, port), 1);
        if let Some(Ok(socket)) = sockets.into_iter().flatten().next().map(TcpListener::from_std) {
            self.accept(port, socket).await;
        }
    }

    async fn accept(&self, port: u16, socket: TcpListener) {
        let clients = &self.inner.shared.admission.clients;
        let mut pause = backoff();
        // Idle listeners hold no permit: there may be more of them than permits. While none is free, clients
        // wait in the kernel's queue.
        while clients.acquire().await.map(drop).is_ok() {
            match socket.accept().await {
                Ok((stream, peer)) => {
                    pause.reset();
                    let Ok(permit) = clients.clone().acquire_owned().await else { return };
                    tune_client(&stream, &self.inner.shared.limits);
                    let routes = self.clone();
                    self.inner.connections.spawn(async move {
                        tokio::select! {
                            () = routes.inner.over.cancelled() => {}
                            () = routes.connect(port, stream, peer) => {}
                        }
                        drop(permit);
                    });
                }
                Err(error) => {
                    tracing::warn!(port, %error, "cannot accept a connection");
                    tokio::time::sleep(pause.next_delay()).await;
                }
            }
        }
    }

    /// Tries again until the port is free.
    async fn bind(&self, port: u16) -> TcpListener {
        let mut pause = backoff();
        loop {
            let bound = listen::listener(SocketAddr::new(self.inner.ip, port));
            let error = match bound.map(TcpListener::from_std) {
                Ok(Ok(socket)) => {
                    self.set_blocked(port, None);
                    return socket;
                }
                Ok(Err(error)) => error,
                Err(error) => error.source,
            };
            tracing::warn!(port, %error, "cannot listen for a TCP route");
            self.set_blocked(port, Some(error.to_string()));
            tokio::time::sleep(pause.next_delay()).await;
        }
    }

    fn set_blocked(&self, port: u16, reason: Option<String>) {
        let mut blocked = self.inner.blocked.lock();
        match reason {
            Some(reason) => drop(blocked.insert(port, reason)),
            None => drop(blocked.remove(&port)),
        }
    }

    async fn connect(&self, port: u16, client: TcpStream, peer: SocketAddr) {
        let shared = &self.inner.shared;
        let Some(target) = shared.tables.find_tcp(port) else { return };
        let address = match shared.trusts(peer.ip()) {
            true => None,
            false => match shared.admission.admit_address(peer.ip()) {
                Some(address) => Some(address),
                None => {
                    return tracing::debug!(port, %peer, "too many connections from one address");
                }
            },
        };
        let _permits = match shared
            .admission
            .admit_request(address.as_ref(), &target.service.requests)
        {
            Ok(permits) => permits,
            Err(limit) => {
                tracing::debug!(port, %peer, service = %target.service.name, ?limit, "too many connections");
                return;
            }
        };
        let dialled = tokio::select! {
            dialled = self.dial_or_wait(&target) => dialled,
            () = closed(&client) => return,
        };
        let Some((guard, backend)) = dialled else {
            tracing::debug!(port, %peer, service = %target.service.name, "no backend is reachable");
            return;
        };
        let guard = guard.into_tunnel();
        if tunnel(client, backend).await {
            guard.backend.record_response();
        }
        drop(guard);
    }

    /// Holds the client while the service's job is being replaced.
    async fn dial_or_wait(&self, target: &Target) -> Option<(RequestGuard, TcpStream)> {
        let mut hold = Hold::default();
        loop {
            if let Some(dialled) = self.dial_any(target).await {
                target.service.outage.end();
                return Some(dialled);
            }
            if !hold.wait_in_queue(&self.inner.shared, target, true).await.ok()? {
                return None;
            }
        }
    }

    /// Connects to the first backend, in random order, that accepts.
    async fn dial_any(&self, target: &Target) -> Option<(RequestGuard, TcpStream)> {
        let (backends, shared) = (target.service.backends(), &self.inner.shared);
        for backend in backends.in_turn(target.leader, None, rand::random(), shared.tick()) {
            let Some(guard) = RequestGuard::take(&backend) else { continue };
            match dial(shared, &guard.backend).await {
                Ok(stream) => return Some((guard, stream)),
                Err(error) => tracing::debug!(service = %target.service.name,
                    backend = %guard.backend.identity.addr, %error, "cannot connect to the backend"),
            }
        }
        None
    }

    /// Spawns the task that owns all connections: when the router stops, it waits for them.
    fn end_with_the_router(&self) {
        let (tasks, connections) = (self.inner.tasks.clone(), self.inner.connections.clone());
        let over = self.inner.over.clone().drop_guard();
        let node = tasks.clone();
        tasks.spawn("tcp-connections", async move {
            let _over = over;
            node.stopping().await;
            connections.close();
            connections.wait().await;
        });
    }
}

/// Resolves when the client has closed the connection without sending anything.
async fn closed(client: &TcpStream) {
    let mut byte = [0];
    match client.peek(&mut byte).await {
        Ok(0) | Err(_) => {}
        Ok(_) => std::future::pending().await,
    }
}

fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(100), Duration::from_secs(5), rand::random())
}
