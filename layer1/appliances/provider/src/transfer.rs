//! Streams the data, progress and result of a dump, restore or copy to its client.

use std::convert::Infallible;
use std::io::Write as _;
use std::pin::pin;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use appliance_api::transfer::{Event, MEDIA_TYPE, encode, require_complete};
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use bytes::{Bytes, BytesMut};
use kit_tasks::Tasks;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;
use tokio::sync::{mpsc, watch};

use crate::spool::{Spool, unwritable};
use crate::{ApiError, Result, failure, tool};

const HEARTBEAT: Duration = Duration::from_secs(1);
/// How many frames wait for the client.
const AHEAD: usize = 4;
const CHUNK: usize = 64 << 10;

/// What a restore is doing. The client gets it every second.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    text: Arc<Mutex<String>>,
    /// Why the restore must stop.
    abort: watch::Sender<Option<ApiError>>,
    /// Whether the client refuses a restore that leaves out objects.
    pub(crate) must_be_complete: bool,
}

impl Progress {
    /// Sets a short phrase, such as `loading table orders`.
    pub fn set(&self, text: impl Into<String>) {
        *self.text.lock() = text.into();
    }

    /// Runs the part of a restore that stages the data. If the server runs out of space, `work` is dropped, and the
    /// engine deletes the staged data as after any other error.
    pub async fn abortable<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut abort = self.abort.subscribe();
        let aborted =
            async { abort.wait_for(Option::is_some).await.ok().and_then(|it| it.clone()) };
        tokio::select! {
            result = work => result,
            Some(error) = aborted => Err(error),
        }
    }

    /// Fails if the load has left out objects, and the client requires all. An engine calls it before it changes the data.
    pub fn check_omissions(&self, omitted: &[String]) -> Result<()> {
        if self.must_be_complete { require_complete(omitted) } else { Ok(()) }
    }

    pub(crate) fn abort(&self, error: ApiError) {
        self.abort.send_replace(Some(error));
    }
}

/// Where a dump goes.
#[derive(Debug)]
pub struct Output {
    /// Whether the client has asked for a dump without compression.
    pub is_uncompressed: bool,
    pub(crate) sink: Sink,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug)]
pub(crate) enum Sink {
    Client(mpsc::Sender<Bytes>),
    File(Spool),
}

impl Output {
    pub(crate) fn new(sink: Sink) -> Self {
        Self { is_uncompressed: false, sink, warnings: Vec::new() }
    }

    /// Reports something that the dump lacks, or that a restore will skip. All warnings together must stay below 1 MiB.
    pub fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    pub async fn write(&mut self, bytes: Bytes) -> Result<()> {
        match &mut self.sink {
            Sink::Client(frames) => {
                frames.send(encode(&Ok(Event::Data(bytes)))).await.map_err(|_| disconnected())
            }
            Sink::File(file) => file.write_all(&bytes).map_err(|error| unwritable(&error)),
        }
    }

    /// Writes all of `input`.
    pub async fn copy(&mut self, mut input: impl AsyncRead + Unpin) -> Result<()> {
        loop {
            let mut chunk = BytesMut::with_capacity(CHUNK);
            let read = input.read_buf(&mut chunk).await;
            if read.map_err(|error| failure("cannot read the dump", &error))? == 0 {
                return Ok(());
            }
            self.write(chunk.freeze()).await?;
        }
    }

    /// Writes the output of a command from [`tool::command`], which must succeed.
    pub async fn run(&mut self, command: &mut Command) -> Result<()> {
        tool::run_with(command.stdout(Stdio::piped()), Some(self)).await.map(drop)
    }
}

pub(crate) fn disconnected() -> ApiError {
    ApiError::conflict("the client disconnected")
}

/// Runs `work` to its end, whatever the client does. It gets the queue of frames, and returns warnings.
pub(crate) fn respond<F>(
    tasks: &Tasks,
    work: impl FnOnce(mpsc::Sender<Bytes>, Progress) -> F,
) -> Response
where
    F: Future<Output = Result<Vec<String>>> + Send + 'static,
{
    let ((frames, mut queue), progress) = (mpsc::channel(AHEAD), Progress::default());
    let work = work(frames.clone(), progress.clone());
    tasks.spawn("transfer", async move {
        let (mut work, mut ticks) = (pin!(work), tokio::time::interval(HEARTBEAT));
        let result = loop {
            tokio::select! {
                result = &mut work => break result,
                // A full queue keeps the connection busy by itself.
                _ = ticks.tick() => {
                    let text = progress.text.lock().clone();
                    drop(frames.try_send(encode(&Ok(Event::Progress(text)))));
                }
            }
        };
        if let Err(error) = &result {
            tracing::warn!(error = %error.message, "a dump or restore failed");
        }
        drop(frames.send(encode(&result.map(|warnings| Event::Done { warnings }))).await);
    });
    let body = futures_util::stream::poll_fn(move |context| {
        queue.poll_recv(context).map(|frame| frame.map(Ok::<_, Infallible>))
    });
    ([(CONTENT_TYPE, MEDIA_TYPE)], Body::from_stream(body)).into_response()
}
