//! The routes of a move between servers.

use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::response::Response;
use kit_http::{Json, Query};
use tokio::sync::mpsc;

use super::{Selection, Server, Shared, Target};
use crate::transfer::{Sink, disconnected, respond};
use crate::{ApiError, CopyMode, Input, Inventory, MoveStep, Output, Provider, Result};

impl<P: Provider> Server<P> {
    /// Returns when the client has disconnected, or its fencing token was replaced.
    pub(super) async fn wait_until_abandoned(
        &self,
        id: &str,
        fence: Option<&String>,
        frames: &mpsc::Sender<Bytes>,
    ) -> ApiError {
        let mut fences = self.fences.subscribe();
        let replaced = async { drop(fences.wait_for(|fences| fences.get(id) != fence).await) };
        tokio::select! {
            () = frames.closed() => disconnected(),
            () = replaced, if fence.is_some() => fenced(),
        }
    }
}

pub(super) fn fenced() -> ApiError {
    ApiError::service_unavailable(
        "the provider was restarted, or another worker has taken over the move",
    )
}

pub(super) async fn set_fence<P: Provider>(
    State(server): Shared<P>,
    Query(Selection { id, fence, .. }): Query<Selection>,
) -> Result<()> {
    let fence = fence.ok_or_else(|| ApiError::validation("fence", "is required"))?;
    server.fences.send_modify(|fences| drop(fences.insert(id, fence)));
    Ok(())
}

pub(super) async fn step<P: Provider>(
    State(server): Shared<P>,
    Query(Selection { fence, .. }): Query<Selection>,
    Target(resource): Target,
    Json(step): Json<MoveStep>,
) -> Result<Response> {
    // A step that only reads needs no registered token.
    let fence = fence.filter(|_| !step.is_read_only());
    let claim = (!step.is_read_only()).then(|| server.claim(&resource.id, fence.clone()));
    let claim = claim.transpose()?;
    Ok(respond(&server.tasks.clone(), |frames, _| async move {
        if let MoveStep::Check(source) = &step {
            server.check_space(source.bytes).await?;
        }
        let inventory = tokio::select! {
            done = server.provider.move_step(&resource, &step) => done?,
            error = server.wait_until_abandoned(&resource.id, fence.as_ref(), &frames), if step.is_cancellable() => {
                return Err(error);
            }
        };
        drop(claim);
        let inventory = Inventory { stream_format: server.provider.stream_format(), ..inventory };
        let json = serde_json::to_vec(&inventory).map_err(|error| ApiError::internal(&error))?;
        Output::new(Sink::Client(frames)).write(json.into()).await.map(|()| Vec::new())
    }))
}

pub(super) async fn export<P: Provider>(
    State(server): Shared<P>,
    Path(mode): Path<CopyMode>,
    Target(resource): Target,
) -> Response {
    respond(&server.tasks.clone(), move |frames, _| async move {
        let mut output = Output::new(Sink::Client(frames.clone()));
        tokio::select! {
            exported = server.provider.export(&resource, mode, &mut output) => exported?,
            () = frames.closed() => return Err(disconnected()),
        }
        Ok(output.warnings)
    })
}

/// Even a refusal is part of the response's body, because the client is already sending.
pub(super) async fn import<P: Provider>(
    State(server): Shared<P>,
    Path(mode): Path<CopyMode>,
    Query(Selection { fence, .. }): Query<Selection>,
    Target(resource): Target,
    body: Body,
) -> Response {
    respond(&server.tasks.clone(), move |frames, _| async move {
        let mut input = Input::new(body);
        let import = async {
            let _claim = server.claim(&resource.id, fence.clone())?;
            server.check_space(0).await?;
            let warnings = tokio::select! {
                result = server.provider.import(&resource, mode, &mut input) => result?,
                error = server.wait_until_exhausted() => return Err(error),
            };
            // Only the end of the stream proves that the export has succeeded.
            input.skip_to_end().await.map(|()| warnings)
        };
        let result = tokio::select! {
            result = import => result,
            error = server.wait_until_abandoned(&resource.id, fence.as_ref(), &frames) => Err(error),
        };
        // A client that is cut off while it sends does not get the response.
        server.tasks.spawn_until_stop("discard", async move { drop(input.skip_to_end().await) });
        result
    })
}
