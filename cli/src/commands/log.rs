//! `flynn log`: prints an app's log. With `--follow` it reconnects, for example after the log
//! aggregator or the controller has been replaced.

mod router;
mod search;

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use kit_http::ClientError;
use tokio::time::Instant;

use crate::connection::{Controller, is_missing};
use crate::context::{Context, write_all};
use crate::deploy;
use crate::error::{Error, Result};
use crate::logs::printed::{MAX_STREAMS, PrintedLines};
use crate::logs::{
    ALL_LINES, Message, RECONNECT_PAUSE, RECONNECT_TIMEOUT, is_transient, read_messages,
};

/// Show the app's log
#[derive(Debug, clap::Parser)]
#[command(
    override_usage = "flynn log [-f] [-j <id>] [-n <lines>] [-r] [-s] [-t <type>] [-i] [--source <source>] [--json] \
        [--since <time>] [--until <time>] [--grep <text>] [--ignore-case]\n\
        flynn log router [on | off | --json]",
    args_conflicts_with_subcommands = true
)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
    /// Stream new lines
    #[arg(short, long)]
    follow: bool,
    /// Show only lines from this job
    #[arg(short, long)]
    job: Option<String>,
    /// Show at most this many lines
    #[arg(short, long, allow_hyphen_values = true)]
    number: Option<String>,
    /// Print messages without timestamp and source
    #[arg(short, long)]
    raw_output: bool,
    /// Send the app's stderr lines to stderr
    #[arg(short, long)]
    split_stderr: bool,
    /// Show only lines from this process type; empty for one-off jobs
    #[arg(short = 't', long)]
    process_type: Option<String>,
    /// Also show messages from the container's init process, on stderr
    #[arg(short, long)]
    init: bool,
    /// Show the app's lines, Flynn's lines about deployments and jobs, or all; by default all, but the app's with -t, -j or -r
    #[arg(long, value_parser = ["app", "flynn", "all"])]
    source: Option<String>,
    /// Print JSON, one object per line
    #[arg(long, conflicts_with_all = ["raw_output", "split_stderr"])]
    json: bool,
    /// Search the hosts' log files from this time: an age such as 15m, 2h or 7d, or "2026-03-01 14:30" (UTC)
    #[arg(long, value_name = "time", value_parser = crate::time::parse, allow_hyphen_values = true)]
    since: Option<DateTime<Utc>>,
    /// Search the hosts' log files up to this time
    #[arg(long, value_name = "time", value_parser = crate::time::parse, allow_hyphen_values = true, conflicts_with = "follow")]
    until: Option<DateTime<Utc>>,
    /// Search the hosts' log files for lines that contain this exact text
    #[arg(long, value_name = "text", allow_hyphen_values = true)]
    grep: Option<String>,
    /// Let --grep match upper and lower case alike
    #[arg(long, requires = "grep")]
    ignore_case: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Show or switch router lines: one line in the app's log for each HTTP request
    Router(router::Args),
}

/// The process types of lines that no release defines: one-off jobs, builds, and the platform's components.
const BUILT_IN_TYPES: [&str; 4] = ["", "slugbuilder", "router", "controller"];

pub(crate) async fn run(mut args: Args, context: &mut Context<'_>) -> Result<()> {
    if let Some(Action::Router(args)) = args.action.take() {
        return router::run(args, context).await;
    }
    if args.follow {
        crate::attached::run_until_interrupted();
    }
    if args.follow && context.is_terminal() && args.grep.is_none() && args.since.is_none() {
        // As with `tail -f`, the latest lines show that the command works.
        args.number.get_or_insert_with(|| "10".to_owned());
    }
    let (controller, app) = context.controller_and_app()?;
    if let Some(job) = &mut args.job {
        *job = crate::job::expand_job_id(&controller, &app, job).await?;
    }
    let (printed, names) = (PrintedLines::default(), BTreeMap::new());
    let mut log = LogStream { args, printed, names, first: None, is_empty: true };
    if log.args.follow {
        log.args.warn_about_filters(&controller, &app, context).await?;
    }
    if log.args.is_search() {
        log.search(&controller, &app, context).await?;
    } else {
        let end = log.read(&controller, &app, context).await?;
        if !log.args.follow {
            end?;
        }
    }
    if !log.args.follow {
        if log.is_empty {
            log.args.warn_about_filters(&controller, &app, context).await?;
        }
        return Ok(());
    }
    let mut give_up = Instant::now() + RECONNECT_TIMEOUT;
    loop {
        tokio::time::sleep(RECONNECT_PAUSE).await;
        log.printed.restart(log.first);
        match log.read(&controller, &app, context).await {
            Ok(_) => give_up = Instant::now() + RECONNECT_TIMEOUT,
            Err(Error::Controller(error)) if is_transient(&error) && Instant::now() < give_up => {}
            Err(error) => return Err(error),
        }
    }
}

