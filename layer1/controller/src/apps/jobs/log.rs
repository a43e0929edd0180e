//! An app's log, requested from the leading log aggregator and forwarded as lines of JSON or as events.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use bytes::{Bytes, BytesMut};
use discoverd_api::Instance;
use futures_util::{Stream, StreamExt as _, stream};
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use kit_http::{ApiError, ClientError, Query, Request, encode_component, sse};

use crate::error::{Error, Result};
use crate::state::Controller;
use crate::store;

/// The service of the log aggregators; its leader has the lines of every host.
pub(crate) const SERVICE: &str = "logaggregator";
/// Instance metadata: an aggregator's HTTP port, when it is not 80.
const HTTP_PORT: &str = "http_port";
/// The streams without the parameter `stream_types`: the process's output.
const STREAMS: &str = "stdout,stderr";
/// How long the aggregator may take to start responding.
const HEAD: Duration = Duration::from_secs(10);
/// The idle timeout of a response without `follow`.
const SILENCE: Duration = Duration::from_secs(30);
/// The longest line that is buffered; aggregators send shorter ones.
const MAX_LINE: usize = 1 << 20;

/// `GET /apps/A/log`
pub(crate) async fn get(
    controller: Controller,
    Path(app): Path<String>,
    headers: HeaderMap,
    Query(mut pairs): Query<Vec<(String, String)>>,
) -> Result<Response> {
    let app = store::apps::find_id(&controller.client().await?, &app).await?;
    super::resolve_log_query(&controller, &app, &mut pairs).await?;
    let is_following = last(&pairs, "follow") == Some("true");
    let url = format!("{}/log/{app}?{}", leader(&controller).await?, query(&pairs)?);
    let answer = controller.http().send(Request::get(&url).timeout(HEAD)).await;
    let answer = answer.map_err(|error| refused(&error))?;
    let pieces = answer.into_stream(if is_following { None } else { Some(SILENCE) });
    let pieces = pieces.take_until(controller.tasks().stop_token().cancelled_owned());
    if sse::wants_sse(&headers) {
        return Ok(sse::response(events(pieces)));
    }
    Ok(([(CONTENT_TYPE, "text/plain")], Body::from_stream(pieces)).into_response())
}

/// The last lines that the jobs of a process type have written.
pub(crate) async fn tail(
    controller: &Controller,
    app: &kit_ids::AppId,
    process_type: &str,
    lines: u32,
) -> Result<Vec<host_api::LogLine>> {
    let pairs = [("process_type", process_type.to_owned()), ("lines", lines.to_string())];
    let query = query(&pairs.map(|(name, value)| (name.to_owned(), value)))?;
    let url = format!("{}/log/{app}?{query}", leader(controller).await?);
    let response = controller.http().send(Request::get(&url).timeout(HEAD)).await;
    let body = response
        .map_err(|error| refused(&error))?
        .bytes()
        .await
        .map_err(|error| refused(&error))?;
    let lines = serde_json::Deserializer::from_slice(&body).into_iter::<host_api::LogLine>();
    lines
        .collect::<serde_json::Result<Vec<host_api::LogLine>>>()
        .map_err(|error| Error::internal(&error))
}

/// The base URL of the leading aggregator.
async fn leader(controller: &Controller) -> Result<String> {
    let unavailable = || Error::Api(ApiError::service_unavailable("no log aggregator is running"));
    let discoverd = controller.config().discoverd.as_ref().ok_or_else(unavailable)?;
    let leader = discoverd.leader(SERVICE).await.map_err(|error| {
        tracing::warn!(%error, "cannot list log aggregators");
        unavailable()
    })?;
    leader.as_ref().and_then(base).ok_or_else(unavailable)
}

fn base(leader: &Instance) -> Option<String> {
    let ip = leader.host()?;
    Some(match leader.meta.get(HTTP_PORT) {
        Some(port) => format!("http://{ip}:{port}"),
        None => format!("http://{ip}"),
    })
}

/// The query for the aggregator. A number of lines below one means all.
pub fn query(pairs: &[(String, String)]) -> Result<String> {
    let mut query = format!(
        "stream_types={}",
        encode_component(last(pairs, "stream_types").unwrap_or(STREAMS))
    );
    for name in ["follow", "job_id", "overflow", "process_type", "source"] {
        // An empty process type selects processes without a type; other empty parameters are ignored.
        if let Some(value) =
            last(pairs, name).filter(|value| name == "process_type" || !value.is_empty())
        {
            query += &format!("&{name}={}", encode_component(value));
        }
    }
    if let Some(lines) = last(pairs, "lines").filter(|lines| !lines.is_empty()) {
        let number: i64 = lines.parse().map_err(|_| Error::field("lines", "must be an integer"))?;
        if number > 0 {
            query += &format!("&lines={number}");
        }
    }
    Ok(query)
}

pub(crate) fn last<'a>(pairs: &'a [(String, String)], name: &str) -> Option<&'a str> {
    pairs.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
}

/// The aggregator's errors about the query go to the client.
fn refused(error: &ClientError) -> Error {
    match error.api() {
        Some(refusal) => refusal.clone().into(),
        None => {
            tracing::warn!(%error, "log aggregator request failed");
            ApiError::service_unavailable("the log aggregator cannot be reached").into()
        }
    }
}

/// One event per line, and one for the end.
pub fn events(
    pieces: impl Stream<Item = Result<Bytes, ClientError>> + Send + 'static,
) -> impl Stream<Item = sse::Event> + Send + 'static {
    let start = Some((Box::pin(pieces), BytesMut::new()));
    stream::unfold(start, async |state| {
        let (mut pieces, mut buffer) = state?;
        loop {
            if let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
                let line = buffer.split_to(end + 1);
                return Some((message(&line[..end]), Some((pieces, buffer))));
            }
            match pieces.next().await {
                Some(Ok(piece)) if buffer.len() <= MAX_LINE => buffer.extend_from_slice(&piece),
                Some(Ok(_)) => return Some((sse::Event::error("log line is too long"), None)),
                Some(Err(error)) => return Some((sse::Event::error(error.to_string()), None)),
                None => return Some((sse::Event::data(r#"{"event":"eof"}"#), None)),
            }
        }
    })
}

fn message(line: &[u8]) -> sse::Event {
    let line = String::from_utf8_lossy(line);
    sse::Event::data(format!(r#"{{"event":"message","data":{line}}}"#))
}
