//! `POST /attach`: the connection is upgraded, the host sends a greeting, then both sides send
//! frames. Output of jobs with a log comes from the log ([`super::logged`]), output of terminals
//! and of jobs without a log from the supervisor ([`super::direct`]).

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use bytes::BytesMut;
use host_api::frame::{ClientFrame, FrameError, Greeting, ServerFrame, Stream};
use host_api::{AttachFlags, AttachReq, JobStatus, UPGRADE_PROTOCOL};
use http::StatusCode;
use http_body_util::{BodyExt as _, Limited};
use kit_http::{Upgraded, Upgrading, accept_upgrade};
use kit_ids::JobId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};

use super::piped_input::Pipe;
use crate::attaches::PendingAttach;
use crate::host::{Host, is_direct};
use crate::jobs::{Phase, Record};

/// Largest body of an attach request.
const MAX_BODY: usize = 64 * 1024;
/// How long a client waits for the clean-up of a job that has ended.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a client may take to read one frame before it counts as gone.
const WRITE_TIMEOUT: Duration = Duration::from_secs(300);
pub(super) const LOSS_CAUSES: &str =
    "the host's disk was full, its daemon restarted, or the output was not read in time";

pub(super) async fn attach(State(host): State<Arc<Host>>, mut request: Request) -> Response {
    let body = std::mem::take(request.body_mut());
    let body =
        Limited::new(body, MAX_BODY).collect().await.map(http_body_util::Collected::to_bytes);
    let parsed = body.ok().and_then(|body| serde_json::from_slice::<AttachReq>(&body).ok());
    let wanted = parsed.and_then(|wanted| Some((wanted.job_id.parse::<JobId>().ok()?, wanted)));
    let Some((job, wanted)) = wanted else {
        return (StatusCode::BAD_REQUEST, "invalid JSON\n").into_response();
    };
    let (response, upgrading) = accept_upgrade(&mut request, UPGRADE_PROTOCOL);
    let attach = Attach { host: host.clone(), job, wanted };
    host.tasks.spawn_until_stop("attach", attach.run(upgrading));
    response
}

/// One connection of `POST /attach`.
pub(super) struct Attach {
    pub(super) host: Arc<Host>,
    pub(super) job: JobId,
    pub(super) wanted: AttachReq,
}

/// The job to attach to, or why there is none.
enum Found {
    /// The job; its program waits while the attach is pending.
    Job(Box<Record>, PendingAttach),
    /// Attaching is refused, with the reason.
    Refused(String),
    /// The client left while it waited.
    Left,
}

impl Attach {
    async fn run(self, upgrading: Upgrading) {
        let connection = match upgrading.connection().await {
            Ok(connection) => connection,
            Err(error) => {
                tracing::debug!(job = %self.job, %error, "attach connection was not established");
                return;
            }
        };
        let (mut input, mut output) = split(connection);
        let served = self.serve(&mut input, &mut output).await;
        if let Err(error) = served {
            tracing::debug!(job = %self.job, %error, "attach connection failed");
        }
        // Clients that read to the end of the connection wait for it.
        drop(output.shutdown().await);
    }

    async fn serve(&self, input: &mut Input, output: &mut Output) -> std::io::Result<()> {
        let (record, pending) = match self.find(input, output).await? {
            Found::Job(record, pending) => (record, pending),
            Found::Refused(reason) => return output.refuse(&reason).await,
            Found::Left => return Ok(()),
        };
        if record.active.status == JobStatus::Failed {
            let reason =
                record.active.error.clone().unwrap_or_else(|| "unknown failure".to_owned());
            return output.refuse(&reason).await;
        }
        match self.open_pipe(&record.active.job).await {
            Ok(pipe) => input.pipe = pipe,
            Err(reason) => {
                output.attached().await?;
                return output.frame(&ServerFrame::Error(reason.to_owned())).await;
            }
        }
        let served = if is_direct(&record.active.job) {
            self.direct(&record, pending, input, output).await
        } else {
            self.logged(&record, pending, input, output).await
        };
        if input.closed || served.is_err() {
            self.abandon_pipe(input.pipe, input.closed).await;
        }
        served
    }

    /// Waits until the job exists and has a supervisor. The program of a job that is added
    /// meanwhile waits for this client.
    async fn find(&self, input: &mut Input, output: &mut Output) -> std::io::Result<Found> {
        let Some(pending) = self.host.attaches.begin(&self.job) else {
            return Ok(Found::Refused("host: too many clients are waiting to attach".to_owned()));
        };
        let jobs = &self.host.jobs;
        if let Some(record) = self.known().await {
            let starts = record.active.status == JobStatus::Starting;
            if !(starts && is_direct(&record.active.job)) {
                return Ok(Found::Job(Box::new(record), pending));
            }
        }
        output.write(&[Greeting::Waiting.byte()]).await?;
        let mut changes = jobs.changes();
        loop {
            if let Some(phase) = jobs.phase(&self.job).await {
                let mut phase = phase;
                let ready = async { drop(phase.wait_for(|phase| *phase >= Phase::Ready).await) };
                if !input.unless_closed(ready).await {
                    return Ok(Found::Left);
                }
                return Ok(match self.known().await {
                    Some(record) => Found::Job(Box::new(record), pending),
                    None => Found::Refused("host: unknown job".to_owned()),
                });
            }
            let added = async { drop(changes.changed().await) };
            if !input.unless_closed(added).await {
                return Ok(Found::Left);
            }
        }
    }

    /// The job as it is now, if it is listed.
    pub(super) async fn known(&self) -> Option<Record> {
        self.host.jobs.phase(&self.job).await?;
        self.host.jobs.get(&self.job).await.ok().flatten()
    }

