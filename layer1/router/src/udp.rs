//! UDP routes. The datagrams of one client address and port form a *flow*, which stays with one backend and has a
//! socket of its own, so that the backend's responses can be returned to that client.

mod socket;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use kit_backoff::Backoff;
use kit_tasks::Tasks;
use parking_lot::Mutex;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::socket::{Client, Listener};
use crate::admission::RequestPermits;
use crate::service::{Backend, RequestGuard, TunnelGuard};
use crate::table::Target;
use crate::worker::Shared;

/// A flow ends when neither side has sent anything for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Flows of one listening socket. A further one replaces the flow that has been idle the longest.
const MAX_FLOWS: usize = 1024;
const MAX_DATAGRAM: usize = u16::MAX as usize;

/// All UDP listeners. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct UdpRoutes {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    ip: IpAddr,
    shared: Arc<Shared>,
    tasks: Tasks,
    listening: Mutex<BTreeMap<u16, CancellationToken>>,
    /// Ports of routes that cannot be bound now, with the error.
    blocked: Mutex<BTreeMap<u16, String>>,
}

impl UdpRoutes {
    pub(crate) fn new(ip: IpAddr, shared: &Arc<Shared>, tasks: &Tasks) -> Self {
        let (shared, tasks) = (shared.clone(), tasks.clone());
        let (listening, blocked) = Default::default();
        Self { inner: Arc::new(Inner { ip, shared, tasks, listening, blocked }) }
    }

    /// Starts and stops listeners so that exactly these ports are served.
    pub(crate) fn listen_on(&self, ports: &BTreeSet<u16>) {
        let mut listening = self.inner.listening.lock();
        for (_, stop) in listening.extract_if(.., |port, _| !ports.contains(port)) {
            stop.cancel();
        }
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
        let (inner, stopped) = (self.inner.clone(), stop.clone());
        self.inner.tasks.spawn(&format!("udp-{port}"), async move {
            let ipv4 = async { forward(&inner.shared, port, inner.bind(port).await).await };
            stopped.run_until_cancelled(async { tokio::join!(ipv4, inner.serve_ipv6(port)) }).await;
            inner.blocked.lock().remove(&port);
        });
        stop
    }
}

impl Inner {
    /// Tries again until the port is free.
    async fn bind(&self, port: u16) -> Listener {
        let mut pause =
            Backoff::new(Duration::from_millis(100), Duration::from_secs(5), rand::random());
        loop {
            match Listener::bind(SocketAddr::new(self.ip, port)) {
                Ok(listener) => {
                    self.blocked.lock().remove(&port);
                    return listener;
                }
                Err(error) => {
                    tracing::warn!(port, %error, "cannot listen for a UDP route");
                    self.blocked.lock().insert(port, error.to_string());
                }
            }
            tokio::time::sleep(pause.next_delay()).await;
        }
    }

    async fn serve_ipv6(&self, port: u16) {
        if self.ip != Ipv4Addr::UNSPECIFIED {
            return;
        }
        match Listener::bind((Ipv6Addr::UNSPECIFIED, port).into()) {
            Ok(listener) => forward(&self.shared, port, listener).await,
            Err(error) => tracing::warn!(port, %error, "cannot listen; serving IPv4 only"),
        }
    }
}

/// Forwards the datagrams of one listening socket. Dropping the future ends all its flows.
async fn forward(shared: &Shared, port: u16, listener: Listener) {
    let listener = Arc::new(listener);
    let mut flows =
        Flows { listener: listener.clone(), by_client: HashMap::new(), relays: JoinSet::new() };
    let mut buffer = vec![0; MAX_DATAGRAM];
    let mut sweep = tokio::time::interval(IDLE_TIMEOUT / 4);
    loop {
        tokio::select! {
            received = listener.receive(&mut buffer) => match received {
                Ok((length, client)) => {
                    let Some(target) = shared.tables.find_udp(port) else { continue };
                    if let Err(error) = flows.send(shared, &target, client, &buffer[..length]).await {
                        tracing::debug!(port, peer = %client.peer, %error, "dropping a datagram");
                    }
                }
                Err(error) => tracing::debug!(port, %error, "cannot receive a datagram"),
            },
            _ = sweep.tick() => {
                flows.by_client.retain(|_, flow| flow.upstream.last_used.lock().elapsed() < IDLE_TIMEOUT);
            }
            Some(_) = flows.relays.join_next() => {}
        }
    }
}

