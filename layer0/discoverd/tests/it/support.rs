//! Test servers, and a client that returns answers byte for byte.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use discoverd::{Config, Deps, EtcdConfig};
use discoverd_api::{Client, Instance, Servers};
use kit_clock::{Clock, Mono, Wall};
use kit_tasks::{Running, Tasks};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Time limit for every wait, long enough for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn with_timeout<T>(what: &str, work: impl Future<Output = T>) -> T {
    match tokio::time::timeout(TIMEOUT, work).await {
        Ok(value) => value,
        Err(_) => panic!("{what} did not happen within {TIMEOUT:?}"),
    }
}

/// Waits until `holds` returns true.
pub(crate) async fn until<F: Future<Output = bool>>(what: &str, holds: impl Fn() -> F) {
    with_timeout(what, async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

pub(crate) struct Server {
    pub(crate) tasks: Tasks,
    pub(crate) running: Running,
    pub(crate) client: Client,
}

pub(crate) fn config(dir: &Path) -> Config {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    // A single server stays the leader, however slow the machine is.
    let etcd = crate::etcd::store_from_env(dir).map(|etcd| EtcdConfig { lease: TIMEOUT, ..etcd });
    Config { etcd, expiry_interval: Duration::from_millis(5), ..Config::new(dir, any, "127.0.0.1") }
}

impl Server {
    pub(crate) async fn start(config: Config) -> Self {
        let deps = Deps::default();
        Self::start_with(config, deps).await
    }

    /// Starts a server and waits until it leads and is registered, so that its index does not
    /// change by itself.
    pub(crate) async fn start_with(config: Config, deps: Deps) -> Self {
        let server = Self::start_anyhow(config, deps).await;
        until("the registration of the server itself", async || {
            !server.client.instances("discoverd").await.unwrap_or_default().is_empty()
        })
        .await;
        server
    }

    pub(crate) async fn start_anyhow(config: Config, deps: Deps) -> Self {
        let tasks = Tasks::root("test");
        let running = discoverd::start_with(config, deps, &tasks).await.unwrap();
        let client = Client::new(&Servers::parse(&running.addr().to_string())).unwrap();
        Self { tasks, running, client }
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.running.addr()
    }

    pub(crate) async fn stop(self) {
        self.tasks.shutdown(TIMEOUT).await;
    }

    /// Sends a request with a JSON body, and returns the answer.
    pub(crate) async fn ask(&self, method: &str, path: &str, body: &str) -> Answer {
        ask(self.addr(), method, path, "Content-Type: application/json\r\n", body).await
    }
}

/// An HTTP answer without its date.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Answer {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| {
            let (found, value) = line.split_once(": ")?;
            found.eq_ignore_ascii_case(name).then_some(value)
        })
    }

    pub(crate) fn index(&self) -> u64 {
        self.header("discoverd-index").unwrap().parse().unwrap()
    }
}

pub(crate) async fn ask(
    addr: SocketAddr,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> Answer {
    with_timeout("an answer", try_ask(addr, method, path, headers, body)).await.unwrap()
}

/// Like [`ask`], but the server may be unreachable.
pub(crate) async fn try_ask(
    addr: SocketAddr,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> io::Result<Answer> {
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: {addr}\r\nConnection: close\r\n{headers}Content-Length: {length}\r\n\r\n{body}"
    );
    let mut stream = TcpStream::connect(addr).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut whole = String::new();
    stream.read_to_string(&mut whole).await?;
    let (head, body) = whole.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    Ok(Answer { status, head: head.replace("\r\n", "\n"), body: body.to_owned() })
}

/// A clock that the test advances.
#[derive(Debug, Default)]
pub(crate) struct ManualClock {
    nanos: AtomicU64,
}

impl ManualClock {
    pub(crate) fn advance(&self, span: Duration) {
        let nanos = u64::try_from(span.as_nanos()).unwrap();
        self.nanos.fetch_add(nanos, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn mono(&self) -> Mono {
        Mono::from_origin(Duration::from_nanos(self.nanos.load(Ordering::SeqCst)))
    }

    fn wall(&self) -> Wall {
        Wall::from_epoch(Duration::from_secs(1_795_235_098))
    }
}

pub(crate) fn instance(n: u16) -> Instance {
    Instance::new("tcp", &format!("10.0.0.1:{n}"))
}
