//! The body of a response. It carries everything that must last as long as it does: the request's permits, the
//! backend's connection, and the mark that the client's connection is busy.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

use super::compression::{BodyError, CompressedBody};
use super::request::allowed_trailers;
use super::request_log::AccessLogEntry;
use super::router_line::RouterLine;
use crate::admission::RequestPermits;
use crate::connection::BusyGuard;
use crate::counters::RouteCounter;
use crate::pool::Sender;
use crate::service::RequestGuard;
use crate::streams::ResponseProgress;
use crate::worker::Worker;

#[derive(Debug)]
pub(crate) struct ReplyBody {
    source: Source,
    progress: Option<Arc<ResponseProgress>>,
    /// Told if the backend's body breaks off.
    counter: Option<Arc<RouteCounter>>,
    /// Held until the last byte was sent.
    _busy: Option<BusyGuard>,
    _permits: Option<Arc<RequestPermits>>,
    /// Written when the response has ended.
    _log_entry: Option<Box<AccessLogEntry>>,
    _router_line: Option<Box<RouterLine>>,
}

#[derive(Debug)]
enum Source {
    Text(Option<Bytes>),
    Backend(Forwarded),
    Compressed(CompressedBody),
}

impl ReplyBody {
    pub(crate) fn text(text: Bytes) -> Self {
        Self::of(Source::Text(Some(text).filter(|text| !text.is_empty())))
    }

    pub(crate) fn backend(forwarded: Forwarded) -> Self {
        Self::of(Source::Backend(forwarded))
    }

    pub(super) fn compressed(body: CompressedBody) -> Self {
        Self::of(Source::Compressed(body))
    }

    fn of(source: Source) -> Self {
        Self {
            source,
            progress: None,
            counter: None,
            _busy: None,
            _permits: None,
            _log_entry: None,
            _router_line: None,
        }
    }

    /// Marks the client's connection as busy until the body has ended.
    pub(crate) fn busy(self, busy: BusyGuard) -> Self {
        Self { _busy: Some(busy), ..self }
    }

    /// Records whether the client reads the body.
    pub(crate) fn with_progress(self, progress: Option<Arc<ResponseProgress>>) -> Self {
        Self { progress, ..self }
    }

    /// Holds the request's permits until the body has ended.
    pub(super) fn with_permits(self, permits: Arc<RequestPermits>) -> Self {
        Self { _permits: Some(permits), ..self }
    }

    /// Counts the request as incomplete if the body fails.
    pub(super) fn with_counter(self, counter: Option<Arc<RouteCounter>>) -> Self {
        Self { counter, ..self }
    }

    /// Writes the entry when the body has ended.
    pub(super) fn with_log_entry(self, log_entry: Option<Box<AccessLogEntry>>) -> Self {
        Self { _log_entry: log_entry, ..self }
    }

    /// Writes the line when the body has ended.
    pub(super) fn with_router_line(self, line: Box<RouterLine>) -> Self {
        Self { _router_line: Some(line), ..self }
    }

    /// Removes the text of the router's own response.
    pub(super) fn take_text(&mut self) -> Option<Bytes> {
        match &mut self.source {
            Source::Text(text) => text.take(),
            Source::Backend(_) | Source::Compressed(_) => None,
        }
    }
}

impl Body for ReplyBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        if let Some(progress) = &this.progress {
            progress.polled();
        }
        let frame = ready!(match &mut this.source {
            Source::Text(text) => Poll::Ready(text.take().map(|text| Ok(Frame::data(text)))),
            Source::Backend(forwarded) => forwarded.poll_frame(cx).map_err(BodyError::Backend),
            Source::Compressed(body) => body.poll_frame(cx),
        });
        if let Some(progress) = &this.progress {
            progress.frame_sent();
        }
        if let Some(counter) = this.counter.take_if(|_| matches!(frame, Some(Err(_)))) {
            counter.record_incomplete();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match &self.source {
            Source::Text(text) => text.is_none(),
            Source::Backend(forwarded) => forwarded.is_end_stream(),
            Source::Compressed(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.source {
            Source::Text(text) => {
                SizeHint::with_exact(text.as_ref().map_or(0, |text| text.len() as u64))
            }
            Source::Backend(forwarded) => forwarded.body.size_hint(),
            Source::Compressed(_) => SizeHint::default(),
        }
    }
}

/// A backend's response. If it is dropped early, the backend's connection is closed, so that the backend
/// learns that the client is gone.
#[derive(Debug)]
pub(crate) struct Forwarded {
    body: Incoming,
    ended: bool,
    /// The backend's connection; taken when it is put back.
    sender: Option<Sender>,
    /// Whether the connection may serve further requests.
    is_reusable: bool,
    guard: RequestGuard,
    worker: Arc<Worker>,
}

impl Forwarded {
    pub(crate) fn new(
        worker: &Arc<Worker>,
        guard: RequestGuard,
        sender: Sender,
        body: Incoming,
    ) -> Self {
        let (sender, worker) = (Some(sender), worker.clone());
        Self { body, ended: false, sender, is_reusable: true, guard, worker }
    }

    /// The same response, whose connection is closed at its end.
    pub(crate) fn closing(mut self) -> Self {
        self.is_reusable = false;
        self
    }

    fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        self.ended |= frame.is_none();
        Poll::Ready(frame.map(|frame| frame.map(allowed_trailers)))
    }

    fn is_end_stream(&self) -> bool {
        self.ended || self.body.is_end_stream()
    }
}

impl Drop for Forwarded {
    fn drop(&mut self) {
        if self.is_reusable
            && self.is_end_stream()
            && let Some(sender) = self.sender.take()
        {
            self.guard.backend.pool.put(self.worker.index, sender, self.worker.now());
        }
    }
}
