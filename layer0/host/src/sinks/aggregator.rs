//! Sends lines to one log aggregator. Each new connection continues after the last line of this
//! host that the aggregator has, so that it gets lines again that it lost in a restart.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use discoverd_api::Instance;
use kit_backoff::Backoff;
use kit_http::ClientError;
use kit_ids::HostId;
use serde::Deserialize;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::Progress;
use crate::logs::{Feed, Logs, Position};

/// Instance metadata: port of an aggregator's HTTP API, if not 80.
const HTTP_PORT: &str = "http_port";
/// Timeout for connecting and for asking which line is the last one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for sending a batch; after it the connection is made again.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first and the longest delay after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

/// The addresses of an aggregator.
#[derive(Clone, Debug)]
pub(super) struct Aggregator {
    addr: String,
    http: String,
}

/// One host's position in the answer to `GET /cursors`.
#[derive(Debug, Deserialize)]
struct Cursor {
    time: DateTime<Utc>,
    seq: u64,
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error("cannot get the aggregator's cursor")]
    Cursor(#[from] ClientError),
    #[error("cannot read or send lines")]
    Io(#[from] io::Error),
    #[error("the aggregator took too long")]
    Timeout(#[from] tokio::time::error::Elapsed),
}

impl Aggregator {
    /// `None` if the instance's address is invalid.
    pub(super) fn new(instance: &Instance) -> Option<Self> {
        let port = instance.meta.get(HTTP_PORT).map_or("80", String::as_str);
        let http = format!("http://{}:{port}", instance.host()?);
        Some(Self { addr: instance.addr.clone(), http })
    }

    /// Sends lines until it is dropped.
    pub(super) async fn keep_sending(
        self,
        host: HostId,
        logs: Arc<Logs>,
        progress: watch::Sender<Progress>,
    ) {
        let mut pause = Backoff::new(RETRY_DELAY, RETRY_DELAY_MAX, rand::random());
        loop {
            let Err(error) = self.connection(&host, &logs, &progress).await;
            if progress.borrow().is_live {
                pause.reset();
            }
            progress.send_modify(|progress| progress.is_live = false);
            let cause = std::error::Error::source(&error).map(ToString::to_string);
            tracing::info!(
                addr = %self.addr, %error, cause,
                "cannot send lines to a log aggregator, trying again"
            );
            tokio::time::sleep(pause.next_delay()).await;
        }
    }

    async fn connection(
        &self,
        host: &HostId,
        logs: &Arc<Logs>,
        progress: &watch::Sender<Progress>,
    ) -> Result<std::convert::Infallible, SendError> {
        let after = self.cursor(host).await?;
        let mut stream =
            tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(&self.addr)).await??;
        stream.set_nodelay(true)?;
        let mut written = logs.watch();
        let mut feed = Feed::new(logs.clone(), after);
        loop {
            let newest = *written.borrow_and_update();
            let batch = feed.next_batch()?;
            if batch.frames.is_empty() {
                progress.send_replace(Progress { is_live: true, sent: newest });
                tokio::select! {
                    changed = written.changed() => changed.map_err(io::Error::other)?,
                    ended = closed(&stream) => return Err(ended.into()),
                }
                continue;
            }
            tokio::time::timeout(WRITE_TIMEOUT, stream.write_all(&batch.frames)).await??;
            progress.send_modify(|progress| progress.sent = batch.position);
        }
    }

    /// Position of this host's newest line at the aggregator.
    async fn cursor(&self, host: &HostId) -> Result<Option<Position>, ClientError> {
        let client = kit_http::Client::builder(&self.http).connect_timeout(CONNECT_TIMEOUT);
        let client = client.request_timeout(CONNECT_TIMEOUT).build()?;
        let cursors: BTreeMap<String, Cursor> = client.get_json("/cursors").await?;
        let cursor = cursors.get(host.as_str());
        Ok(cursor.map(|cursor| Position { time: cursor.time, seq: cursor.seq }))
    }
}

/// Returns when the connection ends; aggregators send nothing.
async fn closed(stream: &TcpStream) -> io::Error {
    loop {
        if let Err(error) = stream.readable().await {
            return error;
        }
        match stream.try_read(&mut [0; 256]) {
            Ok(0) => return io::ErrorKind::ConnectionReset.into(),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return error,
        }
    }
}