struct Flows {
    listener: Arc<Listener>,
    by_client: HashMap<Client, Flow>,
    /// One task per flow, which returns the backend's datagrams.
    relays: JoinSet<()>,
}

struct Flow {
    backend: Arc<Backend>,
    upstream: Arc<Upstream>,
    relay: AbortHandle,
    _held: (RequestPermits, TunnelGuard),
}

/// The socket that is connected to a flow's backend.
struct Upstream {
    socket: UdpSocket,
    last_used: Mutex<Instant>,
}

impl Drop for Flow {
    fn drop(&mut self) {
        self.relay.abort();
    }
}

impl Flows {
    /// A flow whose backend has left the route continues with another one.
    async fn send(
        &mut self,
        shared: &Shared,
        target: &Target,
        client: Client,
        datagram: &[u8],
    ) -> io::Result<()> {
        let backends = target.service.backends();
        let is_current = |flow: &Flow| {
            backends.eligible(target.leader).iter().any(|it| Arc::ptr_eq(it, &flow.backend))
        };
        let flow = match self.by_client.remove(&client).filter(is_current) {
            Some(flow) => flow,
            None => self.connect(shared, target, client).await?,
        };
        let upstream = flow.upstream.clone();
        self.by_client.insert(client, flow);
        *upstream.last_used.lock() = Instant::now();
        // Waiting for one backend would delay all other flows, so a full buffer drops the datagram.
        socket2::SockRef::from(&upstream.socket).send(datagram).map(drop)
    }

    async fn connect(
        &mut self,
        shared: &Shared,
        target: &Target,
        client: Client,
    ) -> io::Result<Flow> {
        let backends = target.service.backends();
        let order = backends.in_turn(target.leader, None, rand::random(), shared.tick());
        let chosen = order.iter().find_map(|it| Some((it.socket?, RequestGuard::take(it)?)));
        let (addr, guard) = chosen.ok_or_else(|| io::Error::other("the service has no backend"))?;
        if self.by_client.len() >= MAX_FLOWS {
            self.remove_oldest();
        }
        // Source addresses can be forged, so they get no quota of their own.
        let admit = || shared.admission.admit_request(None, &target.service.requests);
        let permits = admit().or_else(|_| {
            self.remove_oldest();
            admit()
        });
        let permits = permits.map_err(|_| io::Error::other("too many flows"))?;
        let any: IpAddr = match addr {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = UdpSocket::bind((any, 0)).await?;
        socket.connect(addr).await?;
        let upstream = Arc::new(Upstream { socket, last_used: Mutex::new(Instant::now()) });
        let relay = self.relays.spawn(relay(upstream.clone(), self.listener.clone(), client));
        let backend = guard.backend.clone();
        Ok(Flow { backend, upstream, relay, _held: (permits, guard.into_tunnel()) })
    }

    fn remove_oldest(&mut self) {
        let oldest = self.by_client.iter().min_by_key(|(_, flow)| *flow.upstream.last_used.lock());
        if let Some(client) = oldest.map(|(client, _)| *client) {
            self.by_client.remove(&client);
        }
    }
}

/// Returns the backend's datagrams to the client. An idle flow holds no buffer.
async fn relay(upstream: Arc<Upstream>, listener: Arc<Listener>, client: Client) {
    while upstream.socket.ready(Interest::READABLE).await.is_ok() {
        let mut buffer = Vec::with_capacity(MAX_DATAGRAM);
        // An error is an ICMP message about an earlier datagram, or there was nothing to read.
        if upstream.socket.try_recv_buf(&mut buffer).is_ok() {
            *upstream.last_used.lock() = Instant::now();
            if let Err(error) = listener.send(&buffer, client).await {
                tracing::debug!(peer = %client.peer, %error, "dropping a response");
            }
        }
        tokio::task::consume_budget().await;
    }
}
