//! Upgrades to websockets and to the protocols that a route allows. Each has a backend connection of its own,
//! which carries raw bytes in both directions after status 101. A tunnel counts as a request for as long as
//! it lasts.

use std::sync::Arc;

use ::http::header::CONNECTION;
use ::http::{HeaderValue, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;

use super::body::{Forwarded, ReplyBody};
use super::forward::{add_cookie, failure};
use super::gateway_error::GatewayError;
use super::hold::Hold;
use super::request_body::{RequestBody, in_time};
use super::{prefix, request};
use crate::admission::RequestPermits;
use crate::connection::Peer;
use crate::pool::{self, Protocol, Sender};
use crate::service::{RequestGuard, TunnelGuard};
use crate::sticky;
use crate::table::Target;
use crate::tunnel::tunnel;
use crate::worker::Worker;

/// Forwards a request that asks for an upgrade.
pub(super) async fn serve(
    worker: &Arc<Worker>,
    peer: &Arc<Peer>,
    target: &Arc<Target>,
    permits: &Arc<RequestPermits>,
    mut incoming: Request<Incoming>,
) -> Result<Response<ReplyBody>, GatewayError> {
    let client = hyper::upgrade::on(&mut incoming);
    request::remove_hop_by_hop(incoming.headers_mut(), true);
    request::set_forwarded(incoming.headers_mut(), worker, peer);
    prefix::set_header(target, incoming.headers_mut());
    let token =
        if target.sticky { sticky::token_of(incoming.headers()).map(str::to_owned) } else { None };
    let mut hold = Hold::default();
    let (guard, mut sender) = loop {
        match connect(worker, target, token.as_deref()).await {
            Ok(connected) => break connected,
            Err(failure) => hold.wait(&worker.shared, target, failure).await?,
        }
    };
    let outgoing = incoming.map(|body| RequestBody::client(body, worker, peer));
    let (backend, upload) = ((&guard.backend, Protocol::Http1), outgoing.body().upload());
    let response = sender.send(outgoing);
    let response = in_time(worker, backend, upload.as_deref(), response).await?;
    let mut response =
        response.map_err(|error| failure(worker, &error, &guard.backend, upload.as_deref()))?;
    if target.sticky {
        add_cookie(response.headers_mut(), token.as_deref(), &guard.backend);
    }
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let held = (peer.clone(), permits.clone(), guard.into_tunnel());
        return Ok(switch(worker, client, held, response));
    }
    Ok(refused(worker, (guard, sender), response))
}

/// Dials backends in random order, the sticky one first, until one accepts.
async fn connect(
    worker: &Arc<Worker>,
    target: &Target,
    token: Option<&str>,
) -> Result<(RequestGuard, Sender), GatewayError> {
    let mut failure = GatewayError::NoInstance;
    let backends = target.service.backends();
    for backend in backends.in_turn(target.leader, token, worker.seed(), worker.now()) {
        let Some(guard) = RequestGuard::take(&backend) else { continue };
        match pool::connect(worker, &guard.backend, Protocol::Http1).await {
            Ok(sender) => {
                target.service.outage.end();
                return Ok((guard, sender));
            }
            Err(error) => failure = GatewayError::Unreachable(backend, error),
        }
    }
    Err(failure)
}

/// Forwards status 101 and connects both streams once hyper has released the client's.
fn switch(
    worker: &Arc<Worker>,
    client: hyper::upgrade::OnUpgrade,
    held: (Arc<Peer>, Arc<RequestPermits>, TunnelGuard),
    mut response: Response<Incoming>,
) -> Response<ReplyBody> {
    let backend = hyper::upgrade::on(&mut response);
    held.0.state.become_tunnel();
    worker.tracker.spawn(async move {
        match tokio::try_join!(client, backend) {
            Ok((client, backend)) => {
                tunnel(TokioIo::new(client), TokioIo::new(backend)).await;
            }
            Err(error) => tracing::debug!(%error, "upgrade was not completed"),
        }
        drop(held);
    });
    let (mut parts, _) = response.into_parts();
    request::remove_hop_by_hop(&mut parts.headers, true);
    parts.version = Version::HTTP_11;
    parts.extensions.clear();
    Response::from_parts(parts, ReplyBody::text(bytes::Bytes::new()))
}

/// Forwards the response of a backend that does not upgrade, and closes the connection.
fn refused(
    worker: &Arc<Worker>,
    (guard, sender): (RequestGuard, Sender),
    response: Response<Incoming>,
) -> Response<ReplyBody> {
    let (mut parts, body) = response.into_parts();
    request::remove_hop_by_hop(&mut parts.headers, false);
    parts.version = Version::HTTP_11;
    parts.extensions.clear();
    parts.headers.insert(CONNECTION, HeaderValue::from_static("close"));
    Response::from_parts(
        parts,
        ReplyBody::backend(Forwarded::new(worker, guard, sender, body).closing()),
    )
}
