//! Limits the size of a request's body, the time to receive it, and the memory of all concurrent bodies.
//!
//! Parsed JSON can take 60 times the size of its text, so the values are counted as they arrive, before anything parses
//! them. A body that exceeds a limit fails for its handler, and the handler's error is replaced by the exact reason.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, HttpBody as _};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use controller_api::{MAX_BUILD_ARCHIVE, MAX_COMPOSE_REQUEST, MAX_WEBHOOK_BYTES};
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use http::header::CONTENT_LENGTH;
use kit_http::{ApiError, ErrorCode};
use kit_shares::{Full, Share, Shares};
use kit_tasks::Tasks;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

pub const MAX_VALUES: usize = 30_000;
const MAX_WEBHOOK_VALUES: usize = 250_000;
/// Estimates of the memory that a handler needs for each byte and each JSON value, with its copies.
const MEMORY_PER_BYTE: usize = 8;
const MEMORY_PER_VALUE: usize = 1024;
/// The memory that comes with a request's slot, so that large bodies cannot block ordinary ones.
const FREE_MEMORY: usize = 512 << 10;
/// How long the rest of a refused body is discarded. Closing the connection at once could make the client's next write
/// fail before it has read the response.
const LINGER: Duration = Duration::from_secs(5);

/// The limits of one endpoint's request body.
#[derive(Clone, Copy, Debug)]
pub struct BodyLimit {
    /// None for a stream, which is not held in memory.
    pub(crate) max_bytes: Option<usize>,
    /// For the whole body, or for each part of a stream.
    pub(crate) timeout: Duration,
    format: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    Json,
    Archive,
    /// JSON that is parsed only after its signature was verified.
    Webhook,
    /// One line of JSON, and then a stream.
    JsonLine,
    Stream,
}

impl BodyLimit {
    pub(crate) const SMALL: Self = Self::new(Some(64 << 10), 10, Format::Json);
    pub(crate) const MEDIUM: Self = Self::new(Some(1 << 20), 30, Format::Json);
    /// For objects that earlier versions have accepted up to this size, and that clients send back.
    pub const LARGE: Self = Self::new(Some(4 << 20), 30, Format::Json);
    pub(crate) const COMPOSE: Self = Self::new(Some(MAX_COMPOSE_REQUEST), 60, Format::Json);
    pub const ARCHIVE: Self = Self::new(Some(MAX_BUILD_ARCHIVE), 120, Format::Archive);
    pub(crate) const WEBHOOK: Self = Self::new(Some(MAX_WEBHOOK_BYTES), 10, Format::Webhook);
    pub const LAYERS: Self = Self::new(None, 60, Format::JsonLine);
    /// A dump that is piped from another database can pause for minutes.
    pub(crate) const STREAM: Self = Self::new(None, 600, Format::Stream);

    const fn new(max_bytes: Option<usize>, seconds: u64, format: Format) -> Self {
        Self { max_bytes, timeout: Duration::from_secs(seconds), format }
    }
}

/// The request extension of a caller whose requests are limited. Components have none.
#[derive(Clone, Debug)]
pub struct Admission {
    pub caller: String,
    /// In bytes of estimated memory.
    pub memory: Shares,
    /// The request counts as concurrent while a clone exists.
    pub _slot: Arc<Share>,
}

#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum Refusal {
    #[error("the request body is larger than {}, the limit of this endpoint", size_text(*.0))]
    TooLarge(usize),
    #[error("the request body has more than {0} JSON values")]
    TooManyValues(usize),
    #[error("the request body was not received in time: the limit is {} s", .0.as_secs())]
    TooSlow(Duration),
    #[error("concurrent request bodies need more than {} of memory {}: try again", size_text(*.0), .1)]
    NoMemory(usize, &'static str),
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let (status, code) = match self {
            Self::TooLarge(_) | Self::TooManyValues(_) => {
                (StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::RequestBodyTooBig)
            }
            Self::TooSlow(_) => (StatusCode::REQUEST_TIMEOUT, ErrorCode::Validation),
            Self::NoMemory(..) => return ApiError::rate_limited(self.to_string()).into_response(),
        };
        (status, ApiError::new(code, self.to_string())).into_response()
    }
}

/// Whether reading a body has failed because of its size.
pub(crate) fn is_too_large(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source()).any(|error| {
        matches!(error.downcast_ref(), Some(Refusal::TooLarge(_) | Refusal::TooManyValues(_)))
    })
}

pub(crate) async fn enforce(
    State((tasks, limit)): State<(Tasks, BodyLimit)>,
    request: Request,
    next: Next,
) -> Response {
    if request.body().is_end_stream() {
        return next.run(request).await;
    }
    let (parts, body) = request.into_parts();
    let admission = parts.extensions.get::<Admission>().cloned();
    let announced = parts.headers.get(CONTENT_LENGTH);
    let announced = announced.and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    let refusal = limit.max_bytes.filter(|max| announced > Some(*max)).map(Refusal::TooLarge);
    let usage = Arc::new(Mutex::new(Usage { refusal, memory: Vec::new() }));
    let data = body.into_data_stream();
    let meter = Meter::new(limit, admission, Arc::clone(&usage));
    let reader = Reader { data, deadline: None, meter, tasks };
    // The handler of webhooks records the rejection, so that the app's admins can see it.
    if let Some(refusal) = refusal.filter(|_| limit.format != Format::Webhook) {
        reader.refuse(refusal);
        return refusal.into_response();
    }
    let body = Body::from_stream(stream::try_unfold(reader, Reader::next));
    let response = next.run(Request::from_parts(parts, body)).await;
    let refusal = usage.lock().refusal.filter(|_| !response.status().is_success());
    refusal.map_or(response, IntoResponse::into_response)
}

