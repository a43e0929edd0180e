//! The streams of an HTTP/2 connection. Each is a task of its own. If a client does not read one of them,
//! only that stream is ended, since others of the connection may make progress.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use crate::pool::Tick;
use crate::worker::{Worker, ticks};

tokio::task_local! {
    static PROGRESS: Arc<ResponseProgress>;
}

/// Runs the tasks of hyper's streams.
#[derive(Clone, Debug)]
pub(crate) struct Streams {
    worker: Arc<Worker>,
}

impl Streams {
    pub(crate) fn new(worker: &Arc<Worker>) -> Self {
        Self { worker: worker.clone() }
    }
}

impl<F> hyper::rt::Executor<F> for Streams
where
    F: Future<Output: Send> + Send + 'static,
{
    fn execute(&self, stream: F) {
        let progress = Arc::new(ResponseProgress {
            worker: self.worker.clone(),
            last_frame: AtomicU64::new(WAITING_FOR_BACKEND),
        });
        let stream = Box::pin(stream);
        self.worker.tracker.spawn(PROGRESS.scope(progress.clone(), async move {
            tokio::select! {
                biased;
                _ = stream => {}
                () = progress.stalled() => tracing::debug!("client stopped reading a stream"),
            }
        }));
    }
}

/// Whether a client reads the response of its stream.
#[derive(Debug)]
pub(crate) struct ResponseProgress {
    worker: Arc<Worker>,
    /// When the last frame was sent; reset when the client has room for the next one.
    last_frame: AtomicU64,
}

/// No frame is being sent: the client waits for the backend.
const WAITING_FOR_BACKEND: Tick = Tick::MAX;

impl ResponseProgress {
    /// The progress of the current task's stream; None for HTTP/1.1, where the kernel detects that a client
    /// does not read.
    pub(crate) fn of_current_stream() -> Option<Arc<Self>> {
        PROGRESS.try_with(Arc::clone).ok()
    }

    /// The client has room for the next frame.
    pub(crate) fn polled(&self) {
        self.last_frame.store(WAITING_FOR_BACKEND, Ordering::Relaxed);
    }

    /// A frame was sent to the client.
    pub(crate) fn frame_sent(&self) {
        self.last_frame.store(self.worker.now(), Ordering::Relaxed);
    }

    /// Must be polled after the stream, in the same task. Most streams finish in the poll that sends their first
    /// frame, and never need a timer.
    async fn stalled(&self) {
        poll_fn(|_| match self.last_frame.load(Ordering::Relaxed) {
            WAITING_FOR_BACKEND => Poll::Pending,
            _ => Poll::Ready(()),
        })
        .await;
        Box::pin(self.watch()).await;
    }

    async fn watch(&self) {
        loop {
            // The limit becomes shorter when memory is scarce.
            let limits = &self.worker.shared.limits;
            let pause = limits.client_write_timeout_when_full.min(limits.client_write_timeout);
            tokio::time::sleep(pause).await;
            let limit = self.worker.client_write_timeout();
            let last_frame = self.last_frame.load(Ordering::Relaxed);
            if last_frame != WAITING_FOR_BACKEND
                && self.worker.now().saturating_sub(last_frame) >= ticks(limit)
            {
                return;
            }
        }
    }
}
