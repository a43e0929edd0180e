//! Searches an app's log in the hosts' files, which reach further back than the log aggregator's buffer.

mod merge;
mod query;

use std::time::Duration;

use axum::Extension;
use axum::extract::Path;
use axum::response::Response;
use controller_api::LogSearchEvent;
use futures_util::stream;
use host_api::LogLine;
use kit_http::{ApiError, Query, sse};
use kit_shares::{Full, Share, Shares};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use self::merge::Merge;
use self::query::Search;
use crate::apps::jobs;
use crate::error::Result;
use crate::state::Controller;
use crate::store;

/// Concurrent searches of one controller, and of one team.
const MAX_SEARCHES: usize = 8;
const MAX_TEAM_SEARCHES: usize = 4;
/// Includes the time that the client takes to read the result.
const TIMEOUT: Duration = Duration::from_secs(600);
/// How long an error waits for the client.
const ERROR_TIMEOUT: Duration = Duration::from_secs(10);
/// The last lines are found newest first, so they must be held in memory.
const MAX_HELD_BYTES: usize = 8 << 20;
const QUEUE: usize = 16;

/// Counts the running searches of each team.
#[derive(Clone, Debug)]
pub(crate) struct Searches(Shares);

impl Default for Searches {
    fn default() -> Self {
        Self(Shares::new(MAX_SEARCHES, MAX_TEAM_SEARCHES))
    }
}

impl Searches {
    fn admit(&self, team: &str) -> Result<Share, ApiError> {
        self.0.try_take(team).map_err(|full| {
            let limit = match full {
                Full::Share(limit) => format!("{limit} per team"),
                Full::Pool(limit) => format!("{limit} in total"),
            };
            ApiError::rate_limited(format!(
                "too many log searches are running (the limit is {limit}): try again later"
            ))
        })
    }
}

/// `GET /apps/A/log/search`
pub(crate) async fn get(
    controller: Controller,
    Path(app): Path<String>,
    Extension(searches): Extension<Searches>,
    Query(mut pairs): Query<Vec<(String, String)>>,
) -> Result<Response> {
    let found = store::apps::find(&controller.client().await?, &app).await?;
    let app = store::apps::id(&found)?;
    jobs::resolve_log_query(&controller, &app, &mut pairs).await?;
    let search = Search::parse(app, &pairs)?;
    let permit = searches.admit(found.team_name())?;
    let hosts = controller.hosts().all().await?.into_iter().map(|(host, _)| host).collect();
    let (lines, merge) = (search.lines, Merge::new(controller.clone(), search, hosts));
    let (sender, mut events) = mpsc::channel(QUEUE);
    // A task, because the response is not polled while its client is not reading.
    controller.tasks().spawn_until_stop("log-search", async move {
        let failure = tokio::select! {
            () = sender.closed() => None,
            () = sleep(TIMEOUT) => Some("the search timed out: use a shorter period".to_owned()),
            result = send_all(merge, lines, &sender) => {
                result.err().map(|error| error.message().to_owned())
            }
        };
        drop(permit);
        if let Some(failure) = failure {
            drop(timeout(ERROR_TIMEOUT, sender.send(sse::Event::error(failure))).await);
        }
    });
    Ok(sse::response(stream::poll_fn(move |context| events.poll_recv(context))))
}

async fn send_all(
    mut merge: Merge,
    limit: Option<usize>,
    sender: &mpsc::Sender<sse::Event>,
) -> Result<()> {
    let mut warnings = Vec::new();
    let mut first = None;
    if let Some(limit) = limit {
        let (lines, is_too_large) = last_lines(&mut merge, limit).await?;
        if is_too_large {
            let (count, size) = (lines.len(), MAX_HELD_BYTES >> 20);
            warnings.push(format!("only the last {count} lines fit into the limit of {size} MiB"));
        }
        if is_too_large || lines.len() == limit {
            first = lines.last().map(|line| line.timestamp);
        }
        for line in lines.into_iter().rev() {
            send(sender, LogSearchEvent::Message(line)).await;
        }
    } else {
        while let Some(line) = merge.next().await? {
            send(sender, LogSearchEvent::Message(line)).await;
        }
    }
    warnings.extend(merge.warnings(first).await?);
    for warning in warnings {
        send(sender, LogSearchEvent::Warning(warning)).await;
    }
    send(sender, LogSearchEvent::Eof).await;
    Ok(())
}

/// The last lines, newest first, and whether the limit of bytes left some out.
async fn last_lines(merge: &mut Merge, limit: usize) -> Result<(Vec<LogLine>, bool)> {
    let (mut lines, mut bytes) = (Vec::new(), 0);
    while lines.len() < limit {
        let Some(line) = merge.next().await? else { break };
        bytes += line.msg.len();
        if bytes > MAX_HELD_BYTES {
            return Ok((lines, true));
        }
        lines.push(line);
    }
    Ok((lines, false))
}

/// Never returns after the client has disconnected: the search is cancelled then.
async fn send(sender: &mpsc::Sender<sse::Event>, event: LogSearchEvent) {
    if sender.send(sse::Event::json(&event)).await.is_err() {
        std::future::pending().await
    }
}
