//! Sends lines directly to the log aggregators, if the router's host is too old to accept them. Searches and drains
//! do not get these lines.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use chrono::Utc;
use futures_util::future::join_all;
use host_api::{PlatformLine, PlatformSource};
use kit_syslog::{FrameCodec, Message, Priority, Stream, StructuredData};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_util::codec::Encoder as _;

use crate::source::BackendSource;

/// The service of the log aggregators in discoverd; its addresses accept syslog.
const SERVICE: &str = "logaggregator";

/// The time limit for listing the aggregators, and for sending a batch to one.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How often the aggregators are listed and connected to.
const REFRESH: Duration = Duration::from_secs(5);

pub(super) struct Aggregators {
    source: Arc<dyn BackendSource>,
    /// Hosts number their lines; the router has a sequence of its own.
    hostname: String,
    proc_id: String,
    seq: u64,
    /// By address. A connection is opened by its first batch, and removed when it fails.
    connections: BTreeMap<String, Option<TcpStream>>,
    listed_at: Option<Instant>,
}

impl Aggregators {
    pub(super) fn new(source: Arc<dyn BackendSource>, job: &str) -> Self {
        let host = job.split_once('-').map_or(job, |(host, _)| host);
        let (hostname, proc_id) = (format!("router@{host}"), format!("router.{job}"));
        Self { source, hostname, proc_id, seq: 0, connections: BTreeMap::new(), listed_at: None }
    }

    /// Whether any aggregator got the lines.
    pub(super) async fn send(&mut self, lines: &[PlatformLine]) -> bool {
        if self.connections.is_empty() || self.listed_at.is_none_or(|at| at.elapsed() > REFRESH) {
            self.refresh().await;
        }
        let frames = &self.encode(lines);
        let sends = self.connections.iter_mut().map(|(addr, stream)| async move {
            if !matches!(timeout(TIMEOUT, write(addr, stream, frames)).await, Ok(Ok(()))) {
                tracing::debug!(addr, "cannot send lines to the log aggregator");
                // Half a frame may have been written.
                *stream = None;
            }
        });
        join_all(sends).await;
        self.connections.retain(|_, stream| stream.is_some());
        !self.connections.is_empty()
    }

    /// Keeps the known aggregators if discoverd is unavailable.
    async fn refresh(&mut self) {
        let (sender, mut updates) = mpsc::channel(1);
        let instances = tokio::select! {
            biased;
            first = timeout(TIMEOUT, updates.recv()) => first.ok().flatten(),
            _ = self.source.follow(SERVICE.to_owned(), sender) => None,
        };
        self.listed_at = Some(Instant::now());
        if let Some(instances) = instances {
            let mut known = std::mem::take(&mut self.connections);
            for addr in instances.backends.into_iter().map(|backend| backend.addr) {
                self.connections.insert(addr.clone(), known.remove(&addr).flatten());
            }
        }
    }

    fn encode(&mut self, lines: &[PlatformLine]) -> BytesMut {
        let mut frames = BytesMut::new();
        for line in lines {
            self.seq += 1;
            let is_error = line.source == PlatformSource::RouterError;
            let message = Message {
                priority: Priority::FLYNN,
                timestamp: Utc::now().fixed_offset(),
                hostname: self.hostname.clone(),
                app_name: line.app.to_string(),
                proc_id: self.proc_id.clone(),
                msg_id: if is_error { Stream::Stderr } else { Stream::Stdout }.msg_id().to_owned(),
                structured_data: Some(StructuredData::flynn(self.seq)),
                msg: line.text.clone().into(),
            };
            // It fails only for messages that are much longer than the router's.
            drop(FrameCodec::stream().encode(message.encode(), &mut frames));
        }
        frames
    }
}

async fn write(addr: &str, stream: &mut Option<TcpStream>, frames: &[u8]) -> std::io::Result<()> {
    let connected = match stream.take() {
        Some(connected) => connected,
        None => TcpStream::connect(addr).await?,
    };
    stream.insert(connected).write_all(frames).await
}
