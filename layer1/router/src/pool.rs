//! Connections to one backend: new ones, and idle ones that wait for their next request. Each worker has a list
//! of its own, so that connections stay in their thread and the lock is free.

use std::fmt;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ::http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::task::AbortHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::admission::{Permit, Quota};
use crate::backend_stream::{BackendStream, SocketHandle};
use crate::http::{RequestBody, Upload, convert};
use crate::listen::{set_write_timeout, tune_backend};
use crate::service::Backend;
use crate::worker::{Shared, Worker};

/// Seconds since the router's start, which are cheaper to read than the exact time.
pub(crate) type Tick = u64;

/// The protocol between the router and a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http1,
    /// With prior knowledge, without TLS.
    Http2,
}

/// Sends requests on one connection, one after the other. That holds for HTTP/2 too, so that a client that
/// does not read its response keeps no other request from going on.
#[derive(Debug)]
pub(crate) enum Sender {
    Http1 {
        requests: http1::SendRequest<RequestBody>,
        connection: AbortHandle,
        socket: SocketHandle,
    },
    Http2 {
        requests: http2::SendRequest<RequestBody>,
        /// The body of the last request; it has no owner once it was sent.
        upload: Weak<Upload>,
        /// Closes the connection when it is dropped.
        _open: DropGuard,
        socket: SocketHandle,
    },
}

impl Sender {
    pub(crate) async fn send(
        &mut self,
        mut request: Request<RequestBody>,
    ) -> hyper::Result<Response<Incoming>> {
        self.prepare(&mut request);
        match self {
            Self::Http1 { requests, .. } => requests.send_request(request).await,
            Self::Http2 { requests, .. } => requests.send_request(request).await,
        }
    }

    /// The error contains the request if nothing of it was sent.
    pub(crate) async fn try_send(
        &mut self,
        mut request: Box<Request<RequestBody>>,
    ) -> Result<Response<Incoming>, TrySendError<Request<RequestBody>>> {
        self.prepare(&mut request);
        match self {
            Self::Http1 { requests, .. } => requests.try_send_request(*request).await,
            Self::Http2 { requests, .. } => requests.try_send_request(*request).await,
        }
    }

    pub(crate) fn protocol(&self) -> Protocol {
        match self {
            Self::Http1 { .. } => Protocol::Http1,
            Self::Http2 { .. } => Protocol::Http2,
        }
    }

    pub(crate) fn socket(&self) -> SocketHandle {
        let (Self::Http1 { socket, .. } | Self::Http2 { socket, .. }) = self;
        socket.clone()
    }

    fn prepare(&mut self, request: &mut Request<RequestBody>) {
        convert(request, self.protocol());
        if let Self::Http2 { upload, .. } = self {
            *upload = request.body().upload().as_ref().map(Arc::downgrade).unwrap_or_default();
        }
    }

    /// Whether the last request was sent to its end, and the connection is open.
    fn is_ready(&self) -> bool {
        match self {
            Self::Http1 { requests, .. } => requests.is_ready(),
            Self::Http2 { requests, upload, .. } => {
                requests.is_ready() && upload.strong_count() == 0
            }
        }
    }

    fn is_closed(&self) -> bool {
        match self {
            Self::Http1 { requests, .. } => requests.is_closed(),
            Self::Http2 { requests, .. } => requests.is_closed(),
        }
    }

    pub(crate) fn close(self) {
        if let Self::Http1 { connection, .. } = self {
            connection.abort();
        }
    }
}

/// The idle connections of one backend.
pub(crate) struct Pool {
    idle: Box<[Mutex<Vec<IdleConnection>>]>,
    max_idle: usize,
    /// The idle connections of all backends.
    idle_permits: Arc<Quota>,
}

struct IdleConnection {
    sender: Sender,
    since: Tick,
    _permit: Permit,
}

impl Pool {
    pub(crate) fn new(workers: usize, max_idle: usize, idle_permits: Arc<Quota>) -> Self {
        Self { idle: (0..workers).map(|_| Mutex::default()).collect(), max_idle, idle_permits }
    }

    /// The connection that was used last, if it is open and was idle for at most `max_age` ticks.
    pub(crate) fn take(
        &self,
        (worker, protocol): (usize, Protocol),
        now: Tick,
        max_age: u64,
    ) -> Option<Sender> {
        let mut idle_of = self.idle_of(worker)?;
        loop {
            let index = idle_of.iter().rposition(|idle| idle.sender.protocol() == protocol)?;
            if now.saturating_sub(idle_of[index].since) > max_age {
                return None;
            }
            let sender = idle_of.remove(index).sender;
            if sender.is_ready() {
                return Some(sender);
            }
        }
    }

    /// Puts a connection back after its response was read to the end. It is closed if there are too many, or if
    /// its request was not sent to the end.
    pub(crate) fn put(&self, worker: usize, sender: Sender, now: Tick) {
        if !sender.is_ready() {
            sender.close();
            return;
        }
        if let Some(mut idle_of) = self.idle_of(worker)
            && idle_of.len() < self.max_idle
            && let Some(permit) = self.idle_permits.acquire()
        {
            idle_of.push(IdleConnection { sender, since: now, _permit: permit });
        }
    }

