//! Log sinks over HTTP, as in the original. Sinks of kind `syslog` are drains.

use std::sync::Arc;

use axum::extract::{Path, State};
use host_api::{Drain, Sink, SinkInfo};
use kit_http::{ApiError, Json};
use serde_json::{Value, json};

use super::store_error;
use crate::host::Host;
use crate::sinks::{SinkError, check_syslog_drain};

const SYSLOG: &str = "syslog";

pub(super) async fn list(State(host): State<Arc<Host>>) -> Json<Vec<Sink>> {
    let drains = host.drains.list().await.into_iter().filter_map(as_sink);
    Json(host.sinks.list().into_iter().chain(drains).collect())
}

fn as_sink(drain: Drain) -> Option<Sink> {
    let mut config = json!(drain.sink?);
    config["url"] = json!(drain.url);
    Some(Sink { id: drain.id, kind: SYSLOG.to_owned(), config, host_managed: false })
}

pub(super) async fn put(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    Json(info): Json<SinkInfo>,
) -> Result<Json<SinkInfo>, ApiError> {
    if info.kind == SYSLOG {
        return add_syslog(&host, &id, &info.config).await.map(|()| Json(info));
    }
    match host.sinks.put(&id, info.clone()).await {
        Ok(()) => Ok(Json(info)),
        Err(error @ SinkError::Kind) => Err(ApiError::validation("kind", error)),
        Err(error @ SinkError::Config) => Err(ApiError::validation("config", error)),
        Err(error @ SinkError::TooMany) => Err(ApiError::conflict(error.to_string())),
        Err(SinkError::Store(error)) => Err(store_error(&error)),
    }
}

/// An existing drain with this ID stays as it is.
async fn add_syslog(host: &Host, id: &str, config: &Value) -> Result<(), ApiError> {
    let drain = Drain::from_sink(id, config).map_err(|it| ApiError::validation("config", it))?;
    check_syslog_drain(&drain).map_err(|error| ApiError::validation("config", error))?;
    let added = host.drains.change(|set| set.drains.push(drain)).await;
    added.map(drop).map_err(|error| store_error(&error))
}

pub(super) async fn remove(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
) -> Result<Json<Value>, ApiError> {
    let is_kept = |drain: &Drain| drain.id != id || drain.sink.is_none();
    let removed = match host.sinks.remove(&id).await {
        Ok(false) => host.drains.change(|set| set.drains.retain(is_kept)).await,
        other => other,
    };
    match removed {
        Ok(true) => Ok(Json(json!({}))),
        Ok(false) => Err(ApiError::object_not_found("sink with that id couldn't be found")),
        Err(error) => Err(ApiError::internal(&error)),
    }
}