struct LogStream {
    args: Args,
    printed: PrintedLines,
    /// The names of jobs by their IDs, for a terminal.
    names: BTreeMap<String, String>,
    /// The time of the first printed line. Older lines were not requested.
    first: Option<chrono::DateTime<chrono::FixedOffset>>,
    /// Whether no line has arrived yet.
    is_empty: bool,
}

impl LogStream {
    /// Prints the log until the response ends. The inner error is a broken connection.
    async fn read(
        &mut self,
        controller: &Controller,
        app: &str,
        context: &mut Context<'_>,
    ) -> Result<Result<(), ClientError>> {
        let query = self.args.query(self.printed.is_empty() && !self.args.is_search())?;
        let print = async |message: Message| self.print((controller, app), &message, context).await;
        read_messages(controller, app, &query, print).await
    }

    async fn print(
        &mut self,
        (controller, app): (&Controller, &str),
        message: &Message,
        context: &mut Context<'_>,
    ) -> Result<()> {
        if !self.args.matches(message) {
            return Ok(());
        }
        self.is_empty = false;
        if self.args.follow {
            if !message.is_new(&mut self.printed) {
                return Ok(());
            }
            self.first = self.first.or(message.timestamp);
        }
        let (id, has_names) =
            (&message.job_id, context.is_terminal() && !self.args.json && !self.args.raw_output);
        if has_names && !id.is_empty() && !self.names.contains_key(id) {
            if self.names.len() >= MAX_STREAMS {
                self.names.clear();
            }
            let job = controller.job(app, id).await;
            self.names.insert(id.clone(), job.map(|job| job.name).unwrap_or_default());
        }
        let name = has_names.then(|| self.names.get(id).map_or("", String::as_str));
        self.args.print(message, name, context)
    }
}

impl Args {
    /// Warns about a process type or job that does not exist. It is no error, because a deployment may add the type.
    async fn warn_about_filters(
        &self,
        controller: &Controller,
        app: &str,
        context: &mut Context<'_>,
    ) -> Result<()> {
        if let Some(name) =
            self.process_type.as_deref().filter(|name| !BUILT_IN_TYPES.contains(name))
        {
            let types = deploy::current(controller, app).await?.unwrap_or_default().processes;
            if name.rsplit_once('.').is_some_and(|(kind, _)| types.contains_key(kind)) {
                context.stderr(format!(
                    "warning: {name} is a job, not a process type: use -j {name}"
                ))?;
            } else if !types.contains_key(name) {
                let known: Vec<&str> = types.keys().map(String::as_str).collect();
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                context.stderr(format!(
                    "warning: {app} has no process type {name:?}; it has {known}"
                ))?;
            }
        }
        if let Some(job) = self.job.as_deref().filter(|job| !job.is_empty())
            && controller.job(app, job).await.is_err_and(|error| is_missing(&error))
        {
            context.stderr(format!("warning: {app} has no recorded job {job:?}"))?;
        }
        Ok(())
    }

    /// Without sources, the aggregator sends no events, and with a process type only the app's lines.
    fn sources(&self) -> Option<&str> {
        match self.source.as_deref() {
            None if self.raw_output || self.process_type.is_some() || self.job.is_some() => None,
            None | Some("all") => Some("app,flynn"),
            source => source,
        }
    }

    /// The query of the first request or, without `from_start`, of a reconnect, which fetches all
    /// stored lines.
    fn query(&self, from_start: bool) -> Result<Vec<(&'static str, String)>> {
        if let Some(number) = self.number.as_ref().filter(|text| text.parse::<i64>().is_err()) {
            return Err(Error::msg(format!("invalid number of lines {number:?}"))
                .hint("for example `flynn log -n 100`"));
        }
        let streams = if self.init { "stdout,stderr,init" } else { "stdout,stderr" };
        let pairs = [
            ("follow", self.follow.then_some("true")),
            ("job_id", self.job.as_deref()),
            ("lines", if from_start { self.number.as_deref() } else { Some(ALL_LINES) }),
            ("process_type", self.process_type.as_deref()),
            ("source", self.sources()),
            ("stream_types", Some(streams)),
        ];
        Ok(pairs.into_iter().filter_map(|(key, value)| Some((key, value?.to_owned()))).collect())
    }

    fn print(
        &self,
        message: &Message,
        name: Option<&str>,
        context: &mut Context<'_>,
    ) -> Result<()> {
        if self.json {
            let json = serde_json::to_string(message).map_err(Error::about("invalid log line"))?;
            return context.stdout(json);
        }
        let line = if self.raw_output { message.msg.clone() } else { message.with_source(name) };
        match message.stream.as_str() {
            "init" => context.stderr(line),
            "stderr" if self.split_stderr => write_all(context.streams.err, line + "\n"),
            _ => context.print_raw(&(line + "\n")),
        }
    }
}
