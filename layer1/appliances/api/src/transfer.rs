//! The response of a dump, restore or copy: a sequence of frames that ends with the result.
//!
//! A frame is one byte for its kind, four for the length of its content (big-endian), and the content. A failure after
//! the first byte keeps its message this way, a truncated response cannot pass for a complete one, and progress frames
//! keep the connection open during long silences.

use std::io;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, Stream, StreamExt as _};
use http::header::{ACCEPT, CONTENT_TYPE};
use kit_http::{ApiError, Client, ClientError, Request};

/// The media type of a response of frames.
pub const MEDIA_TYPE: &str = "application/vnd.flynn.transfer";
/// The reason of the error for a dump with a statement that the database server refused.
pub const REASON_STATEMENT_FAILED: &str = "statement_failed";
/// The reason of the error for a load that does not fit on the database server's disk. A retry would fail too.
pub const REASON_NO_SPACE: &str = "no_space";
/// The reason of the error for a read that has stopped because a statement of the app was waiting for it.
pub const REASON_YIELDED: &str = "yielded";
/// The reason of the error for a dump with objects that cannot be created, if the caller requires all of them.
pub const REASON_INCOMPLETE: &str = "incomplete";
/// The detail of such an error that names the next step, if that is not to repair the source.
pub const DETAIL_FIX: &str = "fix";
/// How many omitted objects that error names, and how many characters each gets.
const MAX_OMISSIONS: usize = 3;
const MAX_OMISSION_TEXT: usize = 450;
const HEADER: usize = 5;
/// Longer data is split.
const MAX_CONTENT: usize = 1 << 20;
/// A sender writes a frame every second.
const SILENCE: Duration = Duration::from_secs(120);
/// The response to an upload begins when all of it has arrived.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// What a running transfer reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The next bytes of a dump. Kind `d`.
    Data(Bytes),
    /// What the provider is doing, as a short phrase that may be empty or repeat. Kind `p`.
    Progress(String),
    /// The transfer succeeded. Kind `k`, with the warnings as a JSON array.
    Done { warnings: Vec<String> },
}

/// Fails with [`REASON_INCOMPLETE`] if a load has left out objects. Each text names one, and the cause.
pub fn require_complete(omitted: &[String]) -> Result<(), ApiError> {
    if omitted.is_empty() {
        return Ok(());
    }
    let shorten = |text: &String| String::from_iter(text.chars().take(MAX_OMISSION_TEXT));
    let mut listed = Vec::from_iter(omitted.iter().take(MAX_OMISSIONS).map(shorten));
    if omitted.len() > MAX_OMISSIONS {
        listed.push(format!("and {} more", omitted.len() - MAX_OMISSIONS));
    }
    let message = format!("the database cannot be restored completely: {}", listed.join("; "));
    Err(ApiError::validation_plain(message).with_reason(REASON_INCOMPLETE))
}

/// Encodes an event, or the error that ends a transfer (kind `e`, as JSON).
pub fn encode(event: &Result<Event, ApiError>) -> Bytes {
    let mut frames = Vec::new();
    let mut push = |kind: u8, content: &[u8]| {
        frames.push(kind);
        frames.extend(u32::try_from(content.len()).unwrap_or(u32::MAX).to_be_bytes());
        frames.extend_from_slice(content);
    };
    match event {
        Ok(Event::Data(data)) => data.chunks(MAX_CONTENT).for_each(|part| push(b'd', part)),
        Ok(Event::Progress(text)) => push(b'p', text.as_bytes()),
        Ok(Event::Done { warnings }) => {
            push(b'k', &serde_json::to_vec(warnings).unwrap_or_default())
        }
        Err(error) => push(b'e', &serde_json::to_vec(error).unwrap_or_default()),
    }
    frames.into()
}

/// Reads the frames of a response.
pub struct Transfer {
    url: String,
    body: BoxStream<'static, Result<Bytes, ClientError>>,
    buffer: BytesMut,
}

impl std::fmt::Debug for Transfer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transfer").field("url", &self.url).finish_non_exhaustive()
    }
}

impl Transfer {
    /// Sends a request whose response is a transfer.
    pub async fn start(http: &Client, request: Request) -> Result<Self, ClientError> {
        let response = http.send(request.header(ACCEPT, MEDIA_TYPE)?).await?;
        let url = response.url().to_string();
        Ok(Self { url, body: response.into_stream(Some(SILENCE)).boxed(), buffer: BytesMut::new() })
    }

