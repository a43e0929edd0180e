//! The output of a build: its last mebibyte, as text or as a stream that follows and resumes.

use std::time::Duration;

use axum::extract::Path;
use axum::response::{IntoResponse as _, Response};
use controller_api::{Build, BuildOutput};
use futures_util::{StreamExt as _, stream};
use http::HeaderMap;
use kit_http::sse::{self, Event};

use crate::error::{Error, Result};
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// The last bytes that are kept, because errors are at the end.
const KEPT: i64 = 1 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(400);

pub(super) async fn append(change: &Change<'_>, id: &str, text: &str) -> Result<()> {
    if text.is_empty() {
        return Ok(());
    }
    store::builds::append(change, id, text, KEPT).await
}

/// `GET /apps/A/builds/B/output`
pub(crate) async fn get(
    controller: Controller,
    Path((app, id)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<Response> {
    let build = super::find(&controller.client().await?, &app, &id).await?;
    if !sse::wants_sse(&headers) {
        let pieces = read(&controller, &build, 0).await?;
        let text: String = pieces.into_iter().map(|piece| piece.text).collect();
        return Ok(([("x-content-type-options", "nosniff")], text).into_response());
    }
    let after = match headers.get("last-event-id").filter(|id| !id.is_empty()) {
        None => 0,
        Some(id) => {
            let id = id.to_str().ok().and_then(|id| id.parse().ok()).filter(|id| *id >= 0);
            id.ok_or_else(|| Error::field("Last-Event-Id", "must be the ID of an event"))?
        }
    };
    let batches = stream::unfold(Some((controller, build, after)), async |state| {
        let (controller, build, after) = state?;
        let pieces = wait(&controller, &build, after).await?;
        let last = pieces.last()?;
        let next = last.build.is_none().then_some((controller, build, last.position));
        Some((stream::iter(pieces), next))
    });
    let event = |piece: BuildOutput| Event::json(&piece).with_id(piece.position.to_string());
    Ok(sse::response(batches.flatten().map(event)))
}

/// The next events. None closes the stream, which the client then resumes.
async fn wait(controller: &Controller, build: &Build, after: i64) -> Option<Vec<BuildOutput>> {
    while !controller.tasks().is_stopping() {
        // A task of its own: a client that stops reading must not keep a database connection.
        let (own, build) = (controller.clone(), build.clone());
        let reading = async move { read(&own, &build, after).await };
        let pieces = controller.finish("build output", reading).await.ok()?;
        if !pieces.is_empty() {
            return Some(pieces);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    None
}

/// The output after a position, followed by the build if it has finished.
async fn read(controller: &Controller, build: &Build, after: i64) -> Result<Vec<BuildOutput>> {
    let client = controller.client().await?;
    // The state is read first, so that the output of a finished build is complete.
    let build = store::builds::find(&client, &build.app, &build.id).await?;
    let mut pieces = store::builds::output(&client, &build.id, after).await?;
    if let Some(first) = pieces.first_mut() {
        let omitted = first.position - after - i64::try_from(first.text.len()).unwrap_or_default();
        if omitted > 0 {
            first.text.insert_str(0, &format!("[{omitted} bytes of output were not kept]\n"));
        }
    }
    if build.state.is_finished() {
        let position = pieces.last().map_or(after, |piece| piece.position);
        pieces.push(BuildOutput { position, text: String::new(), build: Some(build) });
    }
    Ok(pieces)
}
