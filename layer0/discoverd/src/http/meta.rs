//! Metadata of services over HTTP.

use std::sync::Arc;

use axum::extract::{Path, State as Shared};
use discoverd_api::ServiceMeta;
use discoverd_registry::Answer;
use kit_http::{ApiError, Json, Query};
use serde::Deserialize;

use super::Context;
use super::refusal::{ErrorAnswer, Target};
use crate::wire;

pub(super) async fn set(
    Shared(context): Shared<Arc<Context>>,
    Path(service): Path<String>,
    target: Target,
    body: Result<Json<ServiceMeta>, ApiError>,
) -> Result<Json<ServiceMeta>, ErrorAnswer> {
    let Json(meta) = body?;
    target.require_leader(&context)?;
    match context.node.propose(wire::set_meta(&service, &meta)).await {
        Ok(Answer::MetaStored(index)) => Ok(Json(ServiceMeta { index: index.0, ..meta })),
        Ok(Answer::Done) => Ok(Json(meta)),
        Err(error) => Err(target.write_error_once(error)),
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct ReadOptions {
    /// Redirects to the leader, because a follower may lack acknowledged writes.
    #[serde(default)]
    from_leader: bool,
}

pub(super) async fn show(
    Shared(context): Shared<Arc<Context>>,
    Path(service): Path<String>,
    target: Target,
    Query(options): Query<ReadOptions>,
) -> Result<Json<ServiceMeta>, ErrorAnswer> {
    if options.from_leader {
        target.require_leader(&context)?;
    }
    let found = context.state.read(|registry| registry.meta(&service).map(wire::meta));
    found.map(Json).ok_or_else(|| ErrorAnswer::not_found("service meta not found"))
}
