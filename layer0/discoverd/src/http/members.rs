//! Discoverd's own servers over HTTP: leader, members, changes of voters, rebuild, shutdown.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::extract::{Path, State as Shared};
use axum::response::{IntoResponse, Response};
use discoverd_api::{ExternalStore, LastIndex, RaftLeader, RaftMember, Rebuild};
use http::header::CONNECTION;
use kit_http::{ApiError, Json};

use super::Context;
use super::refusal::{ErrorAnswer, Target, refused_change};
use crate::etcd::RebuildError;
use crate::raft::{Leadership, Node};
use crate::replica::Replica;

pub(super) async fn leader(
    Shared(context): Shared<Arc<Context>>,
) -> Result<Json<RaftLeader>, ApiError> {
    match context.node.leadership() {
        Leadership::Me => Ok(Json(RaftLeader { host: context.node.addr().to_owned() })),
        Leadership::Other(host) => Ok(Json(RaftLeader { host })),
        Leadership::Unknown => Err(ApiError::service_unavailable(context.node.no_leader())),
    }
}

pub(super) async fn store(
    Shared(context): Shared<Arc<Context>>,
) -> Result<Json<ExternalStore>, ApiError> {
    let store = context.node.external_store().map(Json);
    store.ok_or_else(|| ApiError::object_not_found("discoverd: the store is the embedded Raft"))
}

pub(super) async fn list(Shared(context): Shared<Arc<Context>>) -> Json<Vec<String>> {
    Json(context.node.peers())
}

/// All servers that have the log, including learners.
pub(super) async fn all(Shared(context): Shared<Arc<Context>>) -> Json<Vec<RaftMember>> {
    Json(context.node.roster())
}

pub(super) async fn add(
    Shared(context): Shared<Arc<Context>>,
    Path(peer): Path<String>,
    target: Target,
) -> Result<Json<LastIndex>, ErrorAnswer> {
    let node = raft(&context)?;
    target.require_leader(&context)?;
    node.add_peer(&peer).await.map_err(|error| target.membership_error(error))?;
    Ok(Json(last_index(&context)))
}

pub(super) async fn remove(
    Shared(context): Shared<Arc<Context>>,
    Path(peer): Path<String>,
    target: Target,
) -> Result<(), ErrorAnswer> {
    let node = raft(&context)?;
    target.require_leader(&context)?;
    node.remove_peer(&peer).await.map_err(|error| target.membership_error(error))
}

/// Makes this server a voter, if it is not one already.
pub(super) async fn promote(Shared(context): Shared<Arc<Context>>) -> Result<(), ApiError> {
    raft(&context)?.promote().await.map_err(|error| refused_change(&error))
}

/// Makes this server a learner, if it is not one already.
pub(super) async fn demote(Shared(context): Shared<Arc<Context>>) -> Result<(), ApiError> {
    raft(&context)?.demote().await.map_err(|error| refused_change(&error))
}

/// Ends this server. When it is started again, it begins a new cluster with its data. With etcd, it
/// keeps running and writes its data there.
pub(super) async fn rebuild(
    Shared(context): Shared<Arc<Context>>,
    Json(rebuild): Json<Rebuild>,
) -> Result<(), ApiError> {
    if let Replica::Etcd(etcd) = &context.node {
        return etcd.rebuild().await.map_err(|error| match error {
            RebuildError::NotNeeded | RebuildError::NoData => ApiError::conflict(error.to_string()),
            RebuildError::Interrupted | RebuildError::Failed(_) => {
                ApiError::service_unavailable(error.to_string())
            }
        });
    }
    let Some(store) = &context.store else {
        return Err(ApiError::conflict("discoverd: this server has no data directory"));
    };
    let asked = raft(&context)?.request_rebuild(&rebuild.lost, &store.directory).await;
    asked.map_err(|error| refused_change(&error))?;
    store.server.stop();
    Ok(())
}

/// Deregisters this server, ends everything except the process, and returns the last index of the
/// log.
pub(super) async fn shutdown(Shared(context): Shared<Arc<Context>>) -> impl IntoResponse {
    if let Some(registration) = context.registration.get() {
        registration.end().await;
    }
    context.closing.store(true, Ordering::Release);
    let last = last_index(&context);
    context.serving.stop();
    let answer: Response = Json(last).into_response();
    ([(CONNECTION, "close")], answer)
}

fn raft(context: &Context) -> Result<&Node, ApiError> {
    context.node.raft().map_err(|error| refused_change(&error))
}

fn last_index(context: &Context) -> LastIndex {
    LastIndex { last_index: context.state.applied().0 }
}