    pub(super) fn wants(&self, stream: Stream) -> bool {
        self.wanted.flags.has(match stream {
            Stream::Stdout => AttachFlags::STDOUT,
            Stream::Stderr => AttachFlags::STDERR,
            Stream::Init => AttachFlags::INIT_LOG,
        })
    }

    /// Waits for the job's clean-up and sends how it ended; false when the job is unknown by now.
    /// Clients take exit status 0 as proof of a whole dump, so incomplete output ends with an error.
    pub(super) async fn send_end(
        &self,
        is_complete: bool,
        output: &mut Output,
    ) -> std::io::Result<bool> {
        let Some(mut phase) = self.host.jobs.phase(&self.job).await else { return Ok(false) };
        drop(phase.wait_for(|phase| *phase >= Phase::Ended).await);
        let cleaned = phase.wait_for(|phase| *phase >= Phase::Cleaned);
        // The client is not told of a clean-up that takes longer.
        drop(tokio::time::timeout(CLEAN_UP_TIMEOUT, cleaned).await);
        let Some(record) = self.host.jobs.get(&self.job).await.ok().flatten() else {
            return Ok(false);
        };
        let active = record.active;
        let Some(status) = active.exit_status else {
            let reason = active.error.unwrap_or_else(|| "unknown failure".to_owned());
            output.frame(&ServerFrame::Error(reason)).await?;
            return Ok(true);
        };
        if let Some(reason) = active.error {
            self.send_notice(&reason, active.job.config.tty, output).await?;
        }
        let last = match status {
            0 if !is_complete => ServerFrame::Error(format!(
                "the job exited with status 0, but its output is incomplete: {LOSS_CAUSES}. \
                 Do not use that output, and run the command again if that is safe"
            )),
            _ => ServerFrame::Exit(status.cast_unsigned()),
        };
        output.frame(&last).await?;
        Ok(true)
    }

    /// Clients print the init stream as errors; one that wants neither gets nothing.
    pub(super) async fn send_notice(
        &self,
        text: &str,
        tty: bool,
        output: &mut Output,
    ) -> std::io::Result<()> {
        if !self.wants(Stream::Stderr) && !self.wants(Stream::Init) {
            return Ok(());
        }
        let newline = if tty { "\r\n" } else { "\n" };
        output.frame(&ServerFrame::Data(Stream::Init, format!("{text}{newline}").into())).await
    }

    /// The ends of stdout and stderr, as far as they were asked for.
    pub(super) async fn end_of_streams(&self, output: &mut Output) -> std::io::Result<()> {
        for stream in [Stream::Stdout, Stream::Stderr] {
            if self.wants(stream) {
                output.frame(&ServerFrame::Data(stream, bytes::Bytes::new())).await?;
            }
        }
        Ok(())
    }
}

/// The two directions of a client's connection.
pub(super) fn split(connection: Upgraded) -> (Input, Output) {
    let (reader, writer) = tokio::io::split(connection);
    (
        Input { reader, buffer: BytesMut::new(), closed: false, pipe: Pipe::Closed },
        Output { writer },
    )
}

/// The frames that the client sends.
pub(super) struct Input {
    reader: ReadHalf<Upgraded>,
    buffer: BytesMut,
    closed: bool,
    pub(super) pipe: Pipe,
}

impl Input {
    /// The next frame; `None` at the end of the connection or after an invalid frame. Cancel-safe.
    pub(super) async fn next_frame(&mut self) -> Option<ClientFrame> {
        loop {
            match ClientFrame::decode(&mut self.buffer) {
                Ok(Some(frame)) => {
                    self.pipe = self.pipe.after(&frame);
                    return Some(frame);
                }
                Ok(None) => {}
                Err(
                    FrameError::UnknownType(_)
                    | FrameError::UnknownStream(_)
                    | FrameError::TooLarge(_),
                ) => {
                    return None;
                }
            }
            match self.reader.read_buf(&mut self.buffer).await {
                Ok(0) | Err(_) => {
                    self.closed = true;
                    return None;
                }
                Ok(_) => {}
            }
        }
    }

    /// Whether the client closed the connection, as opposed to having sent an invalid frame.
    pub(super) fn is_closed(&self) -> bool {
        self.closed
    }

    /// Waits for `wait`; false when the client disconnects first. Frames that it sends meanwhile
    /// are kept.
    async fn unless_closed(&mut self, wait: impl Future<Output = ()>) -> bool {
        tokio::pin!(wait);
        loop {
            // The input of a client that is not attached yet is bounded.
            if self.buffer.len() > MAX_BODY {
                return false;
            }
            tokio::select! {
                () = &mut wait => return true,
                read = self.reader.read_buf(&mut self.buffer) => match read {
                    Ok(0) | Err(_) => return false,
                    Ok(_) => {}
                },
            }
        }
    }
}

/// The greeting and frames that the client gets.
pub(super) struct Output {
    writer: WriteHalf<Upgraded>,
}

impl Output {
    pub(super) async fn attached(&mut self) -> std::io::Result<()> {
        self.write(&[Greeting::Attached.byte()]).await
    }

    pub(super) async fn frame(&mut self, frame: &ServerFrame) -> std::io::Result<()> {
        self.write(&frame.encode()).await
    }

    /// Refuses instead of greeting. The bytes are those of an error frame.
    pub(super) async fn refuse(&mut self, reason: &str) -> std::io::Result<()> {
        self.frame(&ServerFrame::Error(reason.to_owned())).await
    }

    pub(super) async fn shutdown(&mut self) -> std::io::Result<()> {
        self.writer.shutdown().await
    }

    async fn write(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        let written = async {
            self.writer.write_all(bytes).await?;
            self.writer.flush().await
        };
        let timed = tokio::time::timeout(WRITE_TIMEOUT, written).await;
        timed.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
    }
}
