//! Runs an attached job, for `run` and the database tools: forwards input and signals, prints
//! output, and exits with the job's status. An unknown status is a failure.

mod input;
pub(crate) mod output;

use std::io::Write;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use controller_api::NewJob;
use host_api::frame::{ClientFrame, ServerFrame, Stream};
use host_api::{Attachment, FrameReader, FrameWriter};
use kit_http::Upgraded;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::connection::Controller;
use crate::context::{Context, write_all};
use crate::error::{Error, Result};
use crate::progress::Progress;
use crate::render::fatal_signal;
use crate::signals::StopSignals;

pub(crate) use input::Source;
use kit_terminal::Raw;
pub(crate) use output::{Output, fall_back_to_fsync};

/// How long a job has after SIGINT or SIGTERM until it is killed.
const KILL_AFTER: Duration = Duration::from_secs(10);
/// How long a killed job may take to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long sending a signal may take.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

const SIGKILL: u32 = 9;
const SIGWINCH: u32 = 28;

/// Where the job's input comes from and its standard output goes.
pub(crate) struct Ends {
    pub(crate) input: Source,
    /// A private file that is created only if the job succeeds; `None` for stdout.
    pub(crate) output: Option<PathBuf>,
}

impl Ends {
    /// This process's own input and output.
    pub(crate) fn here() -> Self {
        Self { input: Source::Stdin, output: None }
    }
}

/// Requests a TTY with the local terminal's size and type, if both stdin and stdout are terminals.
pub(crate) fn with_terminal(mut job: NewJob, term: Option<&str>) -> NewJob {
    if !kit_terminal::is_there() {
        return job;
    }
    job.tty = true;
    if let Some((lines, columns)) = kit_terminal::size() {
        (job.tty_lines, job.tty_columns) = (lines, columns);
        job.env.insert("LINES".to_owned(), lines.to_string());
        job.env.insert("COLUMNS".to_owned(), columns.to_string());
    }
    if let Some(term) = term {
        job.env.insert("TERM".to_owned(), term.to_owned());
    }
    if std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty()) {
        job.env.insert("NO_COLOR".to_owned(), "1".to_owned());
    }
    job
}

/// Runs a job of the app until it exits; its exit status becomes this command's.
pub(crate) async fn run(
    controller: &Controller,
    app: &str,
    job: &NewJob,
    ends: Ends,
    context: &mut Context<'_>,
) -> Result<()> {
    run_with_progress(controller, app, job, ends, &Progress::default(), context).await
}

