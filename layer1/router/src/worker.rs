//! A thread that serves connections: a single-threaded runtime with listeners of its own, and a check each
//! second that closes slow and idle connections. Workers share only the published table and the backends'
//! counters.

use std::collections::BTreeMap;
use std::net::{IpAddr, TcpListener};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kit_backoff::Backoff;
use kit_clock::{Clock, Mono};
use parking_lot::Mutex;
use router_api::Network;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::admission::{Admission, Quota};
use crate::app_log::AppLog;
use crate::certificates::ClusterCertificates;
use crate::connection::{self, ConnectionState, Listener};
use crate::counters::Counters;
use crate::demand::Demand;
use crate::health::HealthCheck;
use crate::http::Pages;
use crate::limits::Limits;
use crate::listen::tune_client;
use crate::memory;
use crate::pool::Tick;
use crate::table::Tables;

/// The state that all workers share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) tables: Arc<Tables>,
    pub(crate) pages: Pages,
    pub(crate) limits: Limits,
    pub(crate) admission: Arc<Admission>,
    /// Responses that are being compressed.
    pub(crate) encoders: Arc<Quota>,
    pub(crate) app_log: AppLog,
    pub(crate) health: Arc<HealthCheck>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) demand: Arc<Demand>,
    pub(crate) proxy_protocol: bool,
    pub(crate) trusted_proxies: Vec<Network>,
    /// The default HTTPS port, known once it is listened on.
    pub(crate) https_port: OnceLock<u16>,
    pub(crate) cluster_certificates: ClusterCertificates,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) started: Mono,
    /// The directory of the control group with the router's memory limit.
    pub(crate) cgroup: PathBuf,
}

impl Shared {
    /// Seconds since the router's start.
    pub(crate) fn tick(&self) -> Tick {
        self.clock.mono().since(self.started).as_secs()
    }

    /// Whether headers about clients are accepted from this address.
    pub(crate) fn trusts(&self, ip: IpAddr) -> bool {
        self.trusted_proxies.iter().any(|network| network.contains(ip))
    }
}

#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) index: usize,
    pub(crate) shared: Arc<Shared>,
    /// Client connections and tunnels, which a stop waits for.
    pub(crate) tracker: TaskTracker,
    /// Connections to backends. Idle ones end with the worker.
    pub(crate) backends: TaskTracker,
    pub(crate) idle_backend_ticks: u64,
    now: AtomicU64,
    is_memory_scarce: AtomicBool,
    seeds: AtomicU64,
    connections: Mutex<BTreeMap<u64, Arc<ConnectionState>>>,
    next_connection: AtomicU64,
}

impl Worker {
    pub(crate) fn new(index: usize, shared: &Arc<Shared>, seed: u64) -> Arc<Self> {
        Arc::new(Self {
            index,
            shared: shared.clone(),
            tracker: TaskTracker::new(),
            backends: TaskTracker::new(),
            idle_backend_ticks: ticks(shared.limits.backend_idle_timeout),
            now: AtomicU64::new(shared.tick()),
            is_memory_scarce: AtomicBool::new(false),
            seeds: AtomicU64::new(seed),
            connections: Mutex::default(),
            next_connection: AtomicU64::new(0),
        })
    }

    /// The time, at most a second old.
    pub(crate) fn now(&self) -> Tick {
        self.now.load(Ordering::Relaxed)
    }

    /// Whether the router's memory was nearly used up at the last check.
    pub(crate) fn is_memory_scarce(&self) -> bool {
        self.is_memory_scarce.load(Ordering::Relaxed)
    }

    /// How long a client may leave data unread.
    pub(crate) fn client_write_timeout(&self) -> Duration {
        let limits = &self.shared.limits;
        match self.is_memory_scarce() {
            true => limits.client_write_timeout_when_full,
            false => limits.client_write_timeout,
        }
    }

    /// A seed for the random choices of one request.
    pub(crate) fn seed(&self) -> u64 {
        self.seeds.fetch_add(0xa076_1d64_78bd_642f, Ordering::Relaxed)
    }

    /// The number of client connections.
    pub(crate) fn connections(&self) -> usize {
        self.registry().len()
    }

    fn registry(&self) -> parking_lot::MutexGuard<'_, BTreeMap<u64, Arc<ConnectionState>>> {
        self.connections.lock()
    }
}

/// A duration in whole ticks, at least one.
pub(crate) fn ticks(span: Duration) -> u64 {
    span.as_secs().max(1)
}

/// Stops a worker's thread and waits for its end.
pub(crate) struct Handle {
    /// Cancelled: accept no more connections and finish the requests in flight.
    pub(crate) stop: CancellationToken,
    /// Dropped: end at once.
    pub(crate) abort: oneshot::Sender<()>,
    /// Resolves when the thread has ended.
    pub(crate) ended: oneshot::Receiver<()>,
}

/// Starts a worker's thread.
pub(crate) fn spawn(
    worker: Arc<Worker>,
    listeners: Vec<(Arc<Listener>, TcpListener)>,
) -> std::io::Result<Handle> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let stop = CancellationToken::new();
    let (abort, aborted) = oneshot::channel::<()>();
    let (end, ended) = oneshot::channel();
    let stopping = stop.clone();
    std::thread::Builder::new().name(format!("router-{}", worker.index)).spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                () = run(&worker, listeners, &stopping) => {}
                _ = aborted => {}
            }
        });
        drop(runtime);
        kit_allocator::disable_thread_cache();
        // The receiver is gone if its task was aborted.
        let _ = end.send(());
    })?;
    Ok(Handle { stop, abort, ended })
}

