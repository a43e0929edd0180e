//! The stream that the target of a move loads while it arrives.

use std::fmt;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt as _;

use crate::{ApiError, Result};

/// The source may be waiting for a lock, or reading a large catalog.
const SILENCE: Duration = Duration::from_secs(600);

/// What the source's [`export`](crate::Provider::export) has written, in other pieces. A tenant may control the source.
pub struct Input {
    body: BodyDataStream,
    unread: Bytes,
    /// After its error, a body ends like a complete one.
    is_broken: bool,
}

impl fmt::Debug for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Input").finish_non_exhaustive()
    }
}

impl Input {
    pub(crate) fn new(body: Body) -> Self {
        Self { body: body.into_data_stream(), unread: Bytes::new(), is_broken: false }
    }

    /// The next bytes, which are never empty. `None` only if the export has succeeded.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>> {
        while self.unread.is_empty() {
            if self.is_broken {
                return Err(interrupted());
            }
            match tokio::time::timeout(SILENCE, self.body.next()).await {
                Ok(Some(Ok(bytes))) => self.unread = bytes,
                Ok(None) => return Ok(None),
                Ok(Some(Err(_))) | Err(_) => self.is_broken = true,
            }
        }
        Ok(Some(std::mem::take(&mut self.unread)))
    }

    /// Returns the end of the chunk that was just read to the stream.
    pub fn put_back(&mut self, rest: Bytes) {
        self.unread = rest;
    }

    /// The next `length` bytes. The caller must limit a length that it has read from the stream.
    pub async fn read_exact(&mut self, length: usize) -> Result<Bytes> {
        let mut bytes = BytesMut::new();
        while self.unread.len() < length - bytes.len() {
            bytes.reserve(length - bytes.len());
            bytes.extend_from_slice(&std::mem::take(&mut self.unread));
            self.unread = self.next_chunk().await?.ok_or_else(interrupted)?;
        }
        let last = self.unread.split_to(length - bytes.len());
        if bytes.is_empty() {
            return Ok(last);
        }
        bytes.extend_from_slice(&last);
        Ok(bytes.freeze())
    }

    /// The rest of the stream, for a parser that also reads files.
    pub fn reader(&mut self) -> Box<dyn tokio::io::AsyncBufRead + Send + Unpin + '_> {
        let chunks = futures_util::stream::try_unfold(self, |input| async move {
            let chunk = input.next_chunk().await;
            let chunk = chunk.map_err(|error| std::io::Error::other(error.message))?;
            Ok::<_, std::io::Error>(chunk.map(|chunk| (chunk, input)))
        });
        Box::new(tokio_util::io::StreamReader::new(Box::pin(chunks)))
    }

    pub(crate) async fn skip_to_end(&mut self) -> Result<()> {
        while self.next_chunk().await?.is_some() {}
        Ok(())
    }
}

fn interrupted() -> ApiError {
    ApiError::service_unavailable("the stream from the source server was interrupted")
}