/// Like [`run`], and counts the job's output in `progress`.
pub(crate) async fn run_with_progress(
    controller: &Controller,
    app: &str,
    job: &NewJob,
    ends: Ends,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Result<()> {
    let connection = controller.run_job_attached(app, job).await?;
    let mut file = ends.output.as_deref().map(Output::begin_private).transpose()?;
    let stdout = file.as_mut().map(|file| file as &mut dyn Write);
    let closed = || {
        Error::msg("the connection closed before the job exited")
            .hint("the job may still be running; check `flynn ps -a`")
            .hint("the connection also closes when your access is revoked; check `flynn whoami`")
    };
    follow(connection, job.tty, (ends.input, stdout), closed, progress, context).await?;
    file.map_or(Ok(()), Output::finish)
}

/// Like [`run`], for a command inside an existing job. Its output goes to `stdout` if that is given.
pub(crate) async fn enter(
    connect: impl Future<Output = Result<Upgraded>>,
    tty: bool,
    input: Source,
    stdout: Option<&mut dyn Write>,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Result<()> {
    let closed = || Error::msg("the connection to the job was lost, which stops the command");
    follow(connect.await?, tty, (input, stdout), closed, progress, context).await
}

/// `closed` creates the error for a connection that ends without an exit status.
async fn follow(
    connection: Upgraded,
    tty: bool,
    (source, stdout): (Source, Option<&mut dyn Write>),
    closed: fn() -> Error,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Result<()> {
    let signals = Signals::take()?;
    let raw = tty.then(Raw::enter).transpose();
    let raw = raw.map_err(Error::io("could not use the terminal"))?;
    let (reader, writer) = Attachment::over(connection).split();
    let writer = Mutex::new(writer);
    let ended = {
        let stdout: &mut dyn Write = match stdout {
            Some(stdout) => &mut *stdout,
            None => &mut *context.streams.out,
        };
        let outputs = outputs(reader, stdout, context.streams.err, closed, progress);
        let is_stdin = matches!(source, Source::Stdin);
        let inputs = input::pass(source, tty, &writer);
        let signals = signals.pass(&writer);
        tokio::select! {
            ended = outputs => ended,
            signal = signals => {
                let message = "the job did not exit after SIGKILL".to_owned();
                Err(Error::Ended { message, status: 128 + signal })
            }
            source = inputs => {
                // Otherwise the job could take the disconnect for the end of its input.
                if is_stdin {
                    send(&writer, SIGKILL).await;
                }
                Err(Error::io("could not read the input")(source))
            }
        }
    };
    drop(raw);
    progress.end();
    // The command may continue, and signals must interrupt it again.
    SIGNALS.store(EXIT_FAILED, Ordering::SeqCst);
    let Exit { status, is_explained } = ended?;
    if status == 0 {
        return Ok(());
    }
    let is_explained = is_explained || INTERRUPTED.load(Ordering::SeqCst);
    if let Some((number, name)) = fatal_signal(i64::from(status)).filter(|_| !is_explained) {
        context.stderr(format!("the process was killed by signal {number} ({name})"))?;
    }
    Err(Error::Status(u8::try_from(status).unwrap_or(u8::MAX)))
}

struct Exit {
    status: u32,
    /// The host has printed the reason.
    is_explained: bool,
}

/// Prints the job's output until it exits.
async fn outputs(
    mut reader: FrameReader,
    stdout: &mut dyn Write,
    stderr: &mut dyn Write,
    closed: fn() -> Error,
    progress: &Progress,
) -> Result<Exit> {
    let mut is_explained = false;
    loop {
        match reader.next_frame().await {
            Ok(Some(ServerFrame::Data(Stream::Stdout, bytes))) => {
                write_all(stdout, &bytes)?;
                progress.add(bytes.len());
            }
            Ok(Some(ServerFrame::Data(_, bytes))) if bytes.is_empty() => {}
            Ok(Some(ServerFrame::Data(stream @ (Stream::Stderr | Stream::Init), bytes))) => {
                is_explained |= matches!(stream, Stream::Init);
                progress.hide();
                write_all(stderr, &bytes)?;
            }
            Ok(Some(ServerFrame::Exit(status))) => return Ok(Exit { status, is_explained }),
            Ok(Some(ServerFrame::Error(text))) => return Err(Error::msg(text)),
            Ok(None) => return Err(closed()),
            Err(error) => {
                return Err(Error::msg(format!("lost the connection to the job: {error}")));
            }
        }
    }
}

/// How SIGINT and SIGTERM are handled.
static SIGNALS: AtomicU8 = AtomicU8::new(EXIT_FAILED);
/// Exit with status 0.
const EXIT_OK: u8 = 0;
/// Exit with a failure status, because the command has not finished.
const EXIT_FAILED: u8 = 1;
const FORWARD: u8 = 2;
static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Makes SIGINT and SIGTERM exit with status 0, for a command that has no other normal end.
pub(crate) fn run_until_interrupted() {
    SIGNALS.store(EXIT_OK, Ordering::SeqCst);
}

/// The exit status for a signal, or `None` if it is forwarded to a job.
pub fn status_of_signal(signal: u8) -> Option<u8> {
    match SIGNALS.load(Ordering::SeqCst) {
        EXIT_OK => Some(0),
        EXIT_FAILED => Some(128 + signal),
        _ => None,
    }
}

/// Runs `work` unless SIGINT or SIGTERM comes first. Then `work` is dropped, so that it can clean up, and the command
/// fails with `message`.
pub(crate) async fn unless_interrupted<T>(
    message: &str,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let mut signals = Signals::take()?;
    let result = tokio::select! {
        result = work => result,
        // The signal thread may see the same signal later, and must not exit before the message is printed.
        signal = signals.0.next() => {
            return Err(Error::Ended { message: message.to_owned(), status: 128 + signal });
        }
    };
    SIGNALS.store(EXIT_FAILED, Ordering::SeqCst);
    result
}

/// Receives SIGINT and SIGTERM on behalf of the job.
struct Signals(StopSignals);

impl Signals {
    fn take() -> Result<Self> {
        let signals = StopSignals::new().map_err(Error::io("could not install signal handlers"))?;
        SIGNALS.store(FORWARD, Ordering::SeqCst);
        Ok(Self(signals))
    }

    /// Forwards the first signal, sends SIGKILL if the job ignores it, and finally gives up.
    async fn pass(mut self, writer: &Mutex<FrameWriter>) -> u8 {
        let number = self.0.next().await;
        INTERRUPTED.store(true, Ordering::SeqCst);
        send(writer, u32::from(number)).await;
        sleep(KILL_AFTER).await;
        send(writer, SIGKILL).await;
        sleep(EXIT_TIMEOUT).await;
        number
    }
}

/// Errors are only logged: the reading side reports a broken connection.
async fn send(writer: &Mutex<FrameWriter>, signal: u32) {
    let sent = async { writer.lock().await.send(&ClientFrame::Signal(signal)).await };
    if let Ok(Err(error)) = timeout(SEND_TIMEOUT, sent).await {
        tracing::debug!(%error, signal, "signal not sent");
    }
}