/// Outlives the body, because the handler keeps what it has parsed.
#[derive(Debug, Default)]
pub struct Usage {
    refusal: Option<Refusal>,
    pub memory: Vec<Share>,
}

struct Reader {
    data: BodyDataStream,
    /// Set by the first read: the time that the handler spends before is not the client's.
    deadline: Option<Instant>,
    meter: Meter,
    tasks: Tasks,
}

impl Reader {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, axum::Error> {
        let refusal = self.meter.usage.lock().refusal;
        if let Some(refusal) = refusal {
            return Err(self.refuse(refusal));
        }
        let limit = self.meter.limit;
        let deadline = self.deadline.filter(|_| limit.max_bytes.is_some());
        let deadline = *self.deadline.insert(deadline.unwrap_or(Instant::now() + limit.timeout));
        let Ok(chunk) = timeout_at(deadline, self.data.next()).await else {
            return Err(self.refuse(Refusal::TooSlow(limit.timeout)));
        };
        let Some(chunk) = chunk.transpose()? else { return Ok(None) };
        match self.meter.add(&chunk) {
            Ok(()) => Ok(Some((chunk, self))),
            Err(refusal) => Err(self.refuse(refusal)),
        }
    }

    fn refuse(self, refusal: Refusal) -> axum::Error {
        let Self { mut data, meter: Meter { usage, admission, .. }, tasks, .. } = self;
        usage.lock().refusal = Some(refusal);
        if !matches!(refusal, Refusal::TooSlow(_)) {
            tasks.spawn_until_stop("discard body", async move {
                let _admission = admission;
                let discard = async { while let Some(Ok(_)) = data.next().await {} };
                drop(timeout(LINGER, discard).await);
            });
        }
        axum::Error::new(refusal)
    }
}

/// Counts the bytes and JSON values of one body.
#[derive(Debug)]
pub struct Meter {
    limit: BodyLimit,
    admission: Option<Admission>,
    pub usage: Arc<Mutex<Usage>>,
    bytes: usize,
    values: usize,
    /// The memory that is covered by the slot and by `usage`.
    reserved: usize,
    text: controller_api::JsonScanner,
}

impl Meter {
    pub fn new(limit: BodyLimit, admission: Option<Admission>, usage: Arc<Mutex<Usage>>) -> Self {
        let (reserved, text) = (FREE_MEMORY, controller_api::JsonScanner::default());
        Self { limit, admission, usage, bytes: 0, values: 0, reserved, text }
    }

    pub fn add(&mut self, mut chunk: &[u8]) -> Result<(), Refusal> {
        let format = self.limit.format;
        if format == Format::Stream {
            return Ok(());
        }
        if format == Format::JsonLine
            && let Some(end) = chunk.iter().position(|byte| *byte == b'\n')
        {
            (chunk, self.limit.format) = (&chunk[..end], Format::Stream);
        }
        self.bytes += chunk.len();
        if let Some(max) = self.limit.max_bytes.filter(|max| self.bytes > *max) {
            return Err(Refusal::TooLarge(max));
        }
        let Some(Admission { caller, memory, .. }) = &self.admission else { return Ok(()) };
        if format != Format::Archive {
            let structure = chunk.iter().filter(|byte| self.text.is_structure(**byte));
            self.values += structure.filter(|byte| matches!(byte, b'[' | b'{' | b',')).count();
        }
        let (max_values, needed) = match format == Format::Webhook {
            // Its buffer grows by doubling, and only a few are parsed at a time.
            true => (MAX_WEBHOOK_VALUES, self.bytes * 2),
            false => (MAX_VALUES, self.bytes * MEMORY_PER_BYTE + self.values * MEMORY_PER_VALUE),
        };
        if self.values > max_values {
            return Err(Refusal::TooManyValues(max_values));
        }
        if needed > self.reserved {
            let more = (needed - self.reserved).next_multiple_of(FREE_MEMORY);
            let share = memory.try_take_many(caller, more).map_err(|full| match full {
                Full::Share(limit) => Refusal::NoMemory(limit, "for this caller"),
                Full::Pool(limit) => Refusal::NoMemory(limit, "for all callers"),
            })?;
            self.usage.lock().memory.push(share);
            self.reserved += more;
        }
        Ok(())
    }
}

/// A whole number of KiB or MiB, for messages.
pub(crate) fn size_text(bytes: usize) -> String {
    match bytes.is_multiple_of(1 << 20) {
        true => format!("{} MiB", bytes >> 20),
        false => format!("{} KiB", bytes >> 10),
    }
}
