//! Forwards requests. Backends are tried until one accepts a connection; only that one receives the request.
//! If an idle connection turns out to be closed, a new one to the same backend is used, provided that nothing
//! was sent or that the request may be repeated. Such a request also moves to another backend if the host of
//! the first one does not acknowledge it.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;

use ::http::header::{IF_MODIFIED_SINCE, LAST_MODIFIED};
use ::http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, Version};
use hyper::body::Incoming;

use super::body::{Forwarded, ReplyBody};
use super::gateway_error::GatewayError;
use super::hold::Hold;
use super::request_body::{RequestBody, Upload, in_time};
use super::{prefix, request};
use crate::backend_stream::SocketHandle;
use crate::connection::Peer;
use crate::pool::{Protocol, Sender, connect};
use crate::service::{Backend, BackendSearch, RequestGuard};
use crate::sticky;
use crate::table::Target;
use crate::worker::Worker;

/// Requests that must not be repeated use only idle connections that were used within this many ticks: a
/// backend that closes idle connections may be closing an older one right now.
const REUSE_TICKS: u64 = 1;

/// How often an unacknowledged request moves to another backend.
const MAX_MOVES: u8 = 3;

/// Forwards a request that does not ask for an upgrade.
pub(super) async fn serve(
    worker: &Arc<Worker>,
    peer: &Arc<Peer>,
    target: &Arc<Target>,
    mut incoming: Box<Request<Incoming>>,
) -> Result<Response<ReplyBody>, GatewayError> {
    request::remove_hop_by_hop(incoming.headers_mut(), false);
    request::remove_overridden_condition(incoming.headers_mut());
    request::set_forwarded(incoming.headers_mut(), worker, peer);
    prefix::set_header(target, incoming.headers_mut());
    *incoming.version_mut() = Version::HTTP_11;
    let protocol = request::protocol_of(incoming.headers());
    let token =
        if target.sticky { sticky::token_of(incoming.headers()).map(str::to_owned) } else { None };
    let mut outgoing = Box::new((*incoming).map(|body| RequestBody::client(body, worker, peer)));
    let mut revalidation = Revalidation::new(&outgoing);
    loop {
        let (guard, sender, response) =
            send(worker, target, token.as_deref(), (outgoing, protocol)).await?;
        let response = finish(worker, target, token.as_deref(), guard, sender, response)?;
        match revalidation.take() {
            Some(stale) if stale.is_of_another_version(&response) => {
                outgoing = Box::new(stale.unconditional.request());
            }
            _ => return Ok(response),
        }
    }
}

/// A request that asks by date alone whether the client's copy is current.
///
/// Servers respond with 304 unless their file is newer than the copy. After a rollback it is older, so the client would keep
/// the withdrawn version. If the 304 shows that the dates differ, the request is therefore repeated without its condition.
/// nginx compares dates for equality too.
struct Revalidation {
    date: HeaderValue,
    unconditional: RepeatableHead,
}

impl Revalidation {
    fn new(request: &Request<RequestBody>) -> Option<Box<Self>> {
        let date = request.headers().get(IF_MODIFIED_SINCE)?.clone();
        if !request.method().is_safe() || !request.body().is_none() {
            return None;
        }

        let mut unconditional = RepeatableHead::of(request);
        unconditional.headers.remove(IF_MODIFIED_SINCE);
        Some(Box::new(Self { date, unconditional }))
    }

    fn is_of_another_version(&self, response: &Response<ReplyBody>) -> bool {
        response.status() == StatusCode::NOT_MODIFIED
            && response.headers().get(LAST_MODIFIED).is_some_and(|date| *date != self.date)
    }
}

type Sent = (RequestGuard, Sender, Response<Incoming>);

