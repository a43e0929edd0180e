//! Relays log lines to the page in batches. It keeps no state between connections: each one replays recent lines, and
//! the page skips those that it has.

use axum::extract::{Path, Query};
use axum::response::Response;
use controller_api::{Client, LogLine, LogSearchEvent};
use futures_util::{StreamExt as _, stream};
use kit_http::sse::{self, Event};
use serde::Serialize;

use super::{Filter, MAX_ROWS, sortable};
use crate::error::Result;
use crate::ui;
use crate::visitor::Api;

/// All lines that the log aggregator has of an app. It cannot filter them by text.
const BUFFERED_LINES: usize = 10_000;
/// Far above the length at which hosts split lines.
const MAX_LINE: usize = 1 << 20;
const SEARCH_BATCH: usize = 50;

#[derive(Debug, Default, Serialize)]
struct Batch {
    lines: Vec<Line>,
    /// The times of the oldest and the newest line, including those that the text filter removed.
    covers: Option<(String, String)>,
    warnings: Vec<String>,
    /// Nothing follows, so the page must not reconnect.
    is_last: bool,
}

#[derive(Debug, Serialize)]
struct Line {
    time: String,
    /// Lines with the same key arrive in the order of their times.
    key: String,
    origin: String,
    /// `flynn`, `stdout` or `stderr`.
    kind: &'static str,
    text: String,
}

impl From<LogLine> for Line {
    fn from(line: LogLine) -> Self {
        let LogLine { host_id, job_id, msg, process_type, source, stream, timestamp } = line;
        // A job's ID ends with a UUID.
        let uuid = job_id.len().checked_sub(36).and_then(|start| job_id.get(start..start + 6));
        let name = if process_type.is_empty() { "run" } else { &process_type };
        let origin = uuid.map_or_else(|| name.to_owned(), |uuid| format!("{name}.{uuid}"));
        let (kind, origin, text) = match (source.as_str(), stream.as_str()) {
            ("flynn", _) => ("flynn", "flynn", msg.strip_prefix("flynn: ").unwrap_or(&msg)),
            (_, "stderr") => ("stderr", origin.as_str(), msg.as_str()),
            (_, _) => ("stdout", origin.as_str(), msg.as_str()),
        };
        Self {
            time: sortable(timestamp),
            key: format!("{job_id} {host_id} {source} {stream}"),
            origin: ui::plain(origin),
            kind,
            text: ui::plain(text),
        }
    }
}

pub(super) async fn get(
    Api(api): Api,
    Path(app): Path<String>,
    Query(filter): Query<Filter>,
) -> Result<Response> {
    let is_search = filter.is_search();
    let response = match is_search {
        true => search(&api, &app, &filter).await,
        false => follow(&api, &app, filter).await,
    };
    // A script cannot read the body of a failed event stream.
    response.or_else(|error| match error.status().as_u16() {
        401 => Err(error),
        500.. if !is_search => Err(error),
        _ => {
            let batch =
                Batch { warnings: vec![error.message()], is_last: true, ..Batch::default() };
            Ok(sse::response(stream::iter([Event::json(&batch)])))
        }
    })
}

async fn follow(api: &Client, app: &str, filter: Filter) -> Result<Response> {
    let replayed = if filter.grep.is_empty() { MAX_ROWS } else { BUFFERED_LINES };
    let mut query = filter.sources();
    query.extend([
        ("follow", "true".into()),
        ("overflow", "close".into()),
        ("lines", replayed.to_string()),
    ]);
    let chunks = api.app_log(app, &query).await?.into_stream(None);
    let batches = chunks.scan(Vec::new(), move |rest, chunk| {
        let batch = chunk.ok().and_then(|chunk| {
            rest.extend_from_slice(&chunk);
            take_lines(rest, &filter.grep)
        });
        std::future::ready(batch.map(|batch| Event::json(&batch)))
    });
    Ok(sse::response(batches))
}

/// Removes the complete lines from `buffer`. `None` if it contains something else than lines.
fn take_lines(buffer: &mut Vec<u8>, grep: &str) -> Option<Batch> {
    let end = buffer.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    let lines = serde_json::Deserializer::from_slice(&buffer[..end]).into_iter::<LogLine>();
    let lines: Vec<_> = lines.collect::<serde_json::Result<_>>().ok()?;
    buffer.drain(..end);
    let times = || lines.iter().map(|line| line.timestamp);
    let covers = times().min().map(sortable).zip(times().max().map(sortable));
    let lines = lines.into_iter().filter(|line| line.msg.contains(grep)).map(Line::from).collect();
    (buffer.len() <= MAX_LINE).then_some(Batch { lines, covers, ..Batch::default() })
}

async fn search(api: &Client, app: &str, filter: &Filter) -> Result<Response> {
    let mut query = [filter.sources(), filter.period()?].concat();
    query.extend([("grep", filter.grep.clone()), ("lines", MAX_ROWS.to_string())]);
    let events = api.search_log(app, &query).await?;
    let batches = stream::unfold(Some(events), async |events| {
        let (mut events, mut batch) = (events?, Batch::default());
        while !batch.is_last && batch.lines.len() < SEARCH_BATCH {
            match events.next_json().await {
                Some(Ok(LogSearchEvent::Message(line))) => batch.lines.push(line.into()),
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
        Some((Event::json(&batch), (!batch.is_last).then_some(events)))
    });
    Ok(sse::response(batches))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_taken_across_chunks_and_filtered() {
        let line = |second, text| {
            format!(
                "{{\"msg\":\"{text}\",\"process_type\":\"web\",\"timestamp\":\"2026-03-01T00:00:0{second}Z\"}}\n"
            )
        };
        let text = [line(1, "other"), line(2, r"\u001b[31mmatch\u0007"), line(3, "match")].concat();
        let (first, second) = text.as_bytes().split_at(text.len() - 5);
        let mut buffer = first.to_vec();
        let batch = take_lines(&mut buffer, "match").unwrap();
        assert_eq!(Vec::from_iter(batch.lines.iter().map(|line| &line.text)), ["match\u{fffd}"]);
        assert_eq!(batch.covers.unwrap().0, "2026-03-01T00:00:01.000000000Z");
        buffer.extend(second);
        assert_eq!(take_lines(&mut buffer, "match").unwrap().lines.len(), 1);
        assert!(buffer.is_empty());
        assert!(take_lines(&mut b"not json\n".to_vec(), "").is_none());
        assert!(take_lines(&mut vec![b' '; MAX_LINE + 1], "").is_none());
    }
}
