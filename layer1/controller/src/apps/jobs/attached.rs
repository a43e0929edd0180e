//! Jobs with an attached client. The controller attaches before the job starts, so that no output is missed,
//! then forwards frames both ways until either side closes. When the host's daemon restarts, it attaches again
//! after the last byte received; the client does not notice.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use controller_api::NewJob;
use host_api::frame::{ClientFrame, Greeting, ServerFrame, Stream};
use host_api::{
    AttachError, AttachFlags, AttachReq, Attachment, FrameReader, FrameWriter, HostClient, Job,
    Offsets, SentInput,
};
use kit_http::{ApiError, Upgrading};
use kit_ids::JobId;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::apps::host_call::{NotStarted, add, from_host};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;

/// How long an attached job may take to start; its images may have to be fetched first.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a host may take to respond to an attach request.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a host may be unreachable before the job's client gets an error.
const REATTACH_FOR: Duration = Duration::from_secs(60);
const REATTACH_PAUSE: Duration = Duration::from_millis(200);
/// Bytes of output that wait for a [`LocalClient`].
const LOCAL_BUFFER: usize = 256 << 10;
/// The error for a terminal's client when the host's daemon exited: its job is being stopped.
const TERMINAL_LOST: &str = "the terminal connection was lost and the job is being stopped";

/// A running job with an attached client.
pub(crate) struct Attached {
    host: HostClient,
    job: JobId,
    request: AttachReq,
    tty: bool,
    attachment: Attachment,
}

impl Attached {
    /// Starts a job and attaches to it.
    pub(crate) async fn start(
        host: &HostClient,
        job: &Job,
        wanted: &NewJob,
    ) -> Result<Self, NotStarted> {
        let flags =
            AttachFlags::STDOUT | AttachFlags::STDERR | AttachFlags::STDIN | AttachFlags::STREAM;
        let request = AttachReq {
            height: wanted.tty_lines,
            width: wanted.tty_columns,
            ..AttachReq::new(&job.id, flags)
        };
        let attaching = host.attach(&request).await;
        let mut attachment =
            attaching.map_err(|error| NotStarted::Refused(from_host(&error, "attach failed")))?;
        // Once the host has responded, the job waits for this attachment.
        let greeting = timeout(GREETING_TIMEOUT, attachment.greeting()).await;
        let late = |_| ApiError::service_unavailable("attach failed: the host did not respond");
        let greeting = greeting.map_err(|elapsed| NotStarted::Refused(late(elapsed).into()))?;
        let greeting = greeting.map_err(|error| NotStarted::Refused(refused(error)))?;
        add(host, job).await?;
        let attachment = match greeting {
            Greeting::Attached => attachment,
            Greeting::Waiting | Greeting::Refused => established(host, job, attachment).await?,
        };
        Ok(Self {
            host: host.clone(),
            job: job.id.clone(),
            request,
            tty: job.config.tty,
            attachment,
        })
    }

    pub(crate) fn into_attachment(self) -> Attachment {
        self.attachment
    }

    /// Forwards frames both ways in a task, once the client's connection is upgraded. If the caller loses access, the
    /// connection is closed and the job is stopped.
    pub(crate) fn relay(self, controller: &Controller, caller: &Caller, upgrading: Upgrading) {
        let (host, job, revoked) =
            (self.host.clone(), self.job.clone(), caller.revoked(controller));
        let relayed = async move {
            match upgrading.connection().await {
                Ok(client) => self.pass(client).await,
                Err(error) => tracing::info!(%error, "the client of an attached job disconnected"),
            }
        };
        controller.tasks().spawn_until_stop("attached-job", async move {
            tokio::select! {
                () = relayed => {}
                () = revoked => stop_revoked(&host, &job).await,
            }
        });
    }

    /// Makes the controller itself the job's client.
    pub(super) fn into_local(self, controller: &Controller) -> LocalClient {
        let (stream, relayed) = tokio::io::duplex(LOCAL_BUFFER);
        controller.tasks().spawn_until_stop("attached-job", self.pass(relayed));
        LocalClient { stream, buffer: BytesMut::new() }
    }

