//! The snapshot that a new aggregator loads from another one: a frame with the name of the format, then one
//! frame per line.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _, pin_mut, stream};
use kit_http::{Client, ClientError};
use kit_syslog::{FrameCodec, FrameError};
use tokio_util::codec::{Decoder as _, Encoder as _};

use crate::line::Line;
use crate::store::Store;

/// The snapshot's media type in HTTP.
pub(crate) const CONTENT_TYPE: &str = "application/vnd.flynn.logaggregator-snapshot";

/// The first frame, which names the format.
const FORMAT: &str = "flynn log snapshot 1";

/// Longer than the frames of hosts, because time stamps are written in full.
const LIMIT: usize = kit_syslog::MAX_FRAME + 1000;

/// How long the sender of a snapshot may pause.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The largest snapshot that is read, which is more than an aggregator keeps by default.
const MAX_SNAPSHOT: usize = 1 << 30;

/// The approximate size of a chunk of the body.
const CHUNK: usize = 64 << 10;

/// Why a snapshot was not loaded completely.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error("cannot fetch the snapshot")]
    Fetch(#[from] ClientError),
    #[error("snapshot is damaged")]
    Frame(#[from] FrameError),
    #[error("snapshot has an unknown format: {0:?}")]
    Format(String),
    #[error("snapshot is larger than {MAX_SNAPSHOT} bytes")]
    TooLarge,
}

fn codec() -> FrameCodec {
    FrameCodec::stream().with_limit(LIMIT)
}

/// The body of a snapshot with these lines.
pub(crate) fn body(lines: Vec<Arc<Line>>) -> impl Stream<Item = Result<Bytes, FrameError>> + Send {
    let mut first = BytesMut::new();
    let format = codec().encode(FORMAT, &mut first).map(|()| first.freeze());
    let rest = stream::unfold(VecDeque::from(lines), async |mut rest| {
        let mut out = BytesMut::new();
        while out.len() < CHUNK
            && let Some(line) = rest.pop_front()
        {
            if let Err(error) = codec().encode(line.to_message().encode(), &mut out) {
                return Some((Err(error), VecDeque::new()));
            }
        }
        (!out.is_empty()).then(|| (Ok(out.freeze()), rest))
    });
    stream::iter([format]).chain(rest)
}

/// Loads the snapshot of the aggregator at `url` and returns the number of its lines. Lines that arrived
/// before an error are kept.
pub(crate) async fn load(url: &str, store: &Store) -> Result<usize, SnapshotError> {
    let response = Client::new(url)?.send(kit_http::Request::get("/snapshot")).await?;
    read(response.into_stream(Some(READ_TIMEOUT)), store).await
}

async fn read<E>(
    body: impl Stream<Item = Result<Bytes, E>>,
    store: &Store,
) -> Result<usize, SnapshotError>
where
    SnapshotError: From<E>,
{
    pin_mut!(body);
    let (mut buffer, mut total, mut taken, mut format) = (BytesMut::new(), 0, 0, None);
    while let Some(chunk) = body.next().await {
        let chunk = chunk?;
        total += chunk.len();
        if total > MAX_SNAPSHOT {
            return Err(SnapshotError::TooLarge);
        }
        buffer.extend_from_slice(&chunk);
        while let Some(frame) = codec().decode(&mut buffer)? {
            if format.is_none() {
                format = Some(check_format(&frame)?);
                continue;
            }
            match Line::parse(&frame) {
                Ok(line) => {
                    store.insert(line);
                    taken += 1;
                }
                Err(error) => tracing::debug!(%error, "dropped a line of the snapshot"),
            }
        }
    }
    Ok(taken)
}

fn check_format(frame: &[u8]) -> Result<(), SnapshotError> {
    if frame == FORMAT.as_bytes() {
        return Ok(());
    }
    let start = &frame[..frame.len().min(64)];
    Err(SnapshotError::Format(String::from_utf8_lossy(start).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled() -> Store {
        let store = Store::new(1 << 20);
        for (app, time, seq, text) in [
            ("a", "2026-01-02T03:04:05.000001Z", 1, &b"one"[..]),
            ("a", "2026-01-02T03:04:05.123456789+02:00", 2, b""),
            ("b", "2026-01-02T03:04:05Z", 3, b"\xff\n bytes"),
        ] {
            let head = format!("<11>1 {time} h {app} web.h-1 ID2 [flynn x=\"\\]\" seq=\"{seq}\"] ");
            store.insert(Line::parse(&[head.as_bytes(), text].concat()).unwrap());
        }
        store
    }

    #[tokio::test]
    async fn a_snapshot_reads_back_equal() {
        let (store, copy) = (filled(), Store::new(1 << 20));
        assert_eq!(read(body(store.all()), &copy).await.unwrap(), 3);
        assert_eq!(copy.all(), store.all());
        assert_eq!(copy.cursors(), store.cursors());
    }

    #[tokio::test]
    async fn what_is_no_snapshot_is_refused_and_a_cut_one_gives_what_it_has() {
        let store = Store::new(1 << 20);
        let whole: Vec<_> = body(filled().all()).collect().await;
        let whole: Vec<u8> = whole.into_iter().flat_map(|chunk| chunk.unwrap().to_vec()).collect();
        let of = |bytes: &[u8]| stream::iter([Ok::<_, FrameError>(Bytes::copy_from_slice(bytes))]);
        assert!(matches!(read(of(b"3 abc"), &store).await, Err(SnapshotError::Format(_))));
        assert!(matches!(read(of(b"<html>"), &store).await, Err(SnapshotError::Frame(_))));
        assert_eq!(read(of(&whole[..whole.len() - 1]), &store).await.unwrap(), 2);
    }
}