/// Sends the request to the first backend that accepts a connection.
async fn send(
    worker: &Arc<Worker>,
    target: &Arc<Target>,
    token: Option<&str>,
    (mut outgoing, protocol): (Box<Request<RequestBody>>, Protocol),
) -> Result<Sent, GatewayError> {
    let new_search =
        || BackendSearch::new(&target.service, target.leader, worker.seed(), worker.now());
    let (mut failure, mut search) = (GatewayError::NoInstance, new_search());
    let (mut hold, mut moves) = (Hold::default(), 0);
    loop {
        let Some(guard) = search.next(token) else {
            hold.wait(&worker.shared, target, failure).await?;
            (failure, search) = (GatewayError::NoInstance, new_search());
            continue;
        };
        let backend = &guard.backend;
        let attempt = Attempt { worker, target, backend, may_move: moves < MAX_MOVES };
        let mut idle = match target.disable_keep_alives {
            true => None,
            false => kept(worker, backend, (&outgoing, protocol)),
        };
        let error = loop {
            let is_reused = idle.is_some();
            let sender = match idle.take() {
                Some(sender) => sender,
                // Boxed, so that the futures of requests on idle connections do not grow.
                None => match Box::pin(connect(worker, backend, protocol)).await {
                    Ok(sender) => {
                        target.service.outage.end();
                        sender
                    }
                    Err(error) => break error,
                },
            };
            match attempt.send(sender, is_reused, outgoing).await {
                Ok((sender, response)) => {
                    if is_reused && hold.has_waited() {
                        target.service.outage.end();
                    }
                    return Ok((guard, sender, response));
                }
                Err(SendError::Final(failure)) => return Err(failure),
                Err(SendError::Closed(request)) => outgoing = request,
                Err(SendError::Unacknowledged(request)) => {
                    backend.avoid(worker.now());
                    backend.pool.clear();
                    (outgoing, moves, search) = (request, moves + 1, new_search());
                    break io::Error::from(io::ErrorKind::TimedOut);
                }
            }
        };
        failure = GatewayError::Unreachable(backend.clone(), error);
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

/// Why a request on one connection returned no response.
enum SendError {
    /// An idle connection was closed: the request can be sent on a new one.
    Closed(Box<Request<RequestBody>>),
    /// The backend's host seems to be down: the request can be sent to another backend.
    Unacknowledged(Box<Request<RequestBody>>),
    Final(GatewayError),
}

/// One request at one backend.
struct Attempt<'a> {
    worker: &'a Worker,
    target: &'a Target,
    backend: &'a Arc<Backend>,
    may_move: bool,
}

impl Attempt<'_> {
    async fn send(
        &self,
        mut sender: Sender,
        is_reused: bool,
        outgoing: Box<Request<RequestBody>>,
    ) -> Result<(Sender, Response<Incoming>), SendError> {
        let copy = is_repeatable(&outgoing).then(|| RepeatableHead::of(&outgoing));
        let (upload, protocol) = (outgoing.body().upload(), sender.protocol());
        let socket = sender.socket();
        let response = {
            let response = pin!(sender.try_send(outgoing));
            if copy.is_some() && self.may_move {
                self.unless_lost(&socket, response).await
            } else {
                let backend = (self.backend, protocol);
                in_time(self.worker, backend, upload.as_deref(), response).await.map(Some)
            }
        };
        let mut error = match response.map_err(SendError::Final)? {
            Some(Ok(response)) => return Ok((sender, response)),
            Some(Err(error)) => error,
            None => {
                sender.close();
                return Err(match copy {
                    Some(head) => SendError::Unacknowledged(Box::new(head.request())),
                    None => SendError::Final(GatewayError::ConnectionClosed(self.backend.clone())),
                });
            }
        };
        let unsent = error.take_message().or_else(|| copy.map(RepeatableHead::request));
        // Oversized headers are a response: the app has handled the request.
        match unsent.filter(|_| is_reused && !error.error().is_parse_too_large()) {
            Some(request) => Err(SendError::Closed(Box::new(request))),
            None => Err(SendError::Final(failure(
                self.worker,
                error.error(),
                self.backend,
                upload.as_deref(),
            ))),
        }
    }

    /// Waits for the response to a request without a body. Returns `None` if the request stays unacknowledged while
    /// there is another backend. A slow app is not affected, because its host's kernel acknowledges the request.
    async fn unless_lost<T>(
        &self,
        socket: &SocketHandle,
        mut response: Pin<&mut impl Future<Output = T>>,
    ) -> Result<Option<T>, GatewayError> {
        let limits = &self.worker.shared.limits;
        let mut rest = limits.response_head_timeout;
        loop {
            let wait = rest.min(limits.acknowledgement_timeout);
            if let Ok(response) = tokio::time::timeout(wait, response.as_mut()).await {
                return Ok(Some(response));
            }
            rest -= wait;
            if rest.is_zero() {
                let limit = limits.response_head_timeout;
                return Err(GatewayError::Timeout(self.backend.clone(), limit));
            }
            if socket.has_unacknowledged() && self.has_other_backend() {
                socket.discard_on_close();
                return Ok(None);
            }
        }
    }

    fn has_other_backend(&self) -> bool {
        let backends = self.target.service.backends();
        let eligible = backends.eligible(self.target.leader);
        eligible.iter().any(|other| !Arc::ptr_eq(other, self.backend))
    }
}

pub(super) fn failure(
    worker: &Worker,
    error: &hyper::Error,
    backend: &Arc<Backend>,
    upload: Option<&Upload>,
) -> GatewayError {
    tracing::debug!(backend = %backend.identity.addr, %error, "backend did not respond");
    // hyper's user errors are those of the client's body.
    if error.is_user() || upload.is_some_and(Upload::has_failed) {
        GatewayError::ClientGone
    } else if error.is_parse_too_large() {
        let limits = &worker.shared.limits;
        GatewayError::HeadTooLarge {
            backend: backend.clone(),
            max_bytes: limits.head_bytes,
            max_lines: limits.head_lines,
        }
    } else if error.is_parse() {
        GatewayError::InvalidResponse(backend.clone(), error.to_string())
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
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        // Without a request for an upgrade the client could not interpret what follows.
        return Err(GatewayError::UnexpectedUpgrade(guard.backend.clone()));
    }
    // A proxy in the job may return errors for an app that hangs.
    if !response.status().is_server_error() {
        guard.backend.record_response();
    }
    let (mut parts, body) = response.into_parts();
    request::remove_hop_by_hop(&mut parts.headers, false);
    parts.version = Version::HTTP_11;
    parts.extensions.clear();
    if target.sticky {
        add_cookie(&mut parts.headers, token, &guard.backend);
    }
    let guard = if is_event_stream(&parts.headers) { guard.into_event_stream() } else { guard };
    let forwarded = Forwarded::new(worker, guard, sender, body);
    let forwarded = if target.disable_keep_alives { forwarded.closing() } else { forwarded };
    Ok(Response::from_parts(parts, ReplyBody::backend(forwarded)))
}

fn is_event_stream(headers: &HeaderMap) -> bool {
    const MEDIA_TYPE: &[u8] = b"text/event-stream";
    let content_type = headers.get(::http::header::CONTENT_TYPE);
    let start = content_type.and_then(|value| value.as_bytes().get(..MEDIA_TYPE.len()));
    start.is_some_and(|start| start.eq_ignore_ascii_case(MEDIA_TYPE))
}

/// Sets the sticky cookie, unless the client has it.
pub(super) fn add_cookie(headers: &mut HeaderMap, token: Option<&str>, backend: &Backend) {
    if token != Some(backend.token.as_str())
        && let Some(cookie) = sticky::set_cookie(&backend.token)
    {
        headers.append(::http::header::SET_COOKIE, cookie);
    }
}
