//! The driver API of a member, one port above its server.

use std::sync::Arc;
use std::time::Duration;

use appliance_api::driver::{AloneRequest, FailoverRequest, Status as StatusBody};
use appliance_provider::failure;
use axum::Router;
use axum::extract::State;
use axum::routing::{get, post};
use kit_http::{ApiError, Json, Status, finish, status_router};
use serde_json::json;

use super::replica_set::{Set, next_config};
use super::{META_ID, META_NAME, Member, control, meta};
use crate::wire::{self, code};

/// Longer than the server may take to stop.
const STOP_GRACE: Duration = Duration::from_secs(300);
/// How long members that must not win an election stay out of it.
const ABSTAIN_SECONDS: u32 = 6;

type Shared = State<Arc<Member>>;

pub(super) fn router(member: &Arc<Member>) -> Router {
    let current = member.status.subscribe();
    let health = move || {
        let peer = current.borrow().peer.clone();
        std::future::ready(
            peer.problem.or(peer.waiting).map_or_else(Status::healthy, Status::unhealthy),
        )
    };
    let router = Router::new()
        .route("/status", get(status))
        .route("/stop", post(stop))
        .route("/failover", post(failover))
        .route("/alone", post(alone))
        .with_state(member.clone());
    finish(router.merge(member.store.routes()).merge(status_router("dev", health)))
}

async fn status(State(member): Shared) -> Json<StatusBody> {
    let mut body = member.status.borrow().clone();
    body.database.oom_kill_age = member.oom_kills.seconds_ago();
    Json(body)
}

async fn stop(State(member): Shared) {
    member.server.shutdown(STOP_GRACE).await;
}

fn unavailable(error: &wire::Error) -> ApiError {
    failure("the MongoDB server refused the request", error)
}

/// Starts a failover and responds before it has finished.
async fn failover(
    State(member): Shared,
    Json(FailoverRequest { to }): Json<FailoverRequest>,
) -> Result<(), ApiError> {
    let mut connection = member.connect_local().await.map_err(|error| unavailable(&error))?;
    let status = connection.admin(json!({"replSetGetStatus": 1})).await;
    let set = Set::parse(&status.map_err(|error| unavailable(&error))?);
    if set.primary().is_none_or(|primary| primary.name != member.name()) {
        return Err(ApiError::conflict("this server is not the primary"));
    }
    let mut secondaries = member.registry.borrow().instances.clone();
    secondaries
        .retain(|one| meta(one, META_ID) != member.id() && set.is_caught_up(meta(one, META_NAME)));
    let (wanted, others): (Vec<_>, Vec<_>) = secondaries
        .into_iter()
        .partition(|one| to.as_ref().is_none_or(|id| id == meta(one, META_ID)));
    if wanted.is_empty() {
        return Err(ApiError::conflict(match to {
            Some(id) => format!("the server {id} is not a secondary that has caught up"),
            None => "no secondary has caught up with the primary".to_owned(),
        }));
    }
    member.server.clone().spawn_until_stop("failover", async move {
        let stepped_down = async {
            for other in others {
                member.connect(&other.addr).await?.admin(json!({"replSetFreeze": ABSTAIN_SECONDS})).await?;
            }
            let catch_up = ABSTAIN_SECONDS - 1;
            connection
                .admin(json!({"replSetStepDown": ABSTAIN_SECONDS, "secondaryCatchUpPeriodSecs": catch_up}))
                .await
        };
        if let Err(error) = stepped_down.await {
            tracing::warn!(%error, "the failover failed");
        }
    });
    Ok(())
}

/// Makes this server the only member. It is the one forced reconfiguration, which can undo acknowledged writes.
async fn alone(
    State(member): Shared,
    Json(AloneRequest { accept_loss }): Json<AloneRequest>,
) -> Result<(), ApiError> {
    let mut connection = member.connect_local().await.map_err(|error| unavailable(&error))?;
    let set = match connection.admin(json!({"replSetGetStatus": 1})).await {
        Ok(status) => Some(Set::parse(&status)),
        Err(error) if error.code() == Some(code::NOT_YET_INITIALIZED) => None,
        Err(error) => return Err(unavailable(&error)),
    };
    if set.as_ref().is_some_and(|set| set.primary().is_some()) {
        return Err(ApiError::conflict("the replica set has a primary and accepts writes"));
    }
    if !accept_loss {
        let lacks = if set.is_some() { "may lack acknowledged writes" } else { "has no data" };
        return Err(ApiError::conflict(format!(
            "this server {lacks}: add --accept-loss to continue with it"
        )));
    }
    let forced = async {
        if set.is_none() {
            return control::initiate(&member, &mut connection).await;
        }
        let current = connection.admin(json!({"replSetGetConfig": 1})).await?;
        let config = next_config(&current["config"], |name| name == member.name(), None);
        tracing::warn!("continuing as the only member of the replica set");
        connection.admin(json!({"replSetReconfig": config, "force": true})).await.map(drop)
    };
    forced.await.map_err(|error| unavailable(&error))
}