    async fn pass(self, client: impl AsyncRead + AsyncWrite) {
        let Self { host, job: _, request, tty, attachment } = self;
        let (reader, writer) = tokio::io::split(client);
        let mut input =
            Input { reader, buffer: BytesMut::new(), pending: None, sent: SentInput::default() };
        let mut output = Output { writer, offsets: Offsets::default() };
        let mut attachment = attachment;
        loop {
            let (mut from, mut to) = attachment.split();
            let end = tokio::select! {
                end = output.follow(&mut from) => end,
                () = input.follow(&mut to) => End::Finished,
            };
            output.offsets.stdin = input.sent.bytes;
            let reason = match end {
                End::Finished => break,
                End::Broken if tty => TERMINAL_LOST.to_owned(),
                End::Broken => match reattach(&host, &request, output.offsets).await {
                    Ok(anew) => {
                        attachment = anew;
                        continue;
                    }
                    Err(error) => format!(
                        "cannot reach the job's host: {error}. Check the job with `flynn ps`, then try again"
                    ),
                },
            };
            // The client may have disconnected.
            drop(output.send(&ServerFrame::Error(reason)).await);
            break;
        }
        drop(output.writer.shutdown().await);
    }
}

/// The controller's own end of an attached job. Like any client, it is not affected by a restart of the host's daemon.
pub(crate) struct LocalClient {
    stream: DuplexStream,
    buffer: BytesMut,
}

impl LocalClient {
    /// The next frame, or `None` at the end of the connection. It is cancel-safe.
    pub(crate) async fn next_frame(&mut self) -> Result<Option<ServerFrame>, AttachError> {
        loop {
            if let Some(frame) = ServerFrame::decode(&mut self.buffer)? {
                return Ok(Some(frame));
            }
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Ok(None);
            }
        }
    }

    /// If the job has exited already, this does nothing, and its frames say how.
    pub(crate) async fn send(&mut self, frame: &ClientFrame) {
        drop(self.stream.write_all(&frame.encode()).await);
    }

    /// Sends a signal and detaches. Output is discarded until the relay has forwarded the signal: it would stop earlier
    /// if its client were gone.
    pub(crate) async fn signal_and_detach(&mut self, signal: u32) {
        self.send(&ClientFrame::Signal(signal)).await;
        drop(self.stream.shutdown().await);
        drop(tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await);
    }
}

/// Tries again while the host's daemon is restarting.
async fn stop_revoked(host: &HostClient, job: &JobId) {
    tracing::info!(%job, "stopping an attached job, because its client has lost access");
    let give_up = Instant::now() + REATTACH_FOR;
    while let Err(error) = host.stop_job(job).await {
        if error.api().is_some() || Instant::now() >= give_up {
            return tracing::warn!(%error, %job, "cannot stop an attached job");
        }
        sleep(REATTACH_PAUSE).await;
    }
}

async fn established(host: &HostClient, job: &Job, attachment: Attachment) -> Result<Attachment> {
    match timeout(ATTACH_TIMEOUT, attachment.established()).await {
        Ok(attached) => attached.map_err(refused),
        Err(_) => {
            if let Err(error) = host.stop_job(&job.id).await {
                tracing::info!(%error, job = %job.id, "cannot stop a job that did not start");
            }
            Err(ApiError::service_unavailable("the job did not start in time").into())
        }
    }
}

fn refused(error: AttachError) -> Error {
    match error {
        AttachError::Refused(text) => ApiError::conflict(format!("attach failed: {text}")).into(),
        error @ (AttachError::Greeting(_) | AttachError::Frame(_) | AttachError::Connection(_)) => {
            tracing::warn!(%error, "attach failed");
            ApiError::service_unavailable("attach failed: lost the connection to the host").into()
        }
    }
}

