//! A job this command has attached to: its output here, this process's input and signals there, until
//! it ends. Used by `run` and by the commands that run a database's own tools. How the program ended is how
//! the command ends; an end that nobody knows is a failure.

mod input;
mod output;

use std::io::Write;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use controller_api::NewJob;
use host_api::frame::{ClientFrame, ServerFrame, Stream};
use host_api::{Attachment, FrameReader, FrameWriter};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::connection::{Controller, Path};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::by_signal;

pub(crate) use input::{InputWriter, Source};
use kit_terminal::Raw;
pub(crate) use output::Output;

/// How long a job has after SIGINT or SIGTERM until it is killed.
const KILL_AFTER: Duration = Duration::from_secs(10);
/// How long a killed job may take to be gone.
const GONE_AFTER: Duration = Duration::from_secs(15);
/// How long a frame may take to leave once the job is being ended.
const LEAVE: Duration = Duration::from_secs(5);

const SIGINT: u8 = 2;
const SIGKILL: u32 = 9;
const SIGTERM: u8 = 15;
const SIGWINCH: u32 = 28;

/// Where the job's input comes from and its standard output goes.
#[derive(Debug)]
pub(crate) struct Ends {
    pub(crate) input: Source,
    /// A file, which is there only if the job ended well. None: this process's own.
    pub(crate) output: Option<PathBuf>,
}

impl Ends {
    /// This process's own input and output.
    pub(crate) fn here() -> Self {
        Self { input: Source::Stdin, output: None }
    }
}

/// Whether a terminal is at both ends.
pub(crate) fn is_interactive() -> bool {
    kit_terminal::is_there()
}

/// Gives the job a terminal like the one here.
pub(crate) fn with_terminal(mut job: NewJob, term: Option<&str>) -> NewJob {
    job.tty = true;
    if let Some((lines, columns)) = kit_terminal::size() {
        (job.tty_lines, job.tty_columns) = (lines, columns);
        job.env.insert("LINES".to_owned(), lines.to_string());
        job.env.insert("COLUMNS".to_owned(), columns.to_string());
    }
    if let Some(term) = term {
        job.env.insert("TERM".to_owned(), term.to_owned());
    }
    job
}

/// Runs a job of the app to its end; its exit status becomes this command's.
pub(crate) async fn run(
    controller: &Controller,
    app: &str,
    job: &NewJob,
    ends: Ends,
    context: &mut Context<'_>,
) -> Result<()> {
    // Whether the job was started is not known until its connection is there.
    SIGNALS.store(UNKNOWN, Ordering::SeqCst);
    let connection = controller
        .upgrade(Path::of(&["apps", app, "jobs"]), job, host_api::UPGRADE_PROTOCOL)
        .await?;
    let signals = Signals::take()?;
    let mut file = ends.output.as_deref().map(Output::begin).transpose()?;
    let raw = if job.tty { Some(Raw::enter().map_err(terminal_failed)?) } else { None };
    let (reader, writer) = Attachment::over(connection).split();
    let writer = Mutex::new(writer);
    let ended = {
        let stdout: &mut dyn Write = match &mut file {
            Some(file) => file,
            None => &mut *context.streams.out,
        };
        let outputs = outputs(reader, stdout, context.streams.err);
        let inputs = input::pass(ends.input, job.tty, &writer);
        let signals = signals.pass(&writer);
        tokio::select! {
            ended = outputs => ended,
            signal = signals => {
                Err(Error::ended(128 + signal, "the program was told to end and did not"))
            }
            source = inputs => {
                Err(Error::Io { what: "could not read the input".to_owned(), source })
            }
        }
    };
    drop(raw);
    // A command may have more to do, which a signal must end.
    SIGNALS.store(UNKNOWN, Ordering::SeqCst);
    let Ended { status, is_explained } = ended?;
    if status == 0 {
        return file.map_or(Ok(()), Output::finish);
    }
    let signal = by_signal(i64::from(status)).filter(|_| !is_explained && !was_ended_here());
    if let Some((number, name)) = signal {
        context.stderr(format!("the program was ended by signal {number} ({name})"))?;
    }
    Err(Error::Status(u8::try_from(status).unwrap_or(u8::MAX)))
}

