//! Events: the list, single events, and the stream, which can resume after an id.

mod audience;

use std::sync::Arc;

use axum::extract::Path;
use axum::response::Response;
use controller_api::{Event, EventType, Role};
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use http::HeaderMap;
use http::header::ACCEPT;
use kit_http::{Json, Query, sse};
use kit_pg::GenericClient;
use serde::Deserialize;

use self::audience::Audience;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::request::pages;
use crate::state::Controller;
use crate::state::hub::Subscription;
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
    caller: Caller,
    headers: HeaderMap,
    Query(params): Query<Params>,
) -> Result<Response> {
    let client = controller.client().await?;
    let mut filter = Filter::of(&client, &caller, &params).await?;
    let mut audience = Audience::new(&controller, caller);
    // Subscribes before anything else is read, so that no event is missed between.
    let subscription = controller.hub().subscribe();
    let newest = store::events::newest_id(&client).await?;
    if filter.app.is_none() {
        filter.visible = audience.apps(&client).await?;
    }
    if headers.get(ACCEPT).is_some_and(|accept| accept.as_bytes() == b"application/json") {
        let range = Range {
            before: integer("before_id", params.before_id.as_deref())?.unwrap_or(i64::MAX),
            after: integer("since_id", params.since_id.as_deref())?.unwrap_or(0),
            count: count(&params)?,
        };
        let keys = store::events::keys(&client, &filter, range).await?;
        drop(client);
        return pages::respond(stored(&controller, audience, keys)).await;
    }
    let last = headers.get("last-event-id").map(|id| id.to_str().unwrap_or("x"));
    let last = integer("Last-Event-Id", last)?.unwrap_or(0);
    let count = count(&params)?;
    let (past, last) = if last > 0 || params.past.as_deref() == Some("true") {
        // Newer events come from the subscription: they may be of an app that is not in `filter.visible` yet.
        let range = Range { after: last, before: newest + 1, count };
        let mut past = store::events::keys(&client, &filter, range).await?;
        past.reverse();
        (past, last.max(newest))
    } else {
        // Stored events may still be in the subscription's buffer, but are not new.
        (Vec::new(), newest)
    };
    drop(client);
    let past = stored(&controller, audience.clone(), past).flat_map(|page| {
        stream::iter(match page {
            Ok(events) => events.iter().map(sse::Event::json).collect(),
            Err(error) => vec![sse::Event::error(error.message())],
        })
    });
    Ok(sse::response(past.chain(live(subscription, audience, filter, last))))
}

/// The stored events with these IDs and sizes, as the caller may see them.
fn stored(
    controller: &Controller,
    audience: Audience,
    keys: Vec<(i64, i64)>,
) -> BoxStream<'static, Result<Vec<Event>>> {
    let pages = pages::read(controller, keys, store::events::page);
    pages.and_then(move |events| audience.clone().show_all(events)).boxed()
}

/// `GET /events/:id`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<Event>> {
    let id = integer("id", Some(&id))?.unwrap_or(0);
    let event = store::events::find(&controller.client().await?, id).await?;
    let shown = Audience::new(&controller, caller).show(Arc::new(event)).await?;
    shown.map(Arc::unwrap_or_clone).map(Json).ok_or(Error::NotFound)
}

impl Filter {
    async fn of(db: &impl GenericClient, caller: &Caller, params: &Params) -> Result<Self> {
        let app = match params.app_id.as_deref().filter(|app| !app.is_empty()) {
            Some(app) => {
                Some(store::apps::id(&caller.app(db, app, Role::Viewer).await?)?.to_string())
            }
            None => None,
        };
        let types = params.object_types.as_deref().unwrap_or_default().split(',');
        let types = types.filter(|kind| !kind.is_empty()).map(str::to_owned).collect();
        let object_id = params.object_id.clone().filter(|id| !id.is_empty());
        Ok(Self { app, visible: None, types, object_id })
    }

    fn matches(&self, event: &Event) -> bool {
        let app = event.app.as_ref().map(|app| app.as_str());
        let kind = event.object_type.map(EventType::as_str);
        self.app.as_deref().is_none_or(|wanted| app == Some(wanted))
            && (self.types.is_empty() || self.types.iter().any(|wanted| kind == Some(wanted)))
            && self.object_id.as_deref().is_none_or(|wanted| event.object_id == wanted)
    }
}

/// The live events after `last`, then the reason why the stream ended.
fn live(
    subscription: Subscription,
    audience: Audience,
    filter: Filter,
    last: i64,
) -> impl Stream<Item = sse::Event> + Send + 'static {
    stream::unfold(Some((subscription, audience, filter)), move |open| async move {
        let (mut subscription, mut audience, filter) = open?;
        loop {
            let event = match subscription.next_event().await {
                Ok(event) => event,
                Err(lost) => return Some((sse::Event::error(lost.to_string()), None)),
            };
            audience.observe(&event);
            if event.id <= last || !filter.matches(&event) {
                continue;
            }
            match audience.show(event).await {
                Ok(Some(event)) => {
                    let open = Some((subscription, audience, filter));
                    return Some((sse::Event::json(event.as_ref()), open));
                }
                Ok(None) => {}
                Err(error) => return Some((sse::Event::error(error.message()), None)),
            }
        }
    })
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
