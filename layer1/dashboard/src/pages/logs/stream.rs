//! Relays log lines to the page in batches. It keeps no state between connections: each one replays recent lines, and
//! the page skips those that it has.

use axum::extract::{Path, Query};
use axum::response::Response;
use controller_api::{Client, LogLine, LogSearchEvent};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, stream};
use kit_http::sse::{self, Event};
use serde::Serialize;

use super::level::Level;
use super::names::JobNames;
use super::{Filter, MAX_ROWS, sortable};
use crate::error::{Error, Result};
use crate::ui;
use crate::visitor::Api;

/// All lines that the log aggregator has of an app. It cannot filter them by text.
const BUFFERED_LINES: usize = 10_000;
/// Far above the length at which hosts split lines.
pub const MAX_LINE: usize = 1 << 20;
const SEARCH_BATCH: usize = 50;

#[derive(Debug, Default, Serialize)]
pub(super) struct Batch {
    pub(super) lines: Vec<Line>,
    /// The times of the oldest and the newest line, including those that the text filter removed.
    pub(super) covers: Option<(String, String)>,
    pub(super) warnings: Vec<String>,
    /// Nothing follows, so the page must not reconnect.
    pub(super) is_last: bool,
}

pub(super) type Batches = BoxStream<'static, Batch>;

#[derive(Debug, Serialize)]
pub(super) struct Line {
    time: String,
    /// Lines with the same key arrive in the order of their times.
    key: String,
    pub(super) origin: String,
    /// `flynn`, `stdout` or `stderr`.
    kind: &'static str,
    level: Level,
    spans: Vec<ui::Span>,
}

/// The lines whose text contains `grep`, which is in lower case.
async fn convert(lines: &[LogLine], grep: &str, names: &mut JobNames) -> Vec<Line> {
    names.load(lines).await;
    let lines = lines.iter().filter_map(|line| {
        let LogLine { host_id, job_id, msg, source, stream, timestamp, .. } = line;
        let (kind, message) = match (source.as_str(), stream.as_str()) {
            ("flynn", _) => ("flynn", msg.strip_prefix("flynn: ").unwrap_or(msg)),
            (_, "stderr") => ("stderr", msg.as_str()),
            (_, _) => ("stdout", msg.as_str()),
        };
        // Flynn's lines about a job begin with the job's name.
        let spans = match message.split_once(' ').filter(|_| kind == "flynn") {
            Some((name, rest)) => ui::styled(&format!("{} {rest}", ui::job_name(name))),
            None => ui::styled(message),
        };
        let text: String = spans.iter().map(|span| span.text.as_str()).collect();
        (grep.is_empty() || text.to_lowercase().contains(grep)).then(|| Line {
            time: sortable(*timestamp),
            key: format!("{job_id} {host_id} {source} {stream}"),
            origin: if kind == "flynn" { kind.to_owned() } else { names.origin(line) },
            kind,
            level: Level::of_line(&text),
            spans,
        })
    });
    lines.collect()
}

pub(super) async fn get(
    Api(api): Api,
    Path(app): Path<String>,
    Query(filter): Query<Filter>,
) -> Result<Response> {
    respond(open(&api, &app, &filter, MAX_ROWS).await, &filter)
}

/// `rows` is the number of lines that a replay or a search should fill.
pub(super) async fn open(api: &Client, app: &str, filter: &Filter, rows: usize) -> Result<Batches> {
    match filter.is_search() {
        true => search(api, app, filter, rows).await,
        false => follow(api, app, filter, rows).await,
    }
}

/// Whether the page gets this error as a status, and connects again or logs in.
pub(super) fn is_retried(error: &Error, filter: &Filter) -> bool {
    error.status().as_u16() == 401 || (error.status().is_server_error() && !filter.is_search())
}

pub(super) fn respond(batches: Result<Batches>, filter: &Filter) -> Result<Response> {
    let batches = match batches {
        Ok(batches) => batches,
        Err(error) if is_retried(&error, filter) => return Err(error),
        // A script cannot read the body of a failed event stream.
        Err(error) => {
            let batch =
                Batch { warnings: vec![error.message()], is_last: true, ..Batch::default() };
            stream::iter([batch]).boxed()
        }
    };
    Ok(sse::response(batches.map(|batch| Event::json(&batch))))
}

async fn follow(api: &Client, app: &str, filter: &Filter, rows: usize) -> Result<Batches> {
    let replayed = if filter.grep.is_empty() { rows } else { BUFFERED_LINES };
    let mut query = filter.sources();
    query.extend([
        ("follow", "true".into()),
        ("overflow", "close".into()),
        ("lines", replayed.to_string()),
    ]);
    let chunks = api.app_log(app, &query).await?.into_stream(None);
    let state = (Box::pin(chunks), Vec::new(), JobNames::new(api, app), filter.grep.to_lowercase());
    let batches = stream::unfold(state, async |(mut chunks, mut rest, mut names, grep)| {
        rest.extend_from_slice(&chunks.next().await?.ok()?);
        let lines = take_lines(&mut rest)?;
        let times = || lines.iter().map(|line| line.timestamp);
        let covers = times().min().map(sortable).zip(times().max().map(sortable));
        let lines = convert(&lines, &grep, &mut names).await;
        let batch = Batch { lines, covers, ..Batch::default() };
        Some((batch, (chunks, rest, names, grep)))
    });
    Ok(batches.boxed())
}

/// Removes the complete lines from `buffer`. `None` if it contains something else than lines.
pub fn take_lines(buffer: &mut Vec<u8>) -> Option<Vec<LogLine>> {
    let end = buffer.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    let lines = serde_json::Deserializer::from_slice(&buffer[..end]).into_iter::<LogLine>();
    let lines: Vec<_> = lines.collect::<serde_json::Result<_>>().ok()?;
    buffer.drain(..end);
    (buffer.len() <= MAX_LINE).then_some(lines)
}

async fn search(api: &Client, app: &str, filter: &Filter, rows: usize) -> Result<Batches> {
    let mut query = [filter.sources(), filter.period()?].concat();
    query.extend([("grep", filter.grep.clone()), ("lines", rows.to_string())]);
    query.push(("ignore_case", "true".into()));
    let events = api.search_log(app, &query).await?;
    let batches = stream::unfold(Some((events, JobNames::new(api, app))), async |state| {
        let (mut events, mut names) = state?;
        let (mut lines, mut batch) = (Vec::new(), Batch::default());
        while !batch.is_last && lines.len() < SEARCH_BATCH {
            match events.next_json().await {
                Some(Ok(LogSearchEvent::Message(line))) => lines.push(line),
                Some(Ok(LogSearchEvent::Warning(text))) => batch.warnings.push(ui::plain(text)),
                Some(Ok(LogSearchEvent::Eof)) => batch.is_last = true,
                failure @ (Some(Err(_)) | None) => {
                    let cause = failure.and_then(|result| result.err()).map(ui::plain);
                    let cause = cause.as_deref().unwrap_or("the controller closed the connection");
                    batch.warnings.push(format!("The search is incomplete: {cause}"));
                    batch.is_last = true;
                }
            }
        }
        batch.lines = convert(&lines, "", &mut names).await;
        let next = (!batch.is_last).then_some((events, names));
        Some((batch, next))
    });
    Ok(batches.boxed())
}