/// Attaches again after the output already received. Tries again while the host is starting or has not
/// noticed that the old connection is closed.
async fn reattach(
    host: &HostClient,
    request: &AttachReq,
    offsets: Offsets,
) -> Result<Attachment, String> {
    let request = AttachReq {
        flags: request.flags | AttachFlags::LOGS,
        offsets: Some(offsets),
        ..request.clone()
    };
    let give_up = Instant::now() + REATTACH_FOR;
    loop {
        let once = async {
            let attachment = host.attach(&request).await.map_err(|error| error.to_string())?;
            attachment.established().await.map_err(|error| error.to_string())
        };
        let error = match timeout_at(give_up, once).await {
            Ok(Ok(attachment)) => return Ok(attachment),
            Ok(Err(error)) => error,
            Err(_) => return Err("timed out".to_owned()),
        };
        if Instant::now() + REATTACH_PAUSE >= give_up {
            return Err(error);
        }
        sleep(REATTACH_PAUSE).await;
    }
}

enum End {
    /// The job exited or the client disconnected.
    Finished,
    /// The host closed the connection before the job exited.
    Broken,
}

/// The direction from the job to the client.
struct Output<C> {
    writer: WriteHalf<C>,
    /// Bytes of each stream that the client got.
    offsets: Offsets,
}

impl<C: AsyncWrite> Output<C> {
    async fn follow(&mut self, from: &mut FrameReader) -> End {
        let mut is_ending = false;
        loop {
            let frame = match from.next_frame().await {
                Ok(Some(frame)) => frame,
                Ok(None) if is_ending => return End::Finished,
                Ok(None) | Err(_) => return End::Broken,
            };
            if self.send(&frame).await.is_err() {
                return End::Finished;
            }
            match frame {
                ServerFrame::Data(_, bytes) if bytes.is_empty() => is_ending = true,
                ServerFrame::Data(stream, bytes) => self.count(stream, bytes.len()),
                ServerFrame::Exit(_) | ServerFrame::Error(_) => return End::Finished,
            }
        }
    }

    fn count(&mut self, stream: Stream, bytes: usize) {
        *match stream {
            Stream::Stdout => &mut self.offsets.stdout,
            Stream::Stderr => &mut self.offsets.stderr,
            Stream::Init => &mut self.offsets.init,
        } += bytes as u64;
    }

    async fn send(&mut self, frame: &ServerFrame) -> io::Result<()> {
        self.writer.write_all(&frame.encode()).await?;
        self.writer.flush().await
    }
}

/// The direction from the client to the job.
struct Input<C> {
    reader: ReadHalf<C>,
    buffer: BytesMut,
    /// A frame that may not have reached the host.
    pending: Option<ClientFrame>,
    sent: SentInput,
}

impl<C: AsyncRead> Input<C> {
    /// Returns when the client leaves. Can be dropped and called again with another connection.
    async fn follow(&mut self, to: &mut FrameWriter) {
        self.pending.take_if(|frame| matches!(frame, ClientFrame::Stdin(_)));
        // `Output::follow` notices that the host has disconnected.
        drop(self.sent.resume(to).await);
        loop {
            if self.pending.is_none() {
                self.pending = match ClientFrame::decode(&mut self.buffer) {
                    Ok(Some(frame)) => Some(frame),
                    Ok(None) if self.read().await => continue,
                    Ok(None) => return,
                    Err(_) => return self.discard_input(to).await,
                };
            }
            if let Some(frame) = &self.pending {
                if self.sent.send(to, frame).await.is_err() {
                    return std::future::pending().await;
                }
                self.pending = None;
            }
        }
    }

    /// False once the client has left.
    async fn read(&mut self) -> bool {
        matches!(self.reader.read_buf(&mut self.buffer).await, Ok(count) if count > 0)
    }

    /// After a malformed frame stdin is closed, and the rest is discarded. Output continues.
    async fn discard_input(&mut self, to: &mut FrameWriter) {
        drop(to.send(&ClientFrame::Stdin(Bytes::new())).await);
        let mut waste = BytesMut::new();
        while matches!(self.reader.read_buf(&mut waste).await, Ok(count) if count > 0) {
            waste.clear();
        }
    }
}
