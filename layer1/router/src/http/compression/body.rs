//! Compresses a body while it streams. The backend is read only as fast as the client reads.

use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io, mem};

use ::http::HeaderMap;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use http_body::Frame;
use http_body_util::BodyExt as _;
use tokio::time::{Instant, timeout_at};

use super::DIGESTS;
use super::encoder::Encoder;
use crate::http::ReplyBody;

/// The input after which the worker serves its other connections, and the output that makes a frame.
const SLICE: usize = 16 * 1024;
/// How long input may stay in the encoder while the backend sends nothing. A flush after every chunk would compress
/// badly if an app writes many small ones in a row.
const FLUSH_DELAY: Duration = Duration::from_millis(2);

/// Why a response's body broke off.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error(transparent)]
    Backend(#[from] hyper::Error),
    #[error("cannot compress the response")]
    Encoder(#[from] io::Error),
}

pub(crate) struct CompressedBody(BoxStream<'static, Result<Frame<Bytes>, BodyError>>);

impl CompressedBody {
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for CompressedBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CompressedBody")
    }
}

pub(super) fn compress(source: ReplyBody, encoder: Encoder) -> CompressedBody {
    let compressor = Box::new(Compressor {
        source,
        encoder: Some(encoder),
        input: Bytes::new(),
        since_yield: 0,
        flush_at: None,
        trailers: None,
    });
    let frames = stream::try_unfold(compressor, |mut compressor| async move {
        let frame = compressor.next_frame().await;
        frame.map(|frame| frame.map(|frame| (frame, compressor)))
    });
    CompressedBody(frames.boxed())
}

struct Compressor {
    source: ReplyBody,
    /// `None` once the compressed stream has ended.
    encoder: Option<Encoder>,
    /// The rest of the source's last frame.
    input: Bytes,
    since_yield: usize,
    /// Set while the encoder has input that was not flushed.
    flush_at: Option<Instant>,
    trailers: Option<HeaderMap>,
}

impl Compressor {
    /// After an error of the source the compressed stream gets no end, so no decoder takes it for complete.
    async fn next_frame(&mut self) -> Result<Option<Frame<Bytes>>, BodyError> {
        let Some(mut encoder) = self.encoder.take() else {
            return Ok(self.trailers.take().map(Frame::trailers));
        };
        while encoder.output().len() < SLICE {
            if !self.input.is_empty() {
                self.write_slice(&mut encoder).await?;
                continue;
            }
            let next = match self.flush_at {
                Some(deadline) => timeout_at(deadline, self.source.frame()).await,
                None => Ok(self.source.frame().await),
            };
            match next {
                Ok(Some(frame)) => self.accept(frame?),
                Ok(None) => return Ok(Some(Frame::data(encoder.finish()?.into()))),
                Err(_) => {
                    self.flush_at = None;
                    encoder.input().flush()?;
                    break;
                }
            }
        }
        let output = mem::take(encoder.output());
        self.encoder = Some(encoder);
        Ok(Some(Frame::data(output.into())))
    }

    async fn write_slice(&mut self, encoder: &mut Encoder) -> io::Result<()> {
        if self.since_yield >= SLICE {
            self.since_yield = 0;
            tokio::task::yield_now().await;
        }
        let slice = self.input.split_to(self.input.len().min(SLICE));
        self.since_yield += slice.len();
        self.flush_at.get_or_insert_with(|| Instant::now() + FLUSH_DELAY);
        encoder.input().write_all(&slice)
    }

    fn accept(&mut self, frame: Frame<Bytes>) {
        match frame.into_data().map_err(Frame::into_trailers) {
            Ok(data) => self.input = data,
            Err(Ok(mut trailers)) => {
                for name in &DIGESTS {
                    trailers.remove(name);
                }
                self.trailers = Some(trailers);
            }
            Err(Err(_)) => {}
        }
    }
}
