//! Keeps counters and history across restarts: a new aggregator copies a peer's snapshot, or else loads the one in
//! the blob store.
//!
//! A snapshot is a sequence of frames, each after its length as a big-endian 32-bit number: the name of the format,
//! the ledger as JSON, one frame per series, and an empty one.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::http::Method;
use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use kit_diagnostics::with_causes;
use kit_http::{Client, ClientError, Request};
use kit_tasks::Tasks;
use tokio::time::{sleep, timeout};
use tokio_util::codec::{Encoder as _, FramedRead, LengthDelimitedCodec};
use tokio_util::io::StreamReader;

use super::ledger::Ledger;
use super::{Collector, RESTORE_WAIT, now};

const FORMAT: &[u8] = b"flynn metrics snapshot 1";
/// The blob store serves files below `/metrics/` only to components.
const BLOB: &str = "/metrics/snapshot";
/// The size limit of the ledger.
pub(super) const MAX_FRAME: usize = 64 << 20;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const SAVE_TIMEOUT: Duration = Duration::from_secs(300);
const HOUR: Duration = Duration::from_secs(3600);
/// Up to this many series are saved every hour, more every six hours: each save is written to the database's log.
const FEW_SERIES: usize = 150;

#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error("cannot fetch the snapshot")]
    Fetch(#[from] ClientError),
    #[error("the transfer was interrupted")]
    Interrupted(#[source] io::Error),
    #[error("the snapshot is damaged or has an unknown format")]
    Invalid,
}

fn codec() -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder().max_frame_length(MAX_FRAME).new_codec()
}

/// Encodes one series at a time, so that collection continues and little memory is needed.
pub(super) fn snapshot(collector: Arc<Collector>) -> impl Stream<Item = io::Result<Bytes>> + Send {
    let (ledger, keys) = {
        let state = collector.state.lock();
        (serde_json::to_vec(&state.ledger), state.history.keys().cloned().collect::<Vec<_>>())
    };
    let series =
        keys.into_iter().filter_map(move |key| collector.state.lock().history.encode(&key));
    let head = [Ok(FORMAT.to_vec()), ledger.map_err(io::Error::other)];
    stream::iter(head.into_iter().chain(series.map(Ok)).chain([Ok(Vec::new())])).map(|frame| {
        let mut out = BytesMut::new();
        codec().encode(Bytes::from(frame?), &mut out)?;
        Ok(out.freeze())
    })
}

/// Loads the earlier state, then saves regularly and at shutdown. Nothing is saved before the earlier state is
/// loaded, because that would overwrite it.
pub(super) async fn restore_and_save(collector: Arc<Collector>, tasks: Tasks) {
    let run = async {
        let mut warn_after = RESTORE_WAIT;
        while let Err(error) = collector.restore().await {
            if collector.started.elapsed() > warn_after {
                warn_after += HOUR;
                let error = with_causes(&error);
                tracing::warn!(%error, "cannot load the saved metrics; nothing is saved until then");
            }
            sleep(RETRY_INTERVAL).await;
        }
        collector.is_restored.store(true, Ordering::Release);
        loop {
            sleep(if collector.series_count() <= FEW_SERIES { HOUR } else { 6 * HOUR }).await;
            let oldest = collector.aggregators().await.into_iter().next();
            if oldest.is_none_or(|oldest| oldest.addr == collector.own_addr) {
                collector.save(SAVE_TIMEOUT).await;
            }
        }
    };
    tokio::select! {
        () = run => {}
        () = tasks.stopping() => {}
    }
    if collector.is_restored() {
        // The blob store may be shutting down too, so the wait is short.
        let limit = Duration::from_secs(10 + collector.series_count() as u64 / 150);
        tokio::join!(collector.share_ledger(), collector.save(limit));
    }
}

impl Collector {
    fn series_count(&self) -> usize {
        self.state.lock().history.keys().len()
    }

    /// Fails if it must be tried again.
    async fn restore(&self) -> Result<(), LoadError> {
        for url in self.peers().await {
            match self.load(Client::new(&url), "/metrics/snapshot").await {
                Ok(()) => return Ok(()),
                Err(error) => tracing::debug!(%url, %error, "cannot copy a peer's metrics"),
            }
        }
        if self.config.key.is_none() {
            return Ok(());
        }
        match self.load(self.component(&self.config.blobstore_url), BLOB).await {
            Err(LoadError::Fetch(error)) if error.is_not_found() => Ok(()),
            Err(error @ LoadError::Invalid) => {
                tracing::warn!(%error, "starting without all saved metrics");
                Ok(())
            }
            loaded => loaded,
        }
    }

    /// What arrives before an error is kept.
    async fn load(&self, client: Result<Client, ClientError>, path: &str) -> Result<(), LoadError> {
        let response = client?.send(Request::get(path)).await?;
        let body = response.into_stream(Some(READ_TIMEOUT));
        let body = body.map_err(|error| io::Error::new(io::ErrorKind::ConnectionAborted, error));
        let mut frames = pin!(FramedRead::new(StreamReader::new(body), codec()));
        if next_frame(&mut frames).await? != FORMAT {
            return Err(LoadError::Invalid);
        }
        let ledger = next_frame(&mut frames).await?;
        let mut ledger: Ledger = serde_json::from_slice(&ledger).map_err(|_| LoadError::Invalid)?;
        ledger.renew(now().as_secs());
        {
            let mut state = self.state.lock();
            state.ledger.merge(ledger, now().as_secs());
            state.last_sample = None;
        }
        loop {
            let series = next_frame(&mut frames).await?;
            if series.is_empty() {
                tracing::info!(series = self.series_count(), "loaded the earlier metrics");
                return Ok(());
            }
            self.state.lock().history.restore(&series).map_err(|_| LoadError::Invalid)?;
        }
    }

    async fn save(self: &Arc<Self>, limit: Duration) {
        if self.config.key.is_none() {
            return;
        }
        let request = Request::new(Method::PUT, BLOB).body_stream(snapshot(self.clone()));
        let put = async {
            self.component(&self.config.blobstore_url)?.send(request.timeout(limit)).await
        };
        match timeout(limit, put).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => {
                tracing::warn!(error = %with_causes(&error), "cannot save the metrics")
            }
            Err(_) => tracing::warn!("timed out saving the metrics"),
        }
    }
}

async fn next_frame(
    frames: &mut (impl Stream<Item = io::Result<BytesMut>> + Unpin),
) -> Result<BytesMut, LoadError> {
    match frames.next().await {
        Some(Ok(frame)) => Ok(frame),
        Some(Err(error)) if error.kind() == io::ErrorKind::ConnectionAborted => {
            Err(LoadError::Interrupted(error))
        }
        Some(Err(_)) | None => Err(LoadError::Invalid),
    }
}
