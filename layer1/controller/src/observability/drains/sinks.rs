//! Sinks: the original's API for syslog drains of all apps. It returns their `config` unredacted, as its clients
//! expect. Events omit it, because a prefix may be a token.

use axum::extract::Path;
use axum::response::{IntoResponse as _, Response};
use controller_api::{EventType, Sink, Timestamp};
use futures_util::{StreamExt as _, stream};
use http::HeaderMap;
use kit_egress::Egress;
use kit_http::{Json, Query, sse};
use serde::Deserialize;
use serde_json::Value;

use super::destination;
use crate::apps::egress;
use crate::error::{Error, Result};
use crate::request::check;
use crate::state::Controller;
use crate::state::hub::Subscription;
use crate::store;
use crate::store::change::{Change, Op};
use crate::store::drains::StoredDrain;

const KIND: &str = "syslog";

#[derive(Debug, Deserialize)]
pub(crate) struct ListParams {
    #[serde(default)]
    since: String,
}

/// `GET /sinks`. As a stream: the sinks created since a time, an empty one, and then every change.
pub(crate) async fn list(
    controller: Controller,
    headers: HeaderMap,
    Query(params): Query<ListParams>,
) -> Result<Response> {
    if !kit_http::wants_sse(&headers) {
        return Ok(Json(all(&controller).await?).into_response());
    }
    let Ok(since) = params.since.parse::<Timestamp>() else {
        let error = sse::Event::error("since must be a time in the format of RFC 3339");
        return Ok(sse::response(stream::iter([error])));
    };
    let subscription = controller.hub().subscribe();
    let mut existing = all(&controller).await?;
    existing.retain(|sink| sink.updated_at >= Some(since));
    existing.push(Sink::default());
    let existing: Vec<_> = existing.iter().map(sse::Event::json).collect();
    let changes = stream::unfold(Some((controller, subscription)), |state| async move {
        let (controller, mut subscription) = state?;
        let change = tokio::select! {
            change = next_change(&controller, &mut subscription) => change,
            () = controller.tasks().stopping() => return None,
        };
        Some(match change {
            Ok(sink) => (sse::Event::json(&sink), Some((controller, subscription))),
            Err(error) => (sse::Event::error(error.message()), None),
        })
    });
    Ok(sse::response(stream::iter(existing).chain(changes)))
}

async fn next_change(controller: &Controller, subscription: &mut Subscription) -> Result<Sink> {
    loop {
        let event = subscription.next_event().await;
        let event = event.map_err(|lost| Error::invalid(lost.to_string()))?;
        if matches!(event.object_type, Some(EventType::Sink | EventType::SinkDeletion))
            && let Ok(sink) = event.data_as::<Sink>()
        {
            if event.object_type == Some(EventType::SinkDeletion) {
                return Ok(sink);
            }
            // A task of its own: a client that stops reading must not keep a database connection.
            let own = controller.clone();
            let stored = controller.finish("sinks", async move { all(&own).await }).await?;
            if let Some(sink) = stored.into_iter().find(|stored| stored.id == sink.id) {
                return Ok(sink);
            }
        }
    }
}

/// `GET /sinks/S`
pub(crate) async fn get(controller: Controller, Path(id): Path<String>) -> Result<Json<Sink>> {
    all(&controller).await?.into_iter().find(|sink| sink.id == id).map(Json).ok_or(Error::NotFound)
}

/// `POST /sinks`
pub(crate) async fn create(controller: Controller, Json(body): Json<Value>) -> Result<Json<Sink>> {
    let body = check::object(body)?;
    check::always_one_of(&body, "kind", &[KIND])?;
    let Sink { id, config, .. } = check::read(body)?;
    if !id.is_empty() && !kit_ids::is_uuid(&id) {
        return Err(Error::field("id", "must be a UUID"));
    }
    let to = destination::of_sink(config.unwrap_or_default())?;
    let policy = egress::policy(&controller.client().await?, controller.hosts()).await?;
    // As in the original, the name need not resolve yet.
    if let Err(error @ kit_egress::Error::Refused { .. }) = Egress::new(policy).check(&to.url).await
    {
        return Err(egress::refusal("url", &error));
    }
    let id = Some(id.as_str()).filter(|id| !id.is_empty());
    Ok(Json(shown(&super::add(&controller, id, None, &to).await?)))
}

/// `DELETE /sinks/S`
pub(crate) async fn delete(controller: Controller, Path(id): Path<String>) -> Result<Json<Sink>> {
    let sink = get(controller.clone(), Path(id.clone())).await?;
    super::remove(&controller, None, &id).await?;
    Ok(sink)
}

/// Writes an event if the drain is a sink.
pub(super) fn announce(
    change: &mut Change<'_>,
    kind: EventType,
    drain: &StoredDrain,
) -> Result<()> {
    if drain.to.sink.is_none() {
        return Ok(());
    }
    change.announce(None, kind, &drain.id, Op::Other, &Sink { config: None, ..shown(drain) })
}

/// All sinks, with the newest first.
async fn all(controller: &Controller) -> Result<Vec<Sink>> {
    let drains = store::drains::of_app(&controller.client().await?, None).await?;
    Ok(drains.iter().rev().filter(|drain| drain.to.sink.is_some()).map(shown).collect())
}

fn shown(drain: &StoredDrain) -> Sink {
    Sink {
        id: drain.id.clone(),
        kind: KIND.to_owned(),
        config: drain.to.sink.clone(),
        created_at: Some(drain.created_at),
        updated_at: Some(drain.created_at),
    }
}
