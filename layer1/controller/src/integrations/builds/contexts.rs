//! Build contexts: archives that a team uploads to the blob store, before the apps that are built from them exist.
//!
//! Knowing a digest grants nothing (docs/adr/0016-build-access.md): each team has copies of its own.

use std::io;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::extract::Path;
use controller_api::{BUILD_CONTEXT_TIMEOUT, BuildContext, MAX_BUILD_CONTEXT, Role};
use futures_util::StreamExt as _;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Method};
use kit_diagnostics::with_causes;
use kit_http::{ApiError, ClientError, ErrorCode, Json, Request};
use kit_pg::GenericClient;
use sha2::{Digest as _, Sha256};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use crate::apps::artifacts::layers;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// The limits of one team.
const MAX_COUNT: i64 = 200;
const MAX_BYTES: i64 = 4 << 30;
/// How long an unused context is kept, and how long at least when its team needs the space.
const KEPT: Duration = Duration::from_secs(24 * 3600);
const KEPT_AT_LEAST: Duration = Duration::from_secs(600);
/// How long a refused body is discarded, so that its client can read the response.
const LINGER: Duration = Duration::from_secs(5);

/// Whether the team has the context, which is then kept longer. Only the team's deployers may learn this.
pub(crate) async fn exists(db: &impl GenericClient, team: &str, digest: &str) -> Result<bool> {
    Ok(is_digest(digest) && store::build_contexts::touch(db, team, digest).await?.is_some())
}

pub(super) fn check_digest(digest: &str) -> Result<()> {
    let what = "must be sha256: and 64 hexadecimal digits in lower case";
    if is_digest(digest) { Ok(()) } else { Err(Error::field("digest", what)) }
}

fn is_digest(text: &str) -> bool {
    let is_hex = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    text.strip_prefix("sha256:").is_some_and(|hex| hex.len() == 64 && hex.bytes().all(is_hex))
}