/// Accepts connections until it is stopped, then waits for the requests in flight.
async fn run(
    worker: &Arc<Worker>,
    listeners: Vec<(Arc<Listener>, TcpListener)>,
    stop: &CancellationToken,
) {
    for (listener, socket) in listeners {
        match tokio::net::TcpListener::from_std(socket) {
            Ok(socket) => {
                let (worker, stop) = (worker.clone(), stop.clone());
                let tracker = worker.tracker.clone();
                tracker.spawn(accept(worker, listener, socket, stop));
            }
            Err(error) => tracing::error!(port = listener.port, %error, "cannot listen"),
        }
    }
    tokio::select! {
        () = sweep(worker) => {}
        () = stop.cancelled() => {}
    }
    worker.tracker.close();
    tokio::select! {
        () = drain(worker) => {}
        () = worker.tracker.wait() => {}
    }
}

/// Updates the time and closes slow and idle connections, each second.
async fn sweep(worker: &Worker) {
    let limits = &worker.shared.limits;
    let head = ticks(limits.request_head_timeout);
    let mut interval = tokio::time::interval(Duration::from_secs(1));
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        kit_allocator::renew_thread_cache();
        let now = worker.shared.tick();
        worker.now.store(now, Ordering::Relaxed);
        // Idle clients have less time while others wait for a connection.
        let is_nearly_full = worker.shared.admission.is_nearly_full();
        let idle = if is_nearly_full {
            limits.client_idle_timeout_when_full
        } else {
            limits.client_idle_timeout
        };
        let idle = ticks(idle);
        let is_memory_scarce = memory::is_scarce(&worker.shared.cgroup);
        worker.is_memory_scarce.store(is_memory_scarce, Ordering::Relaxed);
        let blocked = ticks(worker.client_write_timeout());
        for state in worker.registry().values() {
            state.enforce(now, head, idle);
            if is_memory_scarce {
                state.close_if_blocked(now, blocked);
            }
        }
    }
}

/// Tells all connections to end after their requests, repeatedly, because new ones may have been accepted.
/// Connections without any request are closed after a while.
async fn drain(worker: &Worker) {
    let begun = tokio::time::Instant::now();
    loop {
        for state in worker.registry().values() {
            state.drain();
            if begun.elapsed() > FIRST_REQUEST_TIMEOUT {
                state.close_unless_busy();
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// How long a drain waits for the first request of a connection.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

async fn accept(
    worker: Arc<Worker>,
    listener: Arc<Listener>,
    socket: tokio::net::TcpListener,
    stop: CancellationToken,
) {
    let mut pause = Backoff::new(Duration::from_millis(5), Duration::from_secs(1), worker.seed());
    loop {
        let next = async {
            let clients = worker.shared.admission.clients.clone();
            let permit = clients.acquire_owned().await.ok()?;
            Some((permit, socket.accept().await))
        };
        let accepted = tokio::select! {
            biased;
            accepted = next => accepted,
            () = stop.cancelled() => None,
        };
        match accepted {
            None => return accept_waiting(&worker, &listener, socket),
            Some((permit, Ok((stream, addr)))) => {
                pause.reset();
                tune_client(&stream, &worker.shared.limits);
                admit(&worker, &listener, permit, stream, addr);
            }
            Some((_, Err(error))) => {
                tracing::warn!(%error, port = listener.port, "cannot accept a connection");
                tokio::time::sleep(pause.next_delay()).await;
            }
        }
    }
}

/// Closing a listener resets the connections in its queue, also those that the runtime has not noticed yet.
fn accept_waiting(worker: &Arc<Worker>, listener: &Arc<Listener>, socket: tokio::net::TcpListener) {
    let Ok(socket) = socket.into_std() else { return };
    while let Ok(permit) = worker.shared.admission.clients.clone().try_acquire_owned()
        && let Ok((stream, addr)) = socket.accept()
        && let Ok(()) = stream.set_nonblocking(true)
        && let Ok(stream) = tokio::net::TcpStream::from_std(stream)
    {
        tune_client(&stream, &worker.shared.limits);
        admit(worker, listener, permit, stream, addr);
    }
}

fn admit(
    worker: &Arc<Worker>,
    listener: &Arc<Listener>,
    permit: OwnedSemaphorePermit,
    stream: tokio::net::TcpStream,
    addr: std::net::SocketAddr,
) {
    let state = Arc::new(ConnectionState::new(worker.now()));
    let id = worker.next_connection.fetch_add(1, Ordering::Relaxed);
    worker.registry().insert(id, state.clone());
    let entry = ConnectionEntry { worker: worker.clone(), id };
    let (worker, listener) = (worker.clone(), listener.clone());
    let tracker = worker.tracker.clone();
    tracker.spawn(async move {
        let _entry = entry;
        connection::serve(worker, listener, state, (stream, permit), addr).await;
    });
}

/// Removes the connection from the worker's list when it ends.
struct ConnectionEntry {
    worker: Arc<Worker>,
    id: u64,
}

impl Drop for ConnectionEntry {
    fn drop(&mut self) {
        self.worker.registry().remove(&self.id);
    }
}
