//! Events: the list, single events, and the stream, which can resume after an id.

use std::sync::Arc;

use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use controller_api::{Event, EventType};
use futures_util::{Stream, StreamExt as _, stream};
use http::HeaderMap;
use http::header::ACCEPT;
use kit_http::{Json, Query, sse};
use kit_pg::GenericClient;
use serde::Deserialize;

use crate::error::{Error, Result};
use crate::hub::Subscription;
use crate::state::Controller;
use crate::store;
use crate::store::events::{Filter, Range};

/// The maximum number of stored events in one response. Clients get more with a further request after the last id.
const MAX_COUNT: i64 = 10_000;

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Params {
    app_id: Option<String>,
    object_types: Option<String>,
    object_id: Option<String>,
    before_id: Option<String>,
    since_id: Option<String>,
    count: Option<String>,
    past: Option<String>,
}

/// `GET /events`: a list for clients that accept exactly JSON, a stream for all others.
pub(crate) async fn list_or_stream(
    controller: Controller,
    headers: HeaderMap,
    Query(params): Query<Params>,
) -> Result<Response> {
    let client = controller.client().await?;
    let filter = Filter::of(&client, &params).await?;
    if headers.get(ACCEPT).is_some_and(|accept| accept.as_bytes() == b"application/json") {
        let range = Range {
            before: integer("before_id", params.before_id.as_deref())?.unwrap_or(i64::MAX),
            after: integer("since_id", params.since_id.as_deref())?.unwrap_or(0),
            count: count(&params)?,
        };
        return Ok(Json(store::events::list(&client, &filter, range).await?).into_response());
    }
    let last = headers.get("last-event-id").map(|id| id.to_str().unwrap_or("x"));
    let last = integer("Last-Event-Id", last)?.unwrap_or(0);
    let count = count(&params)?;
    // Subscribes before the list is read, so that no event is missed between.
    let subscription = controller.hub().subscribe();
    let (past, last) = if last > 0 || params.past.as_deref() == Some("true") {
        let mut past =
            store::events::list(&client, &filter, Range { after: last, before: i64::MAX, count })
                .await?;
        past.reverse();
        (past, last)
    } else {
        // Stored events may still be in the subscription's buffer, but are not new.
        (Vec::new(), store::events::newest_id(&client).await?)
    };
    Ok(sse::response(events(past, subscription, filter, last)))
}

/// `GET /events/:id`
pub(crate) async fn get(controller: Controller, Path(id): Path<String>) -> Result<Json<Event>> {
    let id = integer("id", Some(&id))?.unwrap_or(0);
    store::events::find(&controller.client().await?, id).await.map(Json)
}

impl Filter {
    async fn of(db: &impl GenericClient, params: &Params) -> Result<Self> {
        let app = match params.app_id.as_deref().filter(|app| !app.is_empty()) {
            Some(app) => Some(store::apps::find_id(db, app).await?.to_string()),
            None => None,
        };
        let types = params.object_types.as_deref().unwrap_or_default().split(',');
        let types = types.filter(|kind| !kind.is_empty()).map(str::to_owned).collect();
        let object_id = params.object_id.clone().filter(|id| !id.is_empty());
        Ok(Self { app, types, object_id })
    }

    fn matches(&self, event: &Event) -> bool {
        let app = event.app.as_ref().map(|app| app.as_str());
        let kind = event.object_type.map(EventType::as_str);
        self.app.as_deref().is_none_or(|wanted| app == Some(wanted))
            && (self.types.is_empty() || self.types.iter().any(|wanted| kind == Some(wanted)))
            && self.object_id.as_deref().is_none_or(|wanted| event.object_id == wanted)
    }
}

/// Stored events, then newer live ones, then the reason why the stream ended.
fn events(
    past: Vec<Event>,
    subscription: Subscription,
    filter: Filter,
    last: i64,
) -> impl Stream<Item = sse::Event> + Send + 'static {
    let last = past.last().map_or(last, |event| event.id);
    let live = stream::unfold(Some(subscription), move |subscription| async move {
        let mut subscription = subscription?;
        match subscription.next_event().await {
            Ok(event) => Some((Ok(event), Some(subscription))),
            Err(lost) => Some((Err(lost), None)),
        }
    });
    let wanted = move |event: &Arc<Event>| event.id > last && filter.matches(event);
    let live = live.filter_map(move |event| {
        std::future::ready(match event {
            Ok(event) => wanted(&event).then(|| sse::Event::json(event.as_ref())),
            Err(lost) => Some(sse::Event::error(lost.to_string())),
        })
    });
    stream::iter(past).map(|event| sse::Event::json(&event)).chain(live)
}

/// A count that is absent, zero or negative means the maximum.
fn count(params: &Params) -> Result<i64> {
    let count = integer("count", params.count.as_deref())?.unwrap_or(0);
    Ok(if (1..MAX_COUNT).contains(&count) { count } else { MAX_COUNT })
}

fn integer(field: &str, text: Option<&str>) -> Result<Option<i64>> {
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(None) };
    text.parse().map(Some).map_err(|_| Error::field(field, "is invalid"))
}
