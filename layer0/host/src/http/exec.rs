//! `POST /host/jobs/ID/exec`: starts a command inside a running job. The connection is then upgraded, and carries
//! the frames of an attach without a greeting. The command ends with the connection.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequest as _, Path, Request, State};
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use host_api::frame::{ClientFrame, ServerFrame, Stream};
use host_api::{ExecRequest, JobStatus, UPGRADE_PROTOCOL};
use host_container::{Exec, ExecSpec};
use kit_http::{ApiError, Json, Upgraded, accept_upgrade};
use kit_ids::JobId;
use rustix::termios::{Winsize, tcsetwinsize};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::pipe::{Receiver, Sender};
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::attach::{Input, Output};
use super::{job_id, store_error, unknown_job};
use crate::host::Host;
use crate::runner;

const CHUNK: usize = 64 << 10;
/// The interval of empty frames. They detect a client that has left while its input is not being read.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// How long a stream may stay silent after the command has exited. Another process of the job may hold it open.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long input is discarded after the last frame. Closing with unread input would reset the connection, and the
/// client could lose that frame.
const LINGER: Duration = Duration::from_secs(30);
const TERMINAL_EOF: &[u8] = &[4];
const QUEUED_CONTROLS: usize = 16;

/// A client's request to the command's monitor.
enum Control {
    Signal(i32),
    EndInput,
}

pub(crate) async fn exec(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    mut request: Request,
) -> Result<Response, ApiError> {
    let job = job_id(&id)?;
    let is_upgrade = request.headers().contains_key(http::header::UPGRADE);
    let (response, upgrading) = accept_upgrade(&mut request, UPGRADE_PROTOCOL);
    let Json(wanted) = Json::<ExecRequest>::from_request(request, &()).await?;
    if !is_upgrade {
        let text = format!("the request needs the header Upgrade: {UPGRADE_PROTOCOL}");
        return Err(ApiError::validation_plain(text));
    }
    let spec = describe(&host, &job, &wanted).await?;
    let (reply, started) = oneshot::channel();
    // A task owns the command from its start, so that it is reaped even if this request is dropped.
    host.clone().tasks.spawn_until_stop("exec", async move {
        let launcher = host.launcher.clone();
        let (exec, streams) = match blocking(move || launcher.exec(spec)).await {
            Ok(started) => started,
            Err(error) => return drop(reply.send(Err(error))),
        };
        drop(reply.send(Ok(())));
        // Arguments may be secrets.
        tracing::info!(%job, program = wanted.args.first(), "running a command in a job");
        let mut session = Session { host: &host, job: &job, exec, stdin: None };
        let served = async { session.serve(upgrading.connection().await?, streams, &wanted).await };
        let served = served.await;
        let exec = session.exec;
        if let Err(error) = blocking(move || exec.close()).await {
            tracing::warn!(%job, %error, "cannot clean up after a command");
        }
        match served {
            Ok(mut input) => {
                drop(timeout(LINGER, async { while input.next_frame().await.is_some() {} }).await);
            }
            Err(error) => tracing::debug!(%job, %error, "the client of a command disconnected"),
        }
    });
    let started =
        started.await.map_err(|_| ApiError::service_unavailable("host: shutting down"))?;
    started.map_err(|error| ApiError::conflict(error.to_string()))?;
    Ok(response)
}

async fn describe(host: &Host, id: &JobId, wanted: &ExecRequest) -> Result<ExecSpec, ApiError> {
    let record = host.jobs.get(id).await.map_err(|error| store_error(&error))?;
    let active = record.ok_or_else(unknown_job)?.active;
    let Some(pid) = active.pid.filter(|_| active.status == JobStatus::Running) else {
        return Err(ApiError::conflict(format!("the job is not running: it is {}", active.status)));
    };
    if let Some(name) = wanted.env.keys().find(|name| name.is_empty() || name.contains('=')) {
        return Err(ApiError::validation("env", format!("has the invalid name {name:?}")));
    }
    let mut job = runner::describe_running(host, &active.job).await.map_err(ApiError::conflict)?;
    job.env.retain(|(name, _)| !wanted.env.contains_key(name));
    job.env.extend(wanted.env.clone());
    (job.args, job.tty) = (wanted.args.clone(), wanted.tty);
    if !wanted.user.is_empty() {
        job.user.clone_from(&wanted.user);
    }
    if !wanted.working_dir.is_empty() {
        job.working_dir.clone_from(&wanted.working_dir);
    }
    Ok(ExecSpec { job, pid })
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

struct Session<'a> {
    host: &'a Host,
    job: &'a JobId,
    exec: Exec,
    /// It stays open until the command is killed, so that a disconnect does not look like the end of the input.
    stdin: Option<Sender>,
}

