//! Router messages in the apps' logs: why the router answered in place of the app, and an access log for
//! routes that ask for one. They are sent to the cluster's log aggregators as syslog lines with the process
//! type `router`, like the hosts' lines. Requests never wait for them: lines that cannot be sent are dropped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use chrono::Utc;
use kit_backoff::Backoff;
use kit_syslog::{FrameCodec, Message, Priority, Stream, StructuredData};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_util::codec::Encoder as _;

use crate::source::{BackendSource, Instances};

/// The service of the log aggregators in discoverd; its addresses accept syslog.
const AGGREGATORS: &str = "logaggregator";

/// Capacity of the queue of unsent lines.
const QUEUE: usize = 4096;

/// Time limit for connecting to an aggregator and for sending one line, and the pause after one was exceeded.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Accepts lines from requests. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct AppLog {
    queue: mpsc::Sender<Message>,
    origin: Arc<LogSource>,
}

#[derive(Debug)]
struct LogSource {
    /// Hosts number their lines; the router has a sequence of its own.
    hostname: String,
    proc_id: String,
    seq: AtomicU64,
}

impl AppLog {
    /// A log, and the queue that [`send`] empties. `job` is the id of the router's job.
    pub(crate) fn new(job: &str) -> (Self, mpsc::Receiver<Message>) {
        let (queue, lines) = mpsc::channel(QUEUE);
        let host = job.split_once('-').map_or(job, |(host, _)| host);
        let origin = LogSource {
            hostname: format!("router@{host}"),
            proc_id: format!("router.{job}"),
            seq: AtomicU64::new(0),
        };
        (Self { queue, origin: Arc::new(origin) }, lines)
    }

    /// Adds a line to the log of the app with this id.
    pub(crate) fn write(&self, app: &str, stream: Stream, text: String) {
        let seq = self.origin.seq.fetch_add(1, Ordering::Relaxed) + 1;
        let line = Message {
            priority: Priority::FLYNN,
            timestamp: Utc::now().fixed_offset(),
            hostname: self.origin.hostname.clone(),
            app_name: app.to_owned(),
            proc_id: self.origin.proc_id.clone(),
            msg_id: stream.msg_id().to_owned(),
            structured_data: Some(StructuredData::flynn(seq)),
            msg: text.into(),
        };
        // The queue is full: the aggregators are slower than the requests.
        drop(self.queue.try_send(line));
    }
}

/// Sends lines to every known aggregator until the router stops.
pub(crate) async fn send(source: Arc<dyn BackendSource>, mut lines: mpsc::Receiver<Message>) {
    let (found, mut aggregators) = mpsc::channel(1);
    let follow = follow(source, found);
    let send = async {
        let mut connections: BTreeMap<String, Aggregator> = BTreeMap::new();
        loop {
            tokio::select! {
                Some(Instances { backends, .. }) = aggregators.recv() => {
                    let mut known = std::mem::take(&mut connections);
                    for addr in backends.into_iter().map(|backend| backend.addr) {
                        connections.insert(addr.clone(), known.remove(&addr).unwrap_or_default());
                    }
                }
                Some(line) = lines.recv() => {
                    let mut frame = BytesMut::new();
                    if FrameCodec::stream().encode(line.encode(), &mut frame).is_ok() {
                        for (addr, connection) in &mut connections {
                            connection.send(addr, &frame).await;
                        }
                    }
                }
                else => return,
            }
        }
    };
    tokio::select! {
        () = follow => {}
        () = send => {}
    }
}

async fn follow(source: Arc<dyn BackendSource>, found: mpsc::Sender<Instances>) {
    let mut pause = Backoff::new(SEND_TIMEOUT, Duration::from_secs(30), rand::random());
    loop {
        drop(source.follow(AGGREGATORS.to_owned(), found.clone()).await);
        tokio::time::sleep(pause.next_delay()).await;
    }
}

#[derive(Debug, Default)]
struct Aggregator {
    stream: Option<TcpStream>,
    not_before: Option<tokio::time::Instant>,
}

impl Aggregator {
    async fn send(&mut self, addr: &str, frame: &[u8]) {
        if self.not_before.is_some_and(|time| time > tokio::time::Instant::now()) {
            return;
        }
        let sent = tokio::time::timeout(SEND_TIMEOUT, self.try_send(addr, frame)).await;
        if !matches!(sent, Ok(Ok(()))) {
            tracing::debug!(addr, "cannot send a line to the log aggregator");
            // Half a frame may have been written.
            self.stream = None;
            self.not_before = Some(tokio::time::Instant::now() + RETRY_PAUSE);
        }
    }

    async fn try_send(&mut self, addr: &str, frame: &[u8]) -> std::io::Result<()> {
        let stream = match self.stream.take() {
            Some(stream) => stream,
            None => TcpStream::connect(addr).await?,
        };
        self.stream.insert(stream).write_all(frame).await
    }
}