/// How a program ended.
struct Ended {
    status: u32,
    /// The host has said why.
    is_explained: bool,
}

fn terminal_failed(source: std::io::Error) -> Error {
    Error::Io { what: "could not use the terminal".to_owned(), source }
}

/// Prints until the job ends.
async fn outputs(
    mut reader: FrameReader,
    stdout: &mut dyn Write,
    stderr: &mut dyn Write,
) -> Result<Ended> {
    let mut is_explained = false;
    loop {
        match reader.next_frame().await {
            Ok(Some(ServerFrame::Data(Stream::Stdout, bytes))) => write(stdout, &bytes)?,
            Ok(Some(ServerFrame::Data(Stream::Stderr, bytes))) => write(stderr, &bytes)?,
            Ok(Some(ServerFrame::Data(Stream::Init, bytes))) => {
                is_explained |= !bytes.is_empty();
                write(stderr, &bytes)?;
            }
            Ok(Some(ServerFrame::Exit(status))) => return Ok(Ended { status, is_explained }),
            Ok(Some(ServerFrame::Error(text))) => return Err(Error::msg(text)),
            Ok(None) => {
                return Err(Error::msg(
                    "the connection to the job ended before the job did: it may still run, see flynn ps -a",
                ));
            }
            Err(error) => return Err(Error::msg(format!("the connection broke: {error}"))),
        }
    }
}

fn write(stream: &mut dyn Write, bytes: &[u8]) -> Result<()> {
    stream.write_all(bytes).and_then(|()| stream.flush()).map_err(|source| {
        if source.kind() == std::io::ErrorKind::BrokenPipe {
            return Error::Status(1);
        }
        Error::Io { what: "could not write the output".to_owned(), source }
    })
}

/// Whose SIGINT and SIGTERM are.
static SIGNALS: AtomicU8 = AtomicU8::new(OURS);
/// This process's: it ends, which is no failure.
const OURS: u8 = 0;
/// This process's, but there is a job, or was one: to end is a failure.
const UNKNOWN: u8 = 1;
const PASSED_ON: u8 = 2;
static ENDED: AtomicBool = AtomicBool::new(false);

/// The status with which a signal ends this process; None when the signal is a job's and must not.
pub fn status_of_signal(signal: u8) -> Option<u8> {
    match SIGNALS.load(Ordering::SeqCst) {
        OURS => Some(0),
        UNKNOWN => Some(128 + signal),
        _ => None,
    }
}

fn was_ended_here() -> bool {
    ENDED.load(Ordering::SeqCst)
}

/// The process's SIGINT and SIGTERM, which are the job's from now on.
struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

impl Signals {
    fn take() -> Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        let failed = |source| Error::Io { what: "could not listen to signals".to_owned(), source };
        let interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
        let terminate = signal(SignalKind::terminate()).map_err(failed)?;
        SIGNALS.store(PASSED_ON, Ordering::SeqCst);
        Ok(Self { interrupt, terminate })
    }

    /// Passes the first one on, kills a job that does not mind it, and gives up on one that stays.
    async fn pass(mut self, writer: &Mutex<FrameWriter>) -> u8 {
        let number = tokio::select! {
            _ = self.interrupt.recv() => SIGINT,
            _ = self.terminate.recv() => SIGTERM,
        };
        ENDED.store(true, Ordering::SeqCst);
        send(writer, u32::from(number)).await;
        sleep(KILL_AFTER).await;
        send(writer, SIGKILL).await;
        sleep(GONE_AFTER).await;
        number
    }
}

/// A connection that takes no signal any more is reported by its reading side.
async fn send(writer: &Mutex<FrameWriter>, signal: u32) {
    let sent = async { writer.lock().await.send(&ClientFrame::Signal(signal)).await };
    if let Ok(Err(error)) = timeout(LEAVE, sent).await {
        tracing::debug!(%error, signal, "signal not sent");
    }
}
