//! The stream of formations: those changed since a given time, an empty object, then every formation as it
//! changes, read from the database when it is sent.

use axum::response::Response;
use controller_api::{Event, EventType, ExpandedFormation, ScaleRequest, Timestamp};
use futures_util::StreamExt as _;
use kit_http::sse;
use tokio::sync::mpsc;

use crate::error::{Error, Result, optional};
use crate::request::pages;
use crate::state::Controller;
use crate::state::hub::Subscription;
use crate::store;
use crate::store::formations::Partial;

/// Items queued for one client. A slow client delays its own task only; when it falls behind the hub's buffer, its
/// stream ends with an error.
const BUFFER: usize = 16;

pub(crate) fn respond(controller: &Controller, since: &str) -> Response {
    let Ok(since) = since.parse::<Timestamp>() else {
        return sse::response(futures_util::stream::iter([bad_since(since)]));
    };
    let (to_client, items) = mpsc::channel(BUFFER);
    let (controller, subscription) = (controller.clone(), controller.hub().subscribe());
    let tasks = controller.tasks().clone();
    tasks.spawn_until_stop("formation-stream", async move {
        let feed = feed(&controller, subscription, since, &to_client);
        tokio::select! {
            ended = feed => if let Err(error) = ended {
                drop(to_client.send(error).await);
            },
            () = to_client.closed() => {}
        }
    });
    sse::response(tokio_stream::wrappers::ReceiverStream::new(items).fuse())
}

fn bad_since(since: &str) -> sse::Event {
    sse::Event::error(format!(
        "parsing time \"{since}\" as \"2006-01-02T15:04:05.999999999Z07:00\": cannot parse \"{since}\" as \"2006\""
    ))
}

/// Feeds one client until it disconnects; the error is the stream's last item.
async fn feed(
    controller: &Controller,
    mut subscription: Subscription,
    since: Timestamp,
    to_client: &mpsc::Sender<sse::Event>,
) -> Result<(), sse::Event> {
    let existing = existing(controller, since).await.map_err(|error| unavailable(&error))?;
    let pages = pages::read(controller, existing, store::formations::page);
    let sentinel = vec![ExpandedFormation::default()];
    let mut pages = pages.chain(futures_util::stream::iter([Ok(sentinel)]));
    while let Some(page) = pages.next().await {
        for formation in page.map_err(|error| unavailable(&error))? {
            if to_client.send(sse::Event::json(&formation)).await.is_err() {
                return Ok(());
            }
        }
    }
    loop {
        let event =
            subscription.next_event().await.map_err(|lost| sse::Event::error(lost.to_string()))?;
        let changed = changed(controller, &event).await.map_err(|error| unavailable(&error))?;
        // With a time in the future, older changes are left out.
        let Some(formation) = changed.filter(|formation| formation.updated_at >= since) else {
            continue;
        };
        if to_client.send(sse::Event::json(&formation)).await.is_err() {
            return Ok(());
        }
    }
}

async fn existing(controller: &Controller, since: Timestamp) -> Result<Vec<(Partial, i64)>> {
    let mut client = controller.client().await?;
    store::formations::changed_since(&kit_pg::snapshot(&mut client).await?, since).await
}

/// The formation an event is about, if it is about one.
async fn changed(controller: &Controller, event: &Event) -> Result<Option<ExpandedFormation>> {
    let is_decision =
        event.object_type == Some(EventType::Scale) && event.data["decision"].is_string();
    if event.object_type != Some(EventType::ScaleRequest) && !is_decision {
        return Ok(None);
    }
    // Both events name the release in the same member.
    let Ok(request) = event.data_as::<ScaleRequest>() else { return Ok(None) };
    let (Some(app), Some(release)) = (&event.app, request.release) else { return Ok(None) };
    let mut client = controller.client().await?;
    let client = kit_pg::snapshot(&mut client).await?;
    let found = store::formations::expanded(&client, app.as_str(), release.as_str()).await;
    // The release may have been deleted after the event.
    Ok(optional(found)?.flatten())
}

fn unavailable(error: &Error) -> sse::Event {
    sse::Event::error(error.message())
}