    /// Like [`start`](Self::start), for a request whose body is a dump.
    pub async fn upload(http: &Client, request: Request) -> Result<Self, ClientError> {
        let request = request.header(CONTENT_TYPE, "application/octet-stream")?;
        Self::start(http, request.timeout(UPLOAD_TIMEOUT)).await
    }

    /// The next event. [`Event::Done`] or an error is the last one. Cancelling the call loses nothing.
    pub async fn next_event(&mut self) -> Result<Event, ClientError> {
        loop {
            if let Some(&[kind, a, b, c, d]) = self.buffer.first_chunk::<HEADER>() {
                let length = u32::from_be_bytes([a, b, c, d]) as usize;
                if length > MAX_CONTENT {
                    return Err(self.broken("the response is not a transfer"));
                }
                if self.buffer.len() >= HEADER + length {
                    self.buffer.advance(HEADER);
                    let content = self.buffer.split_to(length).freeze();
                    return self.decode(kind, content);
                }
            }
            match self.body.next().await {
                Some(bytes) => self.buffer.extend_from_slice(&bytes?),
                None => return Err(self.broken("the response ended before the result")),
            }
        }
    }

    /// Waits for the result of a restore or copy, and returns its warnings.
    pub async fn finish(
        mut self,
        mut on_progress: impl FnMut(&str),
    ) -> Result<Vec<String>, ClientError> {
        loop {
            match self.next_event().await? {
                Event::Data(_) => {}
                Event::Progress(text) => on_progress(&text),
                Event::Done { warnings } => return Ok(warnings),
            }
        }
    }

    /// All events, up to the result.
    pub fn into_events(self) -> impl Stream<Item = Result<Event, ClientError>> + Send + 'static {
        stream::unfold(Some(self), |transfer| async move {
            let mut transfer = transfer?;
            let event = transfer.next_event().await;
            let continues = matches!(event, Ok(Event::Data(_) | Event::Progress(_)));
            Some((event, continues.then_some(transfer)))
        })
    }

    /// The bytes of a dump. The stream ends without an error only if the dump is complete.
    pub fn into_data(self) -> impl Stream<Item = Result<Bytes, ClientError>> + Send + 'static {
        self.into_events().filter_map(|event| {
            std::future::ready(match event {
                Ok(Event::Data(data)) => Some(Ok(data)),
                Ok(Event::Progress(_) | Event::Done { .. }) => None,
                Err(error) => Some(Err(error)),
            })
        })
    }

    fn decode(&self, kind: u8, content: Bytes) -> Result<Event, ClientError> {
        let invalid = |source| ClientError::Decode { url: self.url.clone(), source };
        match kind {
            b'd' => Ok(Event::Data(content)),
            b'p' => Ok(Event::Progress(String::from_utf8_lossy(&content).into_owned())),
            b'k' => {
                Ok(Event::Done { warnings: serde_json::from_slice(&content).map_err(invalid)? })
            }
            b'e' => {
                let error: ApiError = serde_json::from_slice(&content).map_err(invalid)?;
                Err(ClientError::Api { status: error.status(), error: Box::new(error) })
            }
            _ => Err(self.broken("the response is not a transfer")),
        }
    }

    fn broken(&self, reason: &str) -> ClientError {
        ClientError::Transport { url: self.url.clone(), source: io::Error::other(reason).into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(bytes: &[u8]) -> Vec<Result<Event, ClientError>> {
        let pieces: Vec<_> = bytes.chunks(3).map(|part| Ok(Bytes::copy_from_slice(part))).collect();
        let body = stream::iter(pieces).boxed();
        Transfer { url: String::new(), body, buffer: BytesMut::new() }.into_events().collect().await
    }

    #[tokio::test]
    async fn a_response_cut_at_any_byte_is_an_error() {
        let events = [
            Event::Progress("dumping".to_owned()),
            Event::Data(Bytes::from_static(b"rows")),
            Event::Done { warnings: vec!["no index".to_owned()] },
        ];
        let bytes = events.clone().map(|event| encode(&Ok(event))).concat();
        let whole: Result<Vec<_>, _> = read(&bytes).await.into_iter().collect();
        assert_eq!(whole.unwrap(), events);
        for length in 0..bytes.len() {
            assert!(read(&bytes[..length]).await.last().unwrap().is_err(), "{length}");
        }
    }

    #[tokio::test]
    async fn errors_keep_their_message_and_other_responses_are_refused() {
        let error = ApiError::conflict("the disk is full");
        let events = read(&encode(&Err(error.clone()))).await;
        assert_eq!(events[0].as_ref().unwrap_err().api(), Some(&error));
        assert!(read(b"<html>not found</html>").await[0].is_err());
    }
}
