//! `flynn log`: what the app's processes print. A log that is followed is requested again when the connection ends,
//! as it does when its aggregator or the controller is replaced.

mod printed;

use std::time::Duration;

use futures_util::StreamExt as _;
use kit_http::ClientError;
use serde::Deserialize;
use tokio::time::Instant;

use self::printed::PrintedLines;
use crate::connection::{Controller, Path};
use crate::context::Context;
use crate::error::{Error, Result};

/// Show the app's log
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn log [-f] [-j <id>] [-n <lines>] [-r] [-s] [-t <type>] [-i]")]
pub(crate) struct Args {
    /// Go on with new lines
    #[arg(short, long)]
    follow: bool,
    /// Only this job's
    #[arg(short, long)]
    job: Option<String>,
    /// So many lines at most
    #[arg(short, long, allow_hyphen_values = true)]
    number: Option<String>,
    /// The text alone
    #[arg(short, long)]
    raw_output: bool,
    /// What was printed to stderr goes to stderr
    #[arg(short, long)]
    split_stderr: bool,
    /// Only this process type's; empty for one-off jobs
    #[arg(short = 't', long)]
    process_type: Option<String>,
    /// What the containers' init says too, on stderr
    #[arg(short, long)]
    init: bool,
}

/// A line as the log aggregator sends it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Message {
    job_id: String,
    msg: String,
    process_type: String,
    source: String,
    stream: String,
    timestamp: Option<chrono::DateTime<chrono::FixedOffset>>,
}

/// The longest line read, far above what the aggregator cuts at.
const MAX_LINE: usize = 1 << 20;

/// As many as an aggregator keeps of an app. Without a number, whoever follows gets new ones only.
const ALL_LINES: &str = "10000";

/// How long a log that ended is requested again, and how often.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(300);
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let mut log = LogStream { args, printed: PrintedLines::default(), first: None };
    let end = log.read(&controller, &app, context).await?;
    if !log.args.follow {
        return end.map_err(Error::from);
    }
    let mut give_up = Instant::now() + RECONNECT_TIMEOUT;
    loop {
        tokio::time::sleep(RECONNECT_PAUSE).await;
        log.printed.restart(log.first);
        match log.read(&controller, &app, context).await {
            Ok(_) => give_up = Instant::now() + RECONNECT_TIMEOUT,
            Err(Error::Controller(error)) if is_transient(&error) && Instant::now() < give_up => {}
            Err(failure) => return Err(failure),
        }
    }
}

/// Whether a retry may help: a refused request stays refused.
fn is_transient(error: &ClientError) -> bool {
    if let ClientError::Api { status, .. } | ClientError::Status { status, .. } = error {
        return !status.is_client_error();
    }
    !error.is_not_found()
}

/// The last lines of a job, without anything around them.
pub(super) async fn last_lines(
    controller: &Controller,
    app: &str,
    job: &str,
    count: usize,
) -> Result<Vec<String>> {
    let path =
        Path::of(&["apps", app, "log"]).with("job_id", job).with("lines", &count.to_string());
    let bytes = controller.raw(path).await?.bytes().await?;
    let messages = serde_json::Deserializer::from_slice(&bytes).into_iter::<Message>();
    Ok(messages.map_while(Result::ok).map(|message| message.msg).collect())
}

/// A log and what was printed of it.
struct LogStream {
    args: Args,
    printed: PrintedLines,
    /// The time of the first line that was printed. Older ones are outside of what was requested.
    first: Option<chrono::DateTime<chrono::FixedOffset>>,
}

impl LogStream {
    /// Requests the log and prints it to its end; answers the error, if the connection broke.
    async fn read(
        &mut self,
        controller: &Controller,
        app: &str,
        context: &mut Context<'_>,
    ) -> Result<Result<(), ClientError>> {
        let path = self.args.path(app, self.printed.is_empty())?;
        let mut body = Box::pin(controller.raw(path).await?.into_stream(None));
        let mut rest = Vec::new();
        while let Some(piece) = body.next().await {
            match piece {
                Ok(piece) => rest.extend_from_slice(&piece),
                Err(error) => return Ok(Err(error)),
            }
            let read = self.print_messages(&rest, context)?;
            rest.drain(..read);
            if rest.len() > MAX_LINE {
                return Err(Error::msg("the controller sent a log line longer than 1 MiB"));
            }
        }
        Ok(Ok(()))
    }

    /// Prints the whole messages among the bytes and answers how many bytes they are. They stand one
    /// after the other, with or without line ends.
    fn print_messages(&mut self, bytes: &[u8], context: &mut Context<'_>) -> Result<usize> {
        let mut messages = serde_json::Deserializer::from_slice(bytes).into_iter::<Message>();
        let mut read = 0;
        loop {
            match messages.next() {
                Some(Ok(message)) => {
                    read = messages.byte_offset();
                    self.print(&message, context)?;
                }
                Some(Err(error)) if error.is_eof() => return Ok(read),
                Some(Err(error)) => {
                    return Err(Error::msg(format!("the controller sent no log line: {error}")));
                }
                None => return Ok(read),
            }
        }
    }

    fn print(&mut self, message: &Message, context: &mut Context<'_>) -> Result<()> {
        if self.args.follow {
            if !self.printed.is_new(&message.job_id, &message.stream, message.timestamp) {
                return Ok(());
            }
            self.first = self.first.or(message.timestamp);
        }
        self.args.print(message, context)
    }
}

impl Args {
    /// With `from_start` the first request, else the one after a reconnect: all stored lines, of which new ones are printed.
    fn path(&self, app: &str, from_start: bool) -> Result<Path> {
        let mut path = Path::of(&["apps", app, "log"]);
        if self.follow {
            path = path.with("follow", "true");
        }
        if let Some(job) = &self.job {
            path = path.with("job_id", job);
        }
        if let Some(number) = &self.number {
            let _: i64 = number.parse().map_err(|_| {
                Error::msg(format!("{number:?} is no number of lines, as in flynn log -n 100"))
            })?;
            if from_start {
                path = path.with("lines", number);
            }
        }
        if !from_start {
            path = path.with("lines", ALL_LINES);
        }
        if let Some(process_type) = &self.process_type {
            path = path.with("process_type", process_type);
        }
        Ok(path
            .with("stream_types", if self.init { "stdout,stderr,init" } else { "stdout,stderr" }))
    }

    fn print(&self, message: &Message, context: &mut Context<'_>) -> Result<()> {
        let line = if self.raw_output { message.msg.clone() } else { message.with_source() };
        match message.stream.as_str() {
            "init" => context.stderr(line),
            "stderr" if self.split_stderr => context.stderr(line),
            _ => context.stdout(line),
        }
    }
}

impl Message {
    fn with_source(&self) -> String {
        let time = self.timestamp.map(|at| at.to_rfc3339_opts(chrono::SecondsFormat::Micros, true));
        let (time, source, kind) = (time.unwrap_or_default(), &self.source, &self.process_type);
        format!("{time} {source}[{kind}.{}]: {}", self.job_id, self.msg)
    }
}