    /// Closes what was idle for longer than `max_age` ticks, or was closed by the backend.
    pub(crate) fn trim(&self, now: Tick, max_age: u64) {
        for worker in 0..self.idle.len() {
            if let Some(mut idle_of) = self.idle_of(worker) {
                idle_of.retain(|idle| {
                    !idle.sender.is_closed() && now.saturating_sub(idle.since) <= max_age
                });
            }
        }
    }

    /// Closes the idle connections of all workers.
    pub(crate) fn clear(&self) {
        for idle_of in &self.idle {
            idle_of.lock().clear();
        }
    }

    fn idle_of(&self, worker: usize) -> Option<parking_lot::MutexGuard<'_, Vec<IdleConnection>>> {
        Some(self.idle.get(worker)?.lock())
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").field("workers", &self.idle.len()).finish_non_exhaustive()
    }
}

/// A new connection for requests. The worker runs it; after an upgrade it can be taken over.
pub(crate) async fn connect(
    worker: &Arc<Worker>,
    backend: &Backend,
    protocol: Protocol,
) -> io::Result<Sender> {
    if backend.supported(protocol) == Protocol::Http2
        && let Some(sender) = connect_http2(worker, backend).await?
    {
        return Ok(sender);
    }
    let limits = &worker.shared.limits;
    let stream = dial_http(worker, backend).await?;
    let socket = stream.socket();
    let (requests, connection) = http1::Builder::new()
        .title_case_headers(true)
        .max_header_size(limits.head_bytes)
        .max_headers(limits.head_lines)
        .max_buf_size(limits.head_bytes)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    let connection = worker.backends.spawn(async move {
        if let Err(error) = connection.with_upgrades().await {
            tracing::trace!(%error, "backend connection ended");
        }
    });
    Ok(Sender::Http1 { requests, connection: connection.abort_handle(), socket })
}

/// None if the backend does not speak HTTP/2. Until it has shown that it does, it receives nothing that comes
/// from a client: a server of HTTP/1.1 could take the body for another request.
async fn connect_http2(worker: &Arc<Worker>, backend: &Backend) -> io::Result<Option<Sender>> {
    let mut stream = dial_http(worker, backend).await?;
    let socket = stream.socket();
    let limits = &worker.shared.limits;
    let (first_byte, open) = (stream.first_byte(), CancellationToken::new());
    let executor = ConnectionTasks { worker: worker.clone(), open: open.clone() };
    let buffer = u32::try_from(limits.head_bytes).unwrap_or(u32::MAX);
    let (requests, connection) = http2::Builder::new(executor.clone())
        .max_header_list_size(buffer)
        .initial_stream_window_size(buffer)
        .initial_connection_window_size(buffer)
        .max_send_buf_size(limits.head_bytes)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    executor.execute(connection);
    let sender = Sender::Http2 { requests, upload: Weak::new(), _open: open.drop_guard(), socket };
    match tokio::time::timeout(limits.http2_timeout, first_byte).await {
        Ok(Ok(FIRST_BYTE_OF_SETTINGS)) => Ok(Some(sender)),
        Ok(Ok(_)) => {
            backend.set_http1_only();
            Ok(None)
        }
        // Closed without an answer: it may be restarting.
        Ok(Err(_)) => Ok(None),
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// Servers of HTTP/2 begin with a frame of settings. Its length has three bytes, of which the first is always 0;
/// texts of HTTP/1.1 never begin with it.
const FIRST_BYTE_OF_SETTINGS: u8 = 0;

/// Runs the tasks of an HTTP/2 connection until the connection is closed.
#[derive(Clone)]
struct ConnectionTasks {
    worker: Arc<Worker>,
    open: CancellationToken,
}

impl<F> Executor<F> for ConnectionTasks
where
    F: Future<Output: Send> + Send + 'static,
{
    fn execute(&self, task: F) {
        let closed = self.open.clone().cancelled_owned();
        self.worker.backends.spawn(async move {
            tokio::select! {
                _ = task => {}
                () = closed => {}
            }
        });
    }
}

async fn dial_http(worker: &Worker, backend: &Backend) -> io::Result<BackendStream> {
    let stream = dial(&worker.shared, backend).await?;
    set_write_timeout(worker.shared.limits.backend_write_timeout, &stream);
    Ok(BackendStream::new(stream))
}

/// Connects to a backend. After a failure the others are preferred for a while.
pub(crate) async fn dial(shared: &Shared, backend: &Backend) -> io::Result<TcpStream> {
    let dialled = connect_in(shared.limits.connect_timeout, backend).await;
    match &dialled {
        Ok(stream) => tune_backend(stream),
        Err(_) => backend.avoid(shared.tick()),
    }
    dialled
}

async fn connect_in(limit: Duration, backend: &Backend) -> io::Result<TcpStream> {
    let connect = async {
        match backend.socket {
            Some(socket) => TcpStream::connect(socket).await,
            None => TcpStream::connect(&backend.identity.addr).await,
        }
    };
    tokio::time::timeout(limit, connect)
        .await
        .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}
