//! Forwards requests. Backends are tried until one accepts a connection; only that one receives the request.
//! If an idle connection turns out to be closed, a new one to the same backend is used, provided that nothing
//! was sent or that the request may be repeated.

use std::pin::pin;
use std::sync::Arc;

use ::http::{HeaderMap, Method, Request, Response, Uri, Version};
use hyper::body::Incoming;

use super::body::{Forwarded, ReplyBody};
use super::gateway_error::GatewayError;
use super::hold::Hold;
use super::request_body::{RequestBody, Upload, in_time};
use super::{prefix, request};
use crate::connection::Peer;
use crate::pool::{Protocol, Sender, connect};
use crate::service::{Backend, BackendSearch, RequestGuard};
use crate::sticky;
use crate::table::Target;
use crate::worker::Worker;

/// Requests that must not be repeated use only idle connections that were used within this many ticks: a
/// backend that closes idle connections may be closing an older one right now.
const REUSE_TICKS: u64 = 1;

/// Forwards a request that does not ask for an upgrade.
pub(super) async fn serve(
    worker: &Arc<Worker>,
    peer: &Arc<Peer>,
    target: &Arc<Target>,
    mut incoming: Box<Request<Incoming>>,
) -> Result<Response<ReplyBody>, GatewayError> {
    request::remove_hop_by_hop(incoming.headers_mut(), false);
    request::set_forwarded(incoming.headers_mut(), worker, peer);
    prefix::set_header(target, incoming.headers_mut());
    *incoming.version_mut() = Version::HTTP_11;
    let protocol = request::protocol_of(incoming.headers());
    let token =
        if target.sticky { sticky::token_of(incoming.headers()).map(str::to_owned) } else { None };
    let outgoing = Box::new((*incoming).map(|body| RequestBody::client(body, worker, peer)));
    let (guard, sender, response) =
        send(worker, target, token.as_deref(), (outgoing, protocol)).await?;
    finish(worker, target, token.as_deref(), guard, sender, response)
}

type Sent = (RequestGuard, Sender, Response<Incoming>);

/// Sends the request to the first backend that accepts a connection.
async fn send(
    worker: &Arc<Worker>,
    target: &Arc<Target>,
    token: Option<&str>,
    (mut outgoing, protocol): (Box<Request<RequestBody>>, Protocol),
) -> Result<Sent, GatewayError> {
    let mut failure = GatewayError::NoInstance;
    let mut search =
        BackendSearch::new(&target.service, target.leader, worker.seed(), worker.now());
    let mut hold = Hold::default();
    loop {
        let Some(guard) = search.next(token) else {
            hold.wait(&worker.shared, target, failure).await?;
            failure = GatewayError::NoInstance;
            search =
                BackendSearch::new(&target.service, target.leader, worker.seed(), worker.now());
            continue;
        };
        let backend = &guard.backend;
        if !target.disable_keep_alives
            && let Some(sender) = kept(worker, backend, (&outgoing, protocol))
        {
            match send_on_idle(worker, backend, sender, outgoing).await {
                Ok((sender, response)) => return Ok((guard, sender, response)),
                Err(ReuseError::Final(failure)) => return Err(failure),
                Err(ReuseError::Retry(request)) => outgoing = request,
            }
        }
        // Boxed, so that the futures of requests on idle connections do not grow.
        match Box::pin(connect(worker, backend, protocol)).await {
            Ok(sender) => {
                target.service.outage.end();
                let (sender, response) =
                    Box::pin(send_on_new(worker, backend, sender, *outgoing)).await?;
                return Ok((guard, sender, response));
            }
            Err(error) => failure = GatewayError::Unreachable(backend.clone(), error),
        }
    }
}

/// An idle connection that suits the request.
fn kept(
    worker: &Worker,
    backend: &Backend,
    (request, protocol): (&Request<RequestBody>, Protocol),
) -> Option<Sender> {
    let max_age = if is_repeatable(request) { worker.idle_backend_ticks } else { REUSE_TICKS };
    let protocol = backend.supported(protocol);
    backend.pool.take((worker.index, protocol), worker.now(), max_age)
}

/// Whether the request has no body and an idempotent method.
fn is_repeatable(request: &Request<RequestBody>) -> bool {
    let idempotent =
        [Method::GET, Method::HEAD, Method::OPTIONS, Method::PUT, Method::DELETE, Method::TRACE];
    request.body().is_none() && idempotent.contains(request.method())
}