/// `PUT /teams/T/build-contexts/D`
pub(crate) async fn put(
    controller: Controller,
    caller: Caller,
    Path((team, digest)): Path<(String, String)>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<BuildContext>> {
    caller.require_team(&team, Role::Deployer)?;
    let length = headers.get(CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
    let (owned, mut body) = (controller.clone(), body.into_data_stream());
    // A task of its own frees the reserved space even if the client disconnects.
    let upload = async move {
        let stored = upload(&owned, &team, &digest, length, &mut body).await;
        if stored.is_err() {
            owned.tasks().spawn_until_stop("discard body", async move {
                drop(timeout(LINGER, async { while let Some(Ok(_)) = body.next().await {} }).await);
            });
        }
        Ok(Json(BuildContext { size: stored?, digest }))
    };
    controller.finish("upload a build context", upload).await
}

async fn upload(
    controller: &Controller,
    team: &str,
    digest: &str,
    length: Option<u64>,
    body: &mut BodyDataStream,
) -> Result<u64> {
    check_digest(digest)?;
    let length = length.unwrap_or(MAX_BUILD_CONTEXT);
    if length > MAX_BUILD_CONTEXT {
        return Err(too_large());
    }
    let id = reserve(controller, team, digest, length.cast_signed()).await?;
    let stored = tokio::select! {
        stored = transfer(controller, &id, digest, body) => stored,
        () = controller.tasks().stopping() => {
            Err(ApiError::service_unavailable("the controller is restarting: try again").into())
        }
    };
    let client = controller.client().await?;
    match &stored {
        Ok(size) => store::build_contexts::complete(&client, &id, size.cast_signed()).await?,
        Err(_) => store::build_contexts::discard(&client, &id).await?,
    }
    stored
}

async fn reserve(controller: &Controller, team: &str, digest: &str, size: i64) -> Result<String> {
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    store::quotas::lock(change.tx(), team).await?;
    loop {
        let (count, bytes) = store::build_contexts::usage(change.tx(), team).await?;
        if count < MAX_COUNT && bytes + size <= MAX_BYTES {
            break;
        }
        if !store::build_contexts::evict(&change, team, KEPT_AT_LEAST).await? {
            let (gib, minutes) = (MAX_BYTES >> 30, KEPT_AT_LEAST.as_secs() / 60);
            let text = format!(
                "a team can use at most {MAX_COUNT} build contexts and {gib} GiB at a time: try again in {minutes} minutes"
            );
            return Err(ApiError::rate_limited(text).with_retry(false).into());
        }
    }
    let id = store::build_contexts::insert(&change, team, digest, size).await?;
    audit::note("team", team);
    change.commit().await?;
    Ok(id)
}

/// Passes the body on to the blob store, which publishes it only if the stream ends without an error.
async fn transfer(
    controller: &Controller,
    id: &str,
    digest: &str,
    body: &mut BodyDataStream,
) -> Result<u64> {
    let blobs = layers::client_for(controller.config())?;
    let (sender, pieces) = mpsc::channel::<Option<Bytes>>(1);
    // None marks the verified end. Without it, the request fails.
    let aborted = futures_util::stream::once(async { Some(Err(io::Error::other("aborted"))) });
    let pieces = ReceiverStream::new(pieces).map(|piece| piece.map(Ok)).chain(aborted);
    let pieces = tokio_stream::StreamExt::map_while(pieces, |piece| piece);
    let request = Request::new(Method::PUT, &store::build_contexts::blob(id));
    let request = request.body_stream(pieces).timeout(BUILD_CONTEXT_TIMEOUT);
    let put = async { blobs.send(request).await.map_err(|error| unavailable(&error)) };
    Ok(tokio::try_join!(verify(body, digest, &sender), put)?.0)
}

async fn verify(
    body: &mut BodyDataStream,
    expected: &str,
    sender: &mpsc::Sender<Option<Bytes>>,
) -> Result<u64> {
    let (mut hash, mut size) = (Sha256::new(), 0);
    while let Some(piece) = body.next().await {
        let piece = piece.map_err(|_| Error::invalid("the upload was interrupted"))?;
        size += piece.len() as u64;
        if size > MAX_BUILD_CONTEXT {
            return Err(too_large());
        }
        hash.update(&piece);
        // If the blob store stops reading, its response has the reason.
        drop(sender.send(Some(piece)).await);
    }
    let actual = format!("sha256:{}", hex::encode(hash.finalize()));
    if actual != expected {
        return Err(Error::invalid(format!("digest mismatch: expected {expected}, got {actual}")));
    }
    drop(sender.send(None).await);
    Ok(size)
}

fn too_large() -> Error {
    let text = format!(
        "the build context is larger than {} MiB: exclude files in .dockerignore",
        MAX_BUILD_CONTEXT >> 20
    );
    ApiError::new(ErrorCode::RequestBodyTooBig, text).into()
}

fn unavailable(error: &ClientError) -> Error {
    let text = format!("the blob store request failed: {}", with_causes(error));
    ApiError::service_unavailable(text).into()
}

/// Deletes the contexts that have expired, were evicted or whose team is gone.
pub(crate) async fn delete_old(controller: &Controller) -> Result<()> {
    let client = controller.client().await?;
    store::build_contexts::expire(&client, KEPT, BUILD_CONTEXT_TIMEOUT + KEPT_AT_LEAST).await?;
    let discarded = store::build_contexts::discarded(&client).await?;
    drop(client);
    let blobs = layers::client_for(controller.config())?;
    for id in discarded {
        match blobs.send(Request::new(Method::DELETE, &store::build_contexts::blob(&id))).await {
            Err(error) if !error.is_not_found() => return Err(unavailable(&error)),
            Ok(_) | Err(_) => {
                store::build_contexts::delete(&controller.client().await?, &id).await?
            }
        }
    }
    Ok(())
}