impl Session<'_> {
    /// Copies both ways until the command has exited and its output is sent; fails if the client leaves first.
    async fn serve(
        &mut self,
        connection: Upgraded,
        streams: Vec<OwnedFd>,
        wanted: &ExecRequest,
    ) -> io::Result<Input> {
        let (mut input, output) = super::attach::split(connection);
        let output = Mutex::new(output);
        let Streams { stdout, stderr, stdin } = Streams::open(streams, wanted.tty)?;
        resize(&stdin, wanted.height, wanted.width);
        self.stdin = Some(stdin);
        let (control_sender, controls) = mpsc::channel(QUEUED_CONTROLS);
        let (exit_sender, exited) = watch::channel(false);
        let outputs = async {
            let status = async {
                let status = wait(&mut self.exec, controls).await;
                exit_sender.send_replace(true);
                Ok(status)
            };
            let stdout = pass_output(Some(stdout), Stream::Stdout, &output, exited.clone());
            let stderr = pass_output(stderr, Stream::Stderr, &output, exited.clone());
            tokio::try_join!(status, stdout, stderr).map(|(status, (), ())| status)
        };
        let (stop_sender, stop) = oneshot::channel();
        let outputs = async {
            let status = outputs.await;
            drop(stop_sender);
            status
        };
        let status = tokio::select! {
            both = async { tokio::try_join!(outputs, keep_alive(&output, stop)) } => both?.0,
            () = pass_input(&mut input, &mut self.stdin, wanted.tty, control_sender) => {
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
        };
        let mut output = output.into_inner();
        let last = match status {
            Ok(status) => {
                if status == 128 + libc::SIGKILL && self.is_job_stopped().await {
                    let newline = if wanted.tty { "\r\n" } else { "\n" };
                    let line =
                        format!("the command was killed because its job was stopped{newline}");
                    output.frame(&ServerFrame::Data(Stream::Init, line.into())).await?;
                }
                ServerFrame::Exit(status.cast_unsigned())
            }
            Err(error) => ServerFrame::Error(format!("the command's monitor failed: {error}")),
        };
        output.frame(&last).await?;
        output.shutdown().await?;
        Ok(input)
    }

    async fn is_job_stopped(&self) -> bool {
        let record = self.host.jobs.get(self.job).await.ok().flatten();
        record.is_some_and(|record| record.active.force_stop || record.active.status.has_ended())
    }
}

/// The daemon's ends of a command's streams. With a terminal, `stdout` and `stdin` are its master.
struct Streams {
    stdout: Receiver,
    stderr: Option<Receiver>,
    stdin: Sender,
}

impl Streams {
    fn open(fds: Vec<OwnedFd>, tty: bool) -> io::Result<Self> {
        fds.iter().try_for_each(|fd| rustix::io::ioctl_fionbio(fd, true))?;
        let mut fds = fds.into_iter();
        let mut next = || fds.next().ok_or_else(|| io::Error::other("a stream is missing"));
        let stdout = next()?;
        let (stderr, stdin) =
            if tty { (None, stdout.try_clone()?) } else { (Some(next()?), next()?) };
        Ok(Self {
            stdout: Receiver::from_owned_fd_unchecked(stdout)?,
            stderr: stderr.map(Receiver::from_owned_fd_unchecked).transpose()?,
            stdin: Sender::from_owned_fd_unchecked(stdin)?,
        })
    }
}

/// Forwards requests to the monitor until the command has exited.
async fn wait(exec: &mut Exec, mut controls: mpsc::Receiver<Control>) -> io::Result<i32> {
    let channel = runner::watched(std::os::fd::AsFd::as_fd(exec).try_clone_to_owned()?)?;
    loop {
        tokio::select! {
            ready = AsyncFd::readable(&channel) => {
                if let Ok(status) = ready?.try_io(|_| exec.try_wait()) {
                    return status;
                }
            }
            // The command may have exited meanwhile.
            Some(control) = controls.recv() => drop(match control {
                Control::Signal(signal) => exec.signal(signal),
                Control::EndInput => exec.end_input(),
            }),
        }
    }
}

async fn pass_output(
    source: Option<Receiver>,
    stream: Stream,
    output: &Mutex<Output>,
    mut exited: watch::Receiver<bool>,
) -> io::Result<()> {
    let Some(mut source) = source else { return Ok(()) };
    loop {
        let mut chunk = BytesMut::with_capacity(CHUNK);
        let silent = async {
            drop(exited.wait_for(|exited| *exited).await);
            sleep(DRAIN_TIMEOUT).await;
        };
        let read = tokio::select! {
            biased;
            read = source.read_buf(&mut chunk) => read,
            () = silent => Ok(0),
        };
        // A terminal returns EIO when no process has it open any more.
        let Ok(1..) = read else { return Ok(()) };
        output.lock().await.frame(&ServerFrame::Data(stream, chunk.freeze())).await?;
    }
}

/// Stops between frames only, so that none is cut off.
async fn keep_alive(output: &Mutex<Output>, mut stop: oneshot::Receiver<()>) -> io::Result<()> {
    while timeout(KEEPALIVE, &mut stop).await.is_err() {
        output.lock().await.frame(&ServerFrame::Data(Stream::Init, Bytes::new())).await?;
    }
    Ok(())
}

/// Returns when the client has left. Input that the command does not accept is discarded.
async fn pass_input(
    input: &mut Input,
    stdin: &mut Option<Sender>,
    tty: bool,
    controls: mpsc::Sender<Control>,
) {
    while let Some(frame) = input.next_frame().await {
        match (frame, &mut *stdin) {
            (ClientFrame::Signal(number), _) => {
                drop(controls.send(Control::Signal(number.cast_signed())).await);
            }
            (ClientFrame::Stdin(bytes), Some(_)) if bytes.is_empty() && !tty => {
                *stdin = None;
                drop(controls.send(Control::EndInput).await);
            }
            (ClientFrame::Stdin(bytes), Some(pipe)) => {
                drop(pipe.write_all(if bytes.is_empty() { TERMINAL_EOF } else { &bytes }).await);
            }
            (ClientFrame::Resize { height, width }, Some(master)) => resize(master, height, width),
            (ClientFrame::Stdin(_) | ClientFrame::Resize { .. }, None) => {}
        }
    }
}

fn resize(master: &Sender, height: u16, width: u16) {
    let size = Winsize { ws_row: height, ws_col: width, ws_xpixel: 0, ws_ypixel: 0 };
    // Fails if the command has no terminal.
    let _ = tcsetwinsize(master, size);
}