/// The result of a request on an idle connection that returned no response.
enum ReuseError {
    /// The connection was closed: the request can be sent on a new one.
    Retry(Box<Request<RequestBody>>),
    Final(GatewayError),
}

async fn send_on_idle(
    worker: &Worker,
    backend: &Arc<Backend>,
    mut sender: Sender,
    outgoing: Box<Request<RequestBody>>,
) -> Result<(Sender, Response<Incoming>), ReuseError> {
    let copy = is_repeatable(&outgoing).then(|| RepeatableHead::of(&outgoing));
    let (upload, protocol) = (outgoing.body().upload(), sender.protocol());
    let response = {
        let response = pin!(sender.try_send(outgoing));
        in_time(worker, (backend, protocol), upload.as_deref(), response).await
    };
    let mut error = match response.map_err(ReuseError::Final)? {
        Ok(response) => return Ok((sender, response)),
        Err(error) => error,
    };
    let unsent = error.take_message().or_else(|| copy.map(RepeatableHead::request));
    match unsent {
        Some(request) => Err(ReuseError::Retry(Box::new(request))),
        None => Err(ReuseError::Final(failure(error.error(), backend, upload.as_deref()))),
    }
}

async fn send_on_new(
    worker: &Worker,
    backend: &Arc<Backend>,
    mut sender: Sender,
    outgoing: Request<RequestBody>,
) -> Result<(Sender, Response<Incoming>), GatewayError> {
    let (upload, protocol) = (outgoing.body().upload(), sender.protocol());
    let response = sender.send(outgoing);
    match in_time(worker, (backend, protocol), upload.as_deref(), response).await? {
        Ok(response) => Ok((sender, response)),
        Err(error) => Err(failure(&error, backend, upload.as_deref())),
    }
}

pub(super) fn failure(
    error: &hyper::Error,
    backend: &Arc<Backend>,
    upload: Option<&Upload>,
) -> GatewayError {
    tracing::debug!(backend = %backend.identity.addr, %error, "backend did not respond");
    // hyper's user errors are those of the client's body.
    if error.is_user() || upload.is_some_and(Upload::has_failed) {
        GatewayError::ClientGone
    } else {
        GatewayError::ConnectionClosed(backend.clone())
    }
}

/// The head of a request without a body, for sending it again.
struct RepeatableHead {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
}

impl RepeatableHead {
    fn of(request: &Request<RequestBody>) -> Self {
        let (method, uri) = (request.method().clone(), request.uri().clone());
        Self { method, uri, headers: request.headers().clone() }
    }

    fn request(self) -> Request<RequestBody> {
        let mut request = Request::new(RequestBody::none());
        *request.method_mut() = self.method;
        *request.uri_mut() = self.uri;
        *request.headers_mut() = self.headers;
        request
    }
}

/// Converts the backend's response to the one for the client.
fn finish(
    worker: &Arc<Worker>,
    target: &Target,
    token: Option<&str>,
    guard: RequestGuard,
    sender: Sender,
    response: Response<Incoming>,
) -> Result<Response<ReplyBody>, GatewayError> {
    if response.status() == ::http::StatusCode::SWITCHING_PROTOCOLS {
        // Without a request for an upgrade the client could not interpret what follows.
        return Err(GatewayError::UnexpectedUpgrade(guard.backend.clone()));
    }
    let (mut parts, body) = response.into_parts();
    request::remove_hop_by_hop(&mut parts.headers, false);
    parts.version = Version::HTTP_11;
    parts.extensions.clear();
    if target.sticky {
        add_cookie(&mut parts.headers, token, &guard.backend);
    }
    let forwarded = Forwarded::new(worker, guard, sender, body);
    let forwarded = if target.disable_keep_alives { forwarded.closing() } else { forwarded };
    Ok(Response::from_parts(parts, ReplyBody::backend(forwarded)))
}

/// Sets the sticky cookie, unless the client has it.
pub(super) fn add_cookie(headers: &mut HeaderMap, token: Option<&str>, backend: &Backend) {
    if token != Some(backend.token.as_str())
        && let Some(cookie) = sticky::set_cookie(&backend.token)
    {
        headers.append(::http::header::SET_COOKIE, cookie);
    }
}
