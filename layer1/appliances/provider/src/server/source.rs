//! The routes that replace a database with a copy of one outside the cluster.

use std::pin::pin;

use axum::extract::State;
use axum::response::Response;
use kit_http::{Json, Query};

use super::{Selection, Shared, Target};
use crate::transfer::{disconnected, respond};
use crate::{Provider, Result, Source, SourceCopy, SourceInfo};

pub(super) async fn inspect<P: Provider>(
    State(server): Shared<P>,
    Json(source): Json<Source>,
) -> Result<Json<SourceInfo>> {
    server.provider.inspect_source(&source).await.map(Json)
}

/// The copy is aborted instead of dropped, because it must finish a swap and delete staged data.
pub(super) async fn copy<P: Provider>(
    State(server): Shared<P>,
    Query(Selection { complete, .. }): Query<Selection>,
    Target(resource): Target,
    Json(request): Json<SourceCopy>,
) -> Result<Response> {
    let claim = server.claim(&resource.id, None)?;
    Ok(respond(&server.tasks.clone(), |frames, mut progress| async move {
        let _claim = claim;
        progress.must_be_complete = complete;
        server.check_space(0).await?;
        let mut copy = pin!(server.provider.copy_source(&resource, &request, &progress));
        tokio::select! {
            biased;
            () = frames.closed() => progress.abort(disconnected()),
            result = &mut copy => return result,
            error = server.wait_until_exhausted() => progress.abort(error),
        }
        copy.await
    }))
}

pub(super) async fn is_copied<P: Provider>(
    State(server): Shared<P>,
    Target(resource): Target,
    Json(key): Json<String>,
) -> Result<Json<bool>> {
    let is_copied = server.provider.is_source_copied(&resource, &key).await?;
    // The engine does not know of a copy that is only starting.
    if !is_copied {
        server.claim(&resource.id, None)?;
    }
    Ok(Json(is_copied))
}
